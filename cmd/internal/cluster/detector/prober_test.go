package detector

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// server is a fake PostgreSQL server. Its zero value is partitioned.
type server struct {
	// accepts is set if its host accepts connections, and reachable if the server also responds.
	accepts, reachable atomic.Bool
}

func (s *server) responds(ctx context.Context, _ string, connected func()) bool {
	for ; ctx.Err() == nil; time.Sleep(retry) {
		if s.accepts.Load() {
			connected()
		}
		if s.reachable.Load() {
			return true
		}
	}
	return false
}

const retry = 10 * time.Millisecond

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
		time.Sleep(3 * timeout)
		if responded, took := timedProbe(p); responded || took != timeout {
			t.Errorf("long after a probe that timed out: %t after %s, want a new probe", responded, took)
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

func TestStallShorterThanTheTimeoutIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		p := NewProber(s.responds)
		defer p.Close()
		// The host is back just in time, but its busy server takes a while to respond.
		time.AfterFunc(timeout-2*retry, func() { s.accepts.Store(true) })
		time.AfterFunc(timeout*3/2, func() { s.reachable.Store(true) })
		if responded, took := timedProbe(p); !responded {
			t.Errorf("no response after %s", took)
		}
	})
}

func TestFrozenHostFailsAfterOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		s.accepts.Store(true)
		p := NewProber(s.responds)
		defer p.Close()
		if responded, took := timedProbe(p); responded || took != timeout {
			t.Errorf("%t after %s, want false after %s", responded, took, timeout)
		}
	})
}

func TestServerMayRespondAfterAStallOfTheWholeNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		p := NewProber(s.responds)
		defer p.Close()
		for range 14 {
			p.StartProbe("a:5432", timeout)
			time.Sleep(timeout)
		}
		// A leader is elected before the next attempt.
		time.AfterFunc(5*retry, func() { s.reachable.Store(true) })
		if responded, took := timedProbe(p); !responded {
			t.Errorf("no response after %s", took)
		}
	})
}

func TestCloseCancelsProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewProber(new(server).responds)
		p.StartProbe("a:5432", time.Hour)
		start := time.Now()
		p.Close()
		if responded, took := timedProbe(p); responded || took != 0 || time.Since(start) > retry {
			t.Errorf("%t after %s, and %s since Close was called; want false immediately", responded, took, time.Since(start))
		}
	})
}

func TestALongSilenceOfRamdCausesFewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var connections atomic.Int32
		var refuses atomic.Bool
		p := NewProber(func(context.Context, string, func()) bool {
			connections.Add(1)
			return !refuses.Load()
		})
		defer p.Close()
		for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(timeout / 4) {
			if responded, _ := timedProbe(p); !responded {
				t.Fatalf("no response after %s", time.Since(began))
			}
		}
		if got := connections.Load(); got > 15 {
			t.Errorf("got %d connections in a minute, want at most 15", got)
		}
		time.Sleep(timeout / 2) // heartbeats arrive
		refuses.Store(true)
		if responded, _ := timedProbe(p); responded {
			t.Error("the next silence has used an earlier response")
		}
	})
}
