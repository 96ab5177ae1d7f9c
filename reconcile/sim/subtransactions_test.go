package sim

import (
	"fmt"
	"testing"
)

// withoutSessions returns a World whose standbys have restarted during a transaction with many subtransactions.
func withoutSessions(t *testing.T, seed uint64, layout string) *World {
	t.Helper()
	w := newConverged(t, seed, layout)
	w.overflowed = w.byName["a"].disk.timeline()
	for _, h := range w.hosts[1:] {
		if h.server != nil {
			w.InjectFault(ServerDies, h.name)
			w.runUntil(t, "the standby replicates again", func() bool { return h.awaitsSnapshot() && h.isSentWAL() })
		}
	}
	return w
}

func TestStandbyWithoutSessionsConfirmsCommitsAndIsPromoted(t *testing.T) {
	for _, layout := range []string{"a b c", "a b w(witness)", "a b w(wal)", "a b c; async"} {
		t.Run(layout, func(t *testing.T) {
			w := withoutSessions(t, 1, layout)
			sync, clones := fmt.Sprint(w.Record.Sync), w.clones
			if w.runFor(t, 500); fmt.Sprint(w.Record.Sync) != sync || w.clones != clones {
				t.Fatalf("the standby counts as lost\n%s", w.Transcript(50))
			}
			if !w.byName[w.leaders()[0]].observed().ReceivesWAL(w.Record, "b") {
				t.Error("the status would show that commits wait")
			}
			if layout == "a b w(wal)" { // it must fetch WAL from the witness
				w.InjectFault(HostDies, "b")
				w.runFor(t, 100)
			}
			w.InjectFault(HostDies, "a")
			w.InjectFault(HostStarts, "b")
			w.runUntil(t, "a standby is promoted", func() bool {
				return w.Record.Primary != "" && w.byName[w.Record.Primary].server.writable()
			})
			noError(t, w.Recover(6000))
		})
	}
}

func TestFaultsOfStandbysWithoutSessionsLoseNoWrite(t *testing.T) {
	layouts := []string{"a b c", "a b c d; k=2", "a b w(wal)", "a b c; async"}
	for seed := range Seeds(t, SeedCount(t, 12, 4)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := withoutSessions(t, seed, layouts[seed%uint64(len(layouts))])
			w.AllowRollback()
			noError(t, w.Run(800, 25))
			w.overflowed = 0
			noError(t, w.Recover(6000))
		})
	}
}
