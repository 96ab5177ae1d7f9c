package local_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/node/local"
)

// behavior is what the measurements of a fakeHost do.
type behavior int32

const (
	succeed behavior = iota
	fail
	timeOut // returns when its context is done
	hang    // ignores its context
)

// fakeHost is the subject of a check. The fact is the number of successful measurements of the subject.
type fakeHost struct {
	pid      atomic.Int64 // zero while there is no subject
	trigger  atomic.Int64
	behavior atomic.Int32
	calls    atomic.Int64
	resume   chan struct{}
}

var errBroken = errors.New("broken")

func (h *fakeHost) measure(ctx context.Context, _ int64, previous int) (int, error) {
	h.calls.Add(1)
	switch behavior(h.behavior.Load()) {
	case succeed:
	case fail:
		return -1, errBroken
	case timeOut:
		<-ctx.Done()
		return -1, ctx.Err()
	case hang:
		<-h.resume
		return -1, nil
	}
	return previous + 1, nil
}

// seen is the part of a result that the steps compare, and the number of calls so far.
type seen struct {
	Subject  int64
	Value    int
	Failures int
	Err      string
	Calls    int64
}

type checkStep struct {
	pid      int64
	behavior behavior
	trigger  int64
	expire   bool
	resume   bool
	wait     time.Duration
	want     seen
}

func TestCheck(t *testing.T) {
	const second = time.Second
	first := checkStep{pid: 1, wait: second, want: seen{Subject: 1, Value: 1, Calls: 1}}
	for name, steps := range map[string][]checkStep{
		"it measures once per interval": {
			first,
			{pid: 1, wait: 9 * second, want: seen{Subject: 1, Value: 1, Calls: 1}},
			{pid: 1, wait: second, want: seen{Subject: 1, Value: 2, Calls: 2}},
			{pid: 1, wait: 100 * second, want: seen{Subject: 1, Value: 12, Calls: 12}},
		},
		"an expired result is replaced at once": {
			first,
			{pid: 1, expire: true, want: seen{Subject: 1, Value: 2, Calls: 2}},
		},
		"a trigger causes one measurement, and keeps the result": {
			first,
			{pid: 1, trigger: 1, behavior: fail, wait: 3 * second, want: seen{1, 1, 1, "", 2}},
		},
		"without a subject, the result remains": {
			first,
			{wait: time.Minute, expire: true, want: seen{Subject: 1, Value: 1, Calls: 1}},
			{pid: 1, wait: second, want: seen{Subject: 1, Value: 2, Calls: 2}},
		},
		"a failure is reported after the grace period, and keeps the value": {
			first,
			{pid: 1, behavior: fail, wait: 30 * second, want: seen{1, 1, 3, "", 4}},
			{pid: 1, behavior: fail, wait: 10 * second, want: seen{1, 1, 4, "broken", 5}},
			{pid: 1, wait: 10 * second, want: seen{Subject: 1, Value: 2, Calls: 6}},
			{pid: 1, behavior: fail, wait: 10 * second, want: seen{1, 2, 1, "", 7}},
		},
		"a restart discards the value and the failures": {
			first,
			{pid: 1, behavior: fail, wait: 40 * second, want: seen{1, 1, 4, "broken", 5}},
			{pid: 2, behavior: fail, wait: second, want: seen{2, 0, 1, "", 6}},
			{pid: 3, wait: second, want: seen{Subject: 3, Value: 1, Calls: 7}},
		},
		"a measurement that times out has its own error": {
			first,
			{pid: 1, behavior: timeOut, wait: time.Minute, want: seen{1, 1, 5, "context deadline exceeded", 6}},
		},
		"a measurement that hangs is not repeated, and its late value is discarded": {
			first,
			{pid: 1, behavior: hang, wait: time.Minute, want: seen{1, 1, 5, "the check of the host hangs", 2}},
			{pid: 1, resume: true, wait: 10 * second, want: seen{Subject: 1, Value: 2, Calls: 3}},
		},
		"a measurement that hangs does not keep Run from returning": {
			{pid: 1, behavior: hang, wait: second, want: seen{Subject: 1, Calls: 1}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runCheckSteps(t, steps) })
		})
	}
}

func runCheckSteps(t *testing.T, steps []checkStep) {
	host := &fakeHost{resume: make(chan struct{})}
	defer close(host.resume)
	check := local.NewCheck(local.CheckConfig[int64, int]{
		Name:    "the host",
		Subject: func() (int64, bool) { return host.pid.Load(), host.pid.Load() != 0 },
		Trigger: func() any { return host.trigger.Load() },
		Measure: host.measure, Interval: 10 * time.Second, Timeout: 2 * time.Second, Grace: 30 * time.Second,
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = check.Run(ctx) })
	synctest.Wait()
	for i, step := range steps {
		host.pid.Store(step.pid)
		host.trigger.Store(step.trigger)
		host.behavior.Store(int32(step.behavior))
		if step.resume {
			host.resume <- struct{}{}
		}
		if step.expire {
			check.Expire()
		}
		time.Sleep(step.wait)
		synctest.Wait()
		latest := check.Latest()
		got := seen{latest.Subject, latest.Value, latest.Failures, "", host.calls.Load()}
		if latest.Err != nil {
			got.Err = latest.Err.Error()
		}
		if diff := cmp.Diff(step.want, got); diff != "" {
			t.Fatalf("after step %d (-want +got):\n%s", i, diff)
		}
	}
}

func TestCheckKeepsAnIntervalBelowASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := local.NewCheck(local.CheckConfig[struct{}, int]{
			Measure:  func(_ context.Context, _ struct{}, previous int) (int, error) { return previous + 1, nil },
			Interval: 100 * time.Millisecond,
		})
		ctx, cancel := context.WithTimeout(t.Context(), 2050*time.Millisecond)
		defer cancel()
		_ = check.Run(ctx)
		if latest := check.Latest(); latest.Value != 21 || latest.Age() != 50*time.Millisecond {
			t.Errorf("got %d measurements, the last %v ago; want 21, and 50ms", latest.Value, latest.Age())
		}
	})
}

func TestRefreshReturnsAfterAMeasurementThatBeganLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fact atomic.Int64
		check := local.NewCheck(local.CheckConfig[struct{}, int64]{
			Measure: func(context.Context, struct{}, int64) (int64, error) {
				defer time.Sleep(time.Second)
				return fact.Load(), nil
			},
			Interval: local.Never,
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go check.Run(ctx)
		synctest.Wait() // the first measurement has read the old fact
		fact.Store(7)
		check.Refresh(ctx)
		if got := check.Latest().Value; got != 7 {
			t.Errorf("after Refresh, the fact is %d, want 7", got)
		}
	})
}

func TestCheckSetFollowsItsNamesAlthoughACheckHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var names atomic.Pointer[[]string]
		names.Store(&[]string{"hangs", "a"})
		resume := make(chan struct{})
		defer close(resume)
		set := local.NewCheckSet(func() []string { return *names.Load() }, func(name string) local.CheckConfig[struct{}, int] {
			measure := func(_ context.Context, _ struct{}, previous int) (int, error) {
				if name == "hangs" {
					<-resume
				}
				return previous + 1, nil
			}
			return local.CheckConfig[struct{}, int]{Measure: measure, Interval: time.Second}
		})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { _ = set.Run(ctx) })
		time.Sleep(time.Second / 2)
		for _, step := range []struct {
			names []string
			want  map[string]int
		}{
			{[]string{"hangs", "a"}, map[string]int{"hangs": 0, "a": 4, "b": 0}},
			{[]string{"hangs", "b"}, map[string]int{"hangs": 0, "a": 0, "b": 3}},
			{[]string{"a", "b"}, map[string]int{"hangs": 0, "a": 3, "b": 6}},
		} {
			names.Store(&step.names)
			time.Sleep(3 * time.Second)
			got := map[string]int{}
			for name := range step.want {
				got[name] = set.Latest(name).Value
			}
			if diff := cmp.Diff(step.want, got); diff != "" {
				t.Errorf("measurements with the names %q (-want +got):\n%s", step.names, diff)
			}
		}
	})
}
