package sim

import (
	"testing"
	"testing/synctest"
	"time"
)

// These faults are permanent, so only a failover restores writes.
func TestTheRealLoopsReplaceAPartiallyFailedPrimary(t *testing.T) {
	for name, inject := range map[string]func(*World, *host){
		"crash recovery hangs": func(w *World, h *host) {
			w.killBackend(h)
			h.server.startedAt += time.Hour
		},
		"it dies with an unreadable data directory": func(w *World, h *host) {
			h.probeFault = filesUnreadable
			w.killServer(h)
		},
		"its disk fails": (*World).failIO,
		"it dies and cannot be probed": func(w *World, h *host) {
			h.probeFault = serverUnobservable
			w.killServer(h)
		},
	} {
		for _, text := range []string{"a b c", "a b c; async"} {
			t.Run(name+"/"+text, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					w := newRealWorld(t, 1, text, Mutation{})
					if err := w.Recover(12000); err != nil {
						t.Fatal(err)
					}
					old := w.byName[w.Record.Primary]
					inject(w, old)
					for limit := w.now + 2*time.Minute; ; {
						if p := w.byName[w.Record.Primary]; p != nil && p != old && p.server.writable() {
							return
						}
						if err := w.Run(10, 0); err != nil || w.now > limit {
							t.Fatalf("no server accepts writes: %v\n%s", err, w.Transcript(40))
						}
					}
				})
			})
		}
	}
}
