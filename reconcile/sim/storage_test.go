package sim

import "testing"

func TestAStandbyWithADamagedPageLosesATie(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	b := w.byName["b"]
	b.disk.page = pageFailsQueries
	w.runUntil(t, "the leader has received the diagnostics", func() bool { return w.Observed().Nodes["b"].Report.Diagnostics != nil })
	w.crashWhenReplicated(t, "a", "b", "c")
	w.runUntil(t, "c commits", w.commitsOn("c"))
}
