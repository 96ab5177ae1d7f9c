package detector

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
)

func TestEndOfWALDecreasesOnlyInANewTerm(t *testing.T) {
	h := NewHeartbeats()
	for _, test := range []struct {
		term      uint64
		lsn, want pg.LSN
	}{{1, 0x900, 0x900}, {1, 0x800, 0x900}, {2, 0x500, 0x500}, {1, 0xa00, 0x500}} {
		h.Record(liveness.LeaseRequest{Node: "a", Term: test.term, LSN: test.lsn}, 0)
		if _, got := h.SinceLast("a"); got != test.want {
			t.Errorf("after a heartbeat of term %d at %s: %s, want %s", test.term, test.lsn, got, test.want)
		}
	}
}

func TestOnlyHeartbeatsOfThePrimaryPostponeTheAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const silenceLimit = 300 * time.Millisecond
		h := NewHeartbeats()
		h.SetPrimary("a", 1)
		<-h.Wake() // a new alarm fires immediately
		h.WakeAfter(silenceLimit, silenceLimit)
		start := time.Now()
		fired := make(chan time.Duration)
		go func() { fired <- (<-h.Wake()).Sub(start) }()
		for range 10 {
			time.Sleep(250 * time.Millisecond)
			h.Record(liveness.LeaseRequest{Node: "a", Term: 1}, 1)
		}
		time.Sleep(100 * time.Millisecond)
		h.Record(liveness.LeaseRequest{Node: "b", Term: 1}, 1)
		if after, want := <-fired, 10*250*time.Millisecond+silenceLimit; after != want {
			t.Errorf("the alarm fired after %s, want %s", after, want)
		}
	})
}
