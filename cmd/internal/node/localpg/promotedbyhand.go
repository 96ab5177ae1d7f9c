package localpg

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Time limits for reading the WAL of a server that was promoted by hand.
const (
	byHandTimeout  = 5 * time.Second
	byHandInterval = 5 * time.Second // while the server runs
)

// writtenByHand is what was read so far of the WAL of a server that was promoted by hand.
type writtenByHand struct {
	dump pg.WALDump
	// at is when it was read last, and from which server: zero for a stopped one.
	at  time.Time
	pid int
}

// promotionWatcher detects a manual promotion. Only Observe calls it.
type promotionWatcher struct {
	log           zerolog.Logger
	writtenByHand writtenByHand
}

// promotedByHand returns what a server has written since somebody promoted it, which ramd did not do. It
// is nil if there is no such server, or if it has committed nothing. Only Observe calls it.
func (pw *promotionWatcher) promotedByHand(ctx context.Context, inst *instance.Instance, a state.Assignment, observed nodeplan.HostState) *pg.DivergedWAL {
	server := observed.Server
	isStandby := server.State == pg.ServerRunning && server.Recovery
	switch {
	case a.Role != state.RoleStandby:
		return nil
	case isStandby && !observed.Promoting && server.Timeline != 0:
		if err := inst.History.RecordStandby(server.Timeline); err != nil {
			pw.log.Warn().Err(err).Msg("could not record that PostgreSQL runs as a standby; if it is promoted manually, its data may be rewound")
		}
		return nil
	case isStandby, !observed.Data.WasPrimary():
		return nil
	}
	history, byHand, err := inst.History.PromotedByHand(ctx)
	if err != nil || !byHand {
		return nil
	}
	w := &pw.writtenByHand
	if w.dump.Timeline != history.Timeline || w.dump.From != history.Begin() {
		*w = writtenByHand{dump: pg.WALDump{DivergedWAL: pg.DivergedWAL{Timeline: history.Timeline, From: history.Begin()}}}
	}
	// The first commit has to be noticed at once: ramctrl resume decides by it.
	due := w.dump.Transactions == 0 || time.Since(w.at) > byHandInterval
	if w.at.IsZero() || w.pid != server.PID || server.PID != 0 && due {
		ctx, cancel := context.WithTimeout(ctx, byHandTimeout)
		defer cancel()
		if err = inst.History.DumpWAL(ctx, pg.Switchpoint{Timeline: history.Timeline, LSN: max(w.dump.From, w.dump.To)}, &w.dump); err == nil {
			w.at, w.pid = time.Now(), server.PID
		}
	}
	if err == nil && w.dump.Transactions == 0 {
		return nil
	}
	written := w.dump.DivergedWAL
	return &written
}

// whyRetain returns why the data directory is kept for good when a new one replaces it, and the WAL in it that
// the cluster lacks. The reason is empty if it is not.
func (pr *provisioner) whyRetain(a state.Assignment) (why string, diverged *pg.DivergedWAL) {
	observed := pr.latest.observation()
	diverged = observed.PromotedByHand
	unreadable := observed.Failure != ""   // it may have writes that no other node has
	halfRewound := observed.Data.Rewinding // with the primary's ram.json, so that it looks like a copy that somebody has made
	switch {
	case diverged != nil:
		why = "it was promoted manually, and then replaced by a new clone"
	case unreadable:
		why = "it could not be read, and was replaced by a new clone"
	case a.ReplacesCopy && !halfRewound:
		why = "it was pre-seeded, and was replaced by a new clone"
	case a.KeepOldCopy:
		why = "the cluster was restored from a backup"
	}
	return why, diverged
}

// walToKeep says which WAL of a replaced data directory is kept. What an operator has left behind with a
// restore of the cluster is not.
func (pr *provisioner) walToKeep(ctx context.Context, a state.Assignment) datadir.KeepWAL {
	server := pr.latest.observation().Server
	keep := datadir.KeepWAL{Why: pr.whyKeepWAL(ctx, a), Timeline: server.Timeline, MinGeneration: pr.repositories.Record().MinGeneration}
	if server.Receiver != nil {
		keep.Timeline = max(keep.Timeline, server.Receiver.Timeline)
	}
	return keep
}

// recordTimeout is how long whyKeepWAL waits for the record. A node that was away gets its assignment before the Raft log.
const recordTimeout = 10 * time.Second

// whyKeepWAL returns why transactions are kept that this node has and its new primary lacks. It is empty if
// nobody was told that they were committed, which the record says once it has the choice of that primary.
func (pr *provisioner) whyKeepWAL(ctx context.Context, a state.Assignment) string {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	rec := pr.repositories.Record()
	for rec.Assignments[pr.node].Serial < a.Serial && clock.Sleep(ctx, 50*time.Millisecond) {
		rec = pr.repositories.Record()
	}
	if rec.Assignments[pr.node].Serial >= a.Serial && !failover.MayHaveLost(rec, pr.node) {
		return ""
	}
	primary := "the primary"
	if a.Upstream != nil {
		primary = "node " + a.Upstream.Node
	}
	return primary + " lacks these transactions"
}
