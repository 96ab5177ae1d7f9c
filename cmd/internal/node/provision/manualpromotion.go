package provision

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Time limits for reading the WAL of a manually promoted server.
const (
	promotionWALTimeout  = 5 * time.Second
	promotionWALInterval = 5 * time.Second // while the server runs
)

// promotionWAL summarizes the WAL read so far from a manually promoted server.
type promotionWAL struct {
	dump pg.WALDump
	// at is the time of the last read. pid is the postmaster's PID at that time, or zero if the server was stopped.
	at  time.Time
	pid int
}

// PromotionWatcher detects a manual promotion. Only the agent's goroutine calls it.
type PromotionWatcher struct {
	log     zerolog.Logger
	written promotionWAL
}

// NewPromotionWatcher returns a PromotionWatcher that has not read any WAL yet.
func NewPromotionWatcher(log zerolog.Logger) *PromotionWatcher {
	return &PromotionWatcher{log: log}
}

// Detect returns the WAL that the server has written since a manual promotion. It returns nil if there was no such
// promotion or no commit after it. If the WAL cannot be read, it returns the part that is known, because the rest may
// have commits.
func (pw *PromotionWatcher) Detect(
	ctx context.Context, inst *instance.Instance, a state.Assignment, observed nodeplan.HostState,
) *pg.DivergedWAL {
	server := observed.Server
	isStandby := server.State == pg.ServerRunning && server.Recovery
	switch {
	case a.Role() != state.RoleStandby:
		return nil
	case isStandby && !observed.Promoting && server.Timeline != 0:
		// From now on, a later timeline that ramd has not requested shows a manual promotion.
		if err := inst.History.RecordStandby(server.Timeline); err != nil {
			pw.log.Warn().Err(err).
				Msg("could not record that PostgreSQL runs as a standby; if it is promoted manually, " +
					"its data may be rewound")
		}
		return nil
	case isStandby, !observed.Data.WasPrimary():
		return nil
	}
	history, manual, err := inst.History.PromotedManually(ctx)
	if err != nil || !manual {
		return nil
	}
	w := &pw.written
	if w.dump.Timeline != history.Timeline || w.dump.From != history.Begin() {
		*w = promotionWAL{dump: pg.WALDump{DivergedWAL: pg.DivergedWAL{Timeline: history.Timeline, From: history.Begin()}}}
	}
	// The first commit must be detected immediately, because ramctrl resume depends on it.
	due := w.dump.Transactions == 0 || time.Since(w.at) > promotionWALInterval
	neverRead := w.at.IsZero()
	startedOrStopped := w.pid != server.PID
	mayHaveGrown := server.PID != 0 && due
	if neverRead || startedOrStopped || mayHaveGrown {
		ctx, cancel := context.WithTimeout(ctx, promotionWALTimeout)
		defer cancel()
		from := pg.Switchpoint{Timeline: history.Timeline, LSN: max(w.dump.From, w.dump.To)}
		if err = inst.History.DumpWAL(ctx, from, &w.dump); err == nil {
			w.at, w.pid = time.Now(), server.PID
		}
	}
	if err == nil && w.dump.Transactions == 0 {
		return nil
	}
	written := w.dump.DivergedWAL
	return &written
}

// retainReason returns the reason to retain the data directory permanently when it is replaced, or "" if there is none.
// diverged describes the WAL that exists only in this directory.
func (pr *Provisioner) retainReason(a state.Assignment) (reason string, diverged *pg.DivergedWAL) {
	observed := pr.latest.Observation()
	diverged = observed.ManuallyPromoted
	unreadable := observed.Failure != ""   // the directory may have writes that no other node has
	halfRewound := observed.Data.Rewinding // the directory has the primary's ram.json, so it resembles a copied one
	switch {
	case diverged != nil:
		reason = "it was promoted manually, and then replaced by a new clone"
	case pr.Prover.Proof().Refutation != "" && pr.Prover.mayHaveOwnCommits(observed.Data):
		reason = pr.Prover.Proof().Refutation + ", so it was replaced by a new clone"
	case pr.Prover.mayHaveOwnCommits(observed.Data):
		reason = "a server that ram did not control may have written to it, and it was replaced by a new clone"
		diverged = pr.Prover.current.Writes
	case unreadable:
		reason = "it could not be read, and was replaced by a new clone"
	case a.Data.Replaces == state.ReplacesCopied && !halfRewound:
		reason = "it was not created by ramd, and was replaced by a new clone"
	case a.Data.KeepOldCopy:
		reason = "the cluster was restored from a backup"
	}
	return reason, diverged
}

// WALToKeep returns which WAL of a replaced data directory to keep. WAL that an operator abandoned by restoring the
// cluster is not kept.
func (pr *Provisioner) WALToKeep(ctx context.Context, a state.Assignment) datadir.KeepWAL {
	server := pr.latest.Observation().Server
	keep := datadir.KeepWAL{
		Reason: pr.keepWALReason(ctx, a), Timeline: server.Timeline, MinGeneration: pr.env.Record().MinGeneration,
	}
	if server.Receiver != nil {
		keep.Timeline = max(keep.Timeline, server.Receiver.Timeline)
	}
	return keep
}

// recordTimeout is how long keepWALReason waits for the cluster state. A returning node receives its assignment before the
// Raft log.
const recordTimeout = 10 * time.Second

// keepWALReason returns the reason to keep transactions that this node has and its new primary lacks. The reason is
// empty if none of them was acknowledged to a client. That is known only once the local cluster state includes the
// choice of the new primary, so keepWALReason waits for it.
func (pr *Provisioner) keepWALReason(ctx context.Context, a state.Assignment) string {
	var rec *state.Record
	caughtUp := clock.PollFor(ctx, recordTimeout, 50*time.Millisecond, func() bool {
		rec = pr.env.Record()
		return rec.Assignments[pr.env.Node].Serial >= a.Serial
	})
	if caughtUp && !failover.MayHaveLost(rec, pr.env.Node) {
		return ""
	}
	primary := "the primary"
	if a.Upstream() != nil {
		primary = "node " + a.Primary().Node
	}
	return primary + " lacks these transactions"
}
