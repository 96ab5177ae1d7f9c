package sim

import (
	"slices"
	"testing"
)

// commitsOn returns a condition that holds once the primary has acknowledged a write made after the call.
func (w *World) commitsOn(primary string) func() bool {
	before := w.writes
	return func() bool {
		return w.Record.Primary == primary && slices.ContainsFunc(w.acks.all, func(a ack) bool {
			h := w.byName[primary]
			return a.id > before && h.has(a) && h.disk.wal[a.at-1].timeline == h.disk.timeline() && !h.server.recovery
		})
	}
}

// pauseWithBacklog pauses replay on the hosts until each has WAL to replay.
func (w *World) pauseWithBacklog(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		h := w.byName[name]
		h.server.paused = true
		w.runUntil(t, name+" has a backlog", func() bool { return h.disk.flushed > h.server.replayed+20 })
	}
}

// crashWhenReplicated crashes the host of the primary once its standbys have all of its WAL.
func (w *World) crashWhenReplicated(t *testing.T, primary string, standbys ...string) {
	t.Helper()
	p := w.byName[primary]
	w.runUntil(t, "the standbys have all WAL", func() bool {
		return !slices.ContainsFunc(standbys, func(name string) bool { return len(w.byName[name].disk.wal) < len(p.disk.wal) })
	})
	w.crashHost(p)
}

func TestAStandbyWithDamagedWALIsNotPromotedAndIsRepaired(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	b := w.byName["b"]
	generation := b.disk.generation
	w.pauseWithBacklog(t, "b")
	b.disk.damaged = b.server.replayed + 2
	w.crashWhenReplicated(t, "a", "b", "c")
	w.runUntil(t, "c commits, which needs b", w.commitsOn("c"))
	if b.disk.generation != generation {
		t.Error("b was cloned, although c has the WAL")
	}
}

func TestAChosenStandbyThatLosesWALInARestartIsReplaced(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	b := w.byName["b"]
	w.runUntil(t, "there is WAL", func() bool { return b.disk.flushed > 30 })
	w.crashWhenReplicated(t, "a", "b", "c")
	w.runUntil(t, "b is chosen", func() bool { return w.Record.Primary == "b" })
	b.disk.damaged = b.disk.flushed - 10
	w.killServer(b)
	w.runUntil(t, "c commits", w.commitsOn("c"))
}

func TestPausedReplayDoesNotBlockCommitsAfterAFailover(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	w.pauseWithBacklog(t, "b", "c")
	w.crashWhenReplicated(t, "a", "b", "c")
	w.runUntil(t, "there is a new primary", func() bool { return w.Record.Primary != "" && w.Record.Primary != "a" })
	w.runUntil(t, "it commits", w.commitsOn(w.Record.Primary))
}

func TestPausedReplayDoesNotBlockCommitsAfterALostConnection(t *testing.T) {
	w := newConverged(t, 1, "a b w(witness)")
	w.pauseWithBacklog(t, "b")
	w.byName["b"].terminateReceiver()
	w.runUntil(t, "a commits", w.commitsOn("a"))
}

func TestAFailoverLeavesAStandbyOfPriorityZeroPaused(t *testing.T) {
	w := newConverged(t, 1, "a b c d(priority=0) w(witness)")
	w.pauseWithBacklog(t, "d")
	w.crashWhenReplicated(t, "a", "b", "c", "d")
	w.runUntil(t, "b commits", w.commitsOn("b"))
	if !w.byName["d"].server.paused {
		t.Error("replay on d was resumed")
	}
}

// hangWithBacklog stops the startup process of a host until it has WAL to replay.
func (w *World) hangWithBacklog(t *testing.T, name string, again bool) {
	t.Helper()
	h := w.byName[name]
	h.server.stuckSince, h.replayHangsAgain = w.now, again
	w.runUntil(t, name+" has a backlog", func() bool { return h.disk.flushed > h.server.replayed+20 })
}

func TestAFailoverRestartsStuckStandbys(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	w.hangWithBacklog(t, "b", false)
	w.hangWithBacklog(t, "c", false)
	w.crashWhenReplicated(t, "a", "b", "c")
	w.runUntil(t, "there is a new primary", func() bool { return w.Record.Primary != "" && w.Record.Primary != "a" })
	w.runUntil(t, "it commits", w.commitsOn(w.Record.Primary))
}

func TestAStandbyThatStaysStuckDoesNotBlockAFailover(t *testing.T) {
	w := newConverged(t, 1, "a b c d w(witness)")
	w.hangWithBacklog(t, "b", true)
	w.crashWhenReplicated(t, "a", "b", "c", "d")
	w.byName["b"].terminateReceiver()
	w.runUntil(t, "c commits", w.commitsOn("c"))
}

func TestStuckReplayDoesNotBlockCommitsAfterALostConnection(t *testing.T) {
	w := newConverged(t, 1, "a b w(witness)")
	w.hangWithBacklog(t, "b", false)
	w.byName["b"].terminateReceiver()
	w.runUntil(t, "a commits", w.commitsOn("a"))
}
