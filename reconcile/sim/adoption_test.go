package sim

import "testing"

// No lease fences the servers until the primary is adopted. An operator may therefore promote a standby while the primary
// is down, and ram must then not start a second primary.
func TestAdoptedPrimaryStaysDownAfterAnotherServerWasPromoted(t *testing.T) {
	for _, promoted := range []bool{false, true} {
		c, err := ParseSpec("a b c; existing=999")
		if err != nil {
			t.Fatal(err)
		}
		w := New(1, c)
		w.StartExistingCluster(999)
		w.Rounds(5)
		if err := w.Accept(c); err != nil {
			t.Fatal(err)
		}
		a := w.byName["a"]
		for i := 0; a.unmanaged && i < 100; i++ {
			w.Rounds(1)
			if !a.unmanaged {
				t.Fatalf("a was adopted before it could be interrupted:\n%s", w.Transcript(40))
			}
			if w.Record.Assignments["a"].Serial != 0 {
				w.ActWithoutReports() // the agent takes over the data directory, and stops the server
			}
		}
		w.crashHost(a)
		if promoted {
			w.promoteManually(w.byName["b"])
		}
		w.Rounds(20)
		w.startHost(a)
		w.startRamd(a)
		w.Rounds(50)
		if got, want := a.server.writable(), !promoted; got != want {
			t.Errorf("b was promoted: %v; a accepts writes: %v, want %v\n%s", promoted, got, want, w.Transcript(40))
		}
	}
}
