package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/rejoin"
)

// Rejoin compares the WAL of the stopped data directory with the primary's, and carries out the verdict of
// rejoin.Verify. The error matches agent.ErrImpossible if the node must be cloned, and agent.ErrNoPrimary if the
// comparison could not be made.
func (pr *Provisioner) Rejoin(
	ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes),
) error {
	options, err := rewindOptions(pr.env, pr.passwords, a)
	if err != nil {
		return agent.Mark(agent.ErrNoPrimary, err)
	}
	comparison, err := standby.Compare(ctx, inst.Data, options, pr.Prover.current.Proof.CompareFrom())
	if errors.Is(err, standby.ErrNoSource) {
		return agent.Mark(agent.ErrNoPrimary, err)
	}
	if err != nil {
		return err
	}
	if err := pr.detectEarlyDivergence(ctx, inst, comparison); err != nil {
		return err
	}
	if err := pr.detectUnwatchedCommits(ctx, inst, comparison); err != nil {
		return err
	}
	stored := pr.Prover.current
	verdict := rejoin.Verify(stored.Proof, comparison)
	switch verdict.Repair {
	case rejoin.Follow:
		err = standby.Follow(ctx, inst.Data, options)
	case rejoin.Rewind:
		options.Progress = progress
		err = pr.rewind(ctx, inst, a, options)
	default:
		if err := pr.recordWrites(ctx, inst, comparison); err != nil {
			return err
		}
		return agent.Mark(agent.ErrImpossible, errors.New(verdict.Reason))
	}
	if err != nil {
		return err
	}
	stored.Proof = stored.Proof.Repaired(verdict, comparison)
	stored.Writes = nil
	return pr.Prover.setDurably(inst, stored)
}

// CheckBeforeStart must precede the start of a standby. The error matches agent.ErrImpossible if its recovery would yield
// other data than the cluster's (S11).
func (pr *Provisioner) CheckBeforeStart(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	stored := pr.Prover.current
	if stored.Proof.Refutation != "" && a.KeepsOwnHistory() {
		// The leader chooses a node that it knows to be refuted only if an operator has accepted data loss.
		pr.env.Log.Warn().Str("reason", stored.Proof.Refutation).
			Msg("starting on data that may be damaged; check it after the failover")
		return nil
	}
	reason, err := pr.findOverwrittenWAL(ctx, inst)
	if reason == "" && err == nil {
		reason, err = pr.findOutdatedCopy(ctx, inst)
	}
	if reason == "" {
		return err
	}
	// A node that is already chosen does not report its proof, so a refutation would pass for an operator's consent.
	if a.Role() == state.RoleStandby && !a.KeepsOwnHistory() {
		// A refuted node still reports the end of its WAL. After a power failure of all hosts, the primary needs that
		// position before it starts, and the clone needs the primary.
		stored.Proof = stored.Proof.Refute(reason)
		if err := pr.Prover.setDurably(inst, stored); err != nil {
			return err
		}
	}
	return agent.Mark(agent.ErrImpossible, errors.New(reason))
}

// findOverwrittenWAL returns a reason for an operator if rejoin.Proof.IsOverwritten, and otherwise an empty string.
func (pr *Provisioner) findOverwrittenWAL(ctx context.Context, inst *instance.Instance) (reason string, err error) {
	if !pr.Prover.current.describes(pr.latest.Observation().Data) {
		return "", nil
	}
	control, err := inst.Data.Control.Read(ctx)
	if err != nil {
		return "", err
	}
	overwritten := pr.Prover.current.Proof.IsOverwritten(control.MinRecoveryEnd, func(at pg.LSN) bool {
		// PostgreSQL receives unreadable WAL again, or reports why it cannot start.
		inside, err := inst.Data.WAL.Spans(ctx, at)
		return inside && err == nil
	})
	if overwritten {
		return "a server with other WAL has overwritten the WAL that it had replayed", nil
	}
	return "", ctx.Err()
}

// findOutdatedCopy returns a reason for an operator if the standby has crashed, and its recovery would replace a database
// with a copy of a template that has changed since. Otherwise it returns an empty string.
func (pr *Provisioner) findOutdatedCopy(ctx context.Context, inst *instance.Instance) (reason string, err error) {
	err = standby.CheckAfterCrash(ctx, inst.Data, wal.CheckCopies)
	if errors.Is(err, wal.ErrOutdatedCopy) {
		return "shortly before it crashed, " + err.Error(), nil
	}
	if err != nil && ctx.Err() == nil {
		// PostgreSQL receives damaged WAL again, or reports why it cannot start.
		pr.env.Log.Warn().Err(err).Msg("could not check the WAL for copied databases; if one was copied as files just before " +
			"this standby crashed, run ramctrl nodes reinit")
	}
	return "", ctx.Err()
}

// detectEarlyDivergence breaks the custody of a former primary whose WAL may differ from the new primary's before their
// timelines fork. pg_rewind would miss the changes in that WAL, and the directory must be kept if they include commits.
func (pr *Provisioner) detectEarlyDivergence(ctx context.Context, inst *instance.Instance, c pg.WALComparison) error {
	stored := pr.Prover.current
	if c.Match == pg.WALMatches || stored.Proof.Watched == 0 {
		return nil
	}
	run, err := UnwatchedRun(ctx, inst, stored.Proof, pr.latest.Observation().Data)
	if err != nil || !run.MayHide(c.Fork.LSN) {
		return err
	}
	stored.Proof = stored.Proof.Break()
	stored.Proof.Boundary = run.Begin
	return pr.Prover.setDurably(inst, stored)
}

// detectUnwatchedCommits breaks the custody of a former primary that has commits from a run which ram has not seen, as
// in single-user mode. Such commits have waited for no standby, so the directory must be kept (S7).
func (pr *Provisioner) detectUnwatchedCommits(ctx context.Context, inst *instance.Instance, c pg.WALComparison) error {
	stored := pr.Prover.current
	var scanErr error
	start := stored.Proof.UnwatchedStart(c, scanner(ctx, inst, &scanErr))
	if scanErr != nil || start == 0 {
		return scanErr
	}
	writes, err := inst.Data.WAL.Since(ctx, start)
	if err != nil || writes.Transactions == 0 {
		return err
	}
	stored.Proof = stored.Proof.Break()
	return pr.Prover.setDurably(inst, stored)
}

// rewindOptions returns the options with which a node connects to the primary of its assignment, or roles.ErrNoSecrets.
func rewindOptions(env local.Environment, passwords *roles.PasswordKeeper, a state.Assignment) (standby.RewindOptions, error) {
	secrets, ok := passwords.Secrets()
	if !ok {
		return standby.RewindOptions{}, roles.ErrNoSecrets
	}
	return standby.RewindOptions{
		Source: env.PrimaryConninfo(a), Password: secrets.Superuser, Generation: a.Data.Generation, Term: a.Term,
	}, nil
}

func (pr *Provisioner) rewind(ctx context.Context, inst *instance.Instance, a state.Assignment, o standby.RewindOptions) error {
	restoreWAL, disableRestore := pr.archive.EnableRestoreCommand()
	defer disableRestore()
	// With a reason, the WAL that the rewind discards is saved, because it may have acknowledged commits.
	o.KeepWAL = pr.keepWALReason(ctx, a)
	o.RestoreWAL = restoreWAL
	o.CheckWAL = wal.CheckCopies
	if restoreWAL {
		o.OpenArchived = pr.archive.OpenForRewind
	}
	err := inst.Rewind(ctx, o)
	if errors.Is(err, standby.ErrRewindImpossible) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	return err
}

// recordWrites stores what a server without a grant has written, if the WAL shows that. The next clone keeps an
// unproven data directory unless it is known to have no commits of its own (S7).
func (pr *Provisioner) recordWrites(ctx context.Context, inst *instance.Instance, c pg.WALComparison) error {
	stored := pr.Prover.current
	// Only WAL that begins at a known point of divergence shows that nothing was committed.
	from := cmp.Or(stored.Proof.Boundary, c.Fork.LSN)
	if stored.Proof.Custody != rejoin.Broken || from == 0 {
		return nil
	}
	writes, err := inst.Data.WAL.Since(ctx, from)
	if err != nil || writes.To == 0 {
		return err
	}
	stored.Writes = &writes
	return pr.Prover.setDurably(inst, stored)
}

// mayHaveOwnCommits reports whether a server without a grant may have committed on the data directory.
func (p *Prover) mayHaveOwnCommits(d pg.DataDirectory) bool {
	if d.Standing != pg.WALUnproven {
		return false
	}
	return p.current.Writes == nil || p.current.Writes.Transactions > 0
}
