package detector

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// server is a fake PostgreSQL server that either responds or is partitioned. It counts the probes.
type server struct {
	reachable atomic.Bool
	probes    atomic.Int32
}

func (s *server) responds(ctx context.Context, _ string) bool {
	s.probes.Add(1)
	if s.reachable.Load() {
		return true
	}
	<-ctx.Done()
	return false
}

const timeout = 500 * time.Millisecond

// timedProbe returns the result and the duration of a probe.
func timedProbe(p *Prober) (responded bool, took time.Duration) {
	start := time.Now()
	responded = p.Probe(context.Background(), "a:5432", timeout)
	return responded, time.Since(start)
}

func TestResultOfAnEarlierProbeIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		p := NewProber(s.responds)
		defer p.Close()
		p.StartProbe("a:5432", timeout)
		time.Sleep(300 * time.Millisecond)
		if responded, took := timedProbe(p); responded || took != 200*time.Millisecond {
			t.Errorf("during a probe: %t after %s, want false when the probe ends", responded, took)
		}
		if responded, took := timedProbe(p); responded || took != 0 {
			t.Errorf("after a probe that timed out: %t after %s, want false immediately", responded, took)
		}
		if probes := s.probes.Load(); probes != 1 {
			t.Errorf("got %d probes, want 1", probes)
		}
		time.Sleep(timeout)
		if responded, took := timedProbe(p); responded || took != timeout {
			t.Errorf("%s after a probe that timed out: %t after %s, want a new probe", timeout, responded, took)
		}
	})
}

func TestRecoveredServerIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		p := NewProber(s.responds)
		defer p.Close()
		p.StartProbe("a:5432", timeout)
		time.Sleep(timeout)
		s.reachable.Store(true)
		time.Sleep(timeout / 2)
		p.StartProbe("a:5432", timeout)
		synctest.Wait()
		if responded, took := timedProbe(p); !responded || took != 0 {
			t.Errorf("%t after %s, want true immediately", responded, took)
		}
	})
}

func TestCloseCancelsProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewProber(new(server).responds)
		p.StartProbe("a:5432", time.Hour)
		start := time.Now()
		p.Close()
		if responded, took := timedProbe(p); responded || took != 0 || time.Since(start) != 0 {
			t.Errorf("%t after %s, and %s since Close was called; want false immediately", responded, took, time.Since(start))
		}
	})
}
