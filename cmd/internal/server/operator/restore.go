package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

// RestoreService starts a point-in-time restore of the cluster.
type RestoreService struct {
	store        statestore.Store
	leader       Observer
	repositories repositories.Set
	catalog      *catalog
	operations   *OperationService

	callCheckRestore peer.Func[state.Assignment, string]
}

// Restore implements api.RestoreService. An unreachable target is rejected before anything is changed.
func (s *RestoreService) Restore(ctx context.Context, r api.RestoreRequest) (api.RestoreResponse, error) {
	rec := s.store.Record()
	if rec.Spec == nil {
		return api.RestoreResponse{}, errNoSpec
	}
	named, err := nodeNamed(rec, r.TargetNode)
	if err != nil {
		return api.RestoreResponse{}, err
	}
	if err := checkNodeExists(rec, r.Node); err != nil {
		return api.RestoreResponse{}, err
	}
	r.Backup, r.Node, r.By = cmp.Or(r.Backup, r.BackupName), cmp.Or(r.Node, named), requestedBy(ctx, r.By)
	change, resp, err := s.prepareRestore(ctx, rec, r)
	if err != nil || r.DryRun {
		return resp, err
	}
	if rec, err = s.operations.operate(ctx, r.By, change); err == nil {
		resp.Operation = rec.LastOperation
	}
	return resp, err
}

// prepareRestore returns the change that restores the cluster, and its description.
func (s *RestoreService) prepareRestore(
	ctx context.Context, rec *state.Record, r api.RestoreRequest,
) (change state.StateChange, resp api.RestoreResponse, err error) {
	repository, err := s.catalog.openSystemOf(ctx, r.Repository, r.Backup)
	if err != nil {
		return change, resp, err
	}
	defer repository.Close()
	chosen, err := s.catalog.chooseBackup(ctx, rec, repository, r)
	if err == nil {
		err = chosen.checkComplete(r)
	}
	if err == nil {
		err = chosen.verifyWAL(ctx, repository.Repository, r.Target)
	}
	if err != nil {
		return change, resp, err
	}
	undo, err := s.undoBackup(ctx, rec)
	if err != nil {
		chosen.warnings = append(chosen.warnings, fmt.Sprintf("another restore cannot reverse this one (%s); "+
			"only the old data directory will have the present data", err))
	}
	rec = s.store.Record() // reading the WAL may have taken a while
	entry := chosen.entry
	source := state.RestoreSource{
		Repository: repository.name, Backup: entry.ID, Target: r.Target,
		Timeline: rec.TimelineOf(r.Target), AcceptGap: r.AcceptGap, UndoBackup: undo, FullCopy: r.FullCopy,
	}
	obs := s.leader.Observed()
	// During another restore, the primary has not written any WAL yet, and archiveOf reports false.
	if _, archives := s.catalog.archiveOf(rec, repository.name); archives && chosen.needsLatestWAL(r.Target) {
		source.ArchivedUpTo = obs.Nodes[rec.Primary].Report.Server.LSN
	}
	change, err = restore.Start(rec, obs, source, r.Node, r.By)
	if err != nil {
		return change, resp, conflict(err)
	}
	for _, a := range change.Assignments {
		if err := s.checkRestore(ctx, a); err != nil {
			return change, resp, err
		}
	}
	return change, api.RestoreResponse{
		Backup: s.catalog.backupInfo(repository.name, entry, wal.ClusterHistory{}), Target: r.Target,
		Range:    chosen.window,
		Node:     change.Reset.Primary,
		Warnings: chosen.warnings,
		Steps:    restoreSteps(rec, restore.Params{Source: source, Node: change.Reset.Primary}),
		DataLoss: chosen.dataLoss(r.Target),
	}, nil
}

// undoBackup returns the ID of the backup from which the cluster's present data can be recovered, or the reason why
// there is none.
func (s *RestoreService) undoBackup(ctx context.Context, rec *state.Record) (string, error) {
	if rec.Spec.Archive == nil {
		return "", errors.New("the spec has no archive")
	}
	repository, err := s.catalog.openRepository(ctx, rec.Spec.Archive.Repository)
	if err != nil {
		return "", err
	}
	defer repository.Close()
	entries, err := s.repositories.Backups(ctx, repository.name, repository.Repository)
	if err != nil {
		return "", err
	}
	history := repositories.HistoryOf(ctx, repository.Repository)
	entry, err := repositories.ChooseBackup(entries, state.BackupLatest, state.RecoveryTarget{}, history)
	return entry.ID, err
}

// checkRestoreTimeout limits a node's check of a backup. A repository may contain many backups.
const checkRestoreTimeout = 8 * time.Second

// checkRestore returns an error if a node cannot restore the assigned backup. The check runs before the server is
// stopped, because the host may lack the key or access to the repository. A node that does not respond passes the
// check; the restore reports any problem.
func (s *RestoreService) checkRestore(ctx context.Context, a state.Assignment) error {
	if a.Restore() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkRestoreTimeout)
	defer cancel()
	if blocker, _ := s.callCheckRestore(ctx, a.Node, a); blocker != "" {
		return api.Conflictf(state.CodeBackupUnusable, "node %s cannot be restored, so nothing was changed: %s", a.Node, blocker)
	}
	return nil
}

// chosenBackup is a backup from which the target of a restore can be reached.
type chosenBackup struct {
	entry    backup.Entry
	window   *api.RecoveryRange
	warnings []string
	// abandoned is set if recovery follows a timeline that the cluster has left.
	abandoned bool
	// archived is the WAL that follows the backup, and goal is the target in that WAL. Both are zero if no such WAL is
	// needed.
	archived wal.RecoveryWindow
	goal     wal.Target
}

// checkComplete returns an error if objects that a restore needs are known to be missing. An extraction does not need
// this check, because it may not read them, and stops no server.
func (c *chosenBackup) checkComplete(r api.RestoreRequest) error {
	if v := c.entry.Verification; v != nil && v.Fault == backup.FaultObjects {
		return api.Conflictf(state.CodeBackupUnusable, "backup %s is damaged, so nothing was changed: %s. Repair it and "+
			"run ramctrl backup verify %[1]s, or recover its intact tables with ramctrl backup extract", c.entry.ID, v.Error)
	}
	if r.Target != (state.RecoveryTarget{}) {
		return nil
	}
	if err := c.archived.CheckGaps(r.AcceptGap); err != nil {
		return c.rejection(fmt.Sprintf("nothing was changed: %s, or accept the loss with --accept-gap %s",
			err, c.window.Gap))
	}
	return nil
}

// dataLoss describes the data that a restore to a target discards.
func (c *chosenBackup) dataLoss(target state.RecoveryTarget) string {
	if target == (state.RecoveryTarget{}) && c.window.Gap != "" {
		return fmt.Sprintf("everything that was written after LSN %s, because WAL file %s is missing",
			c.window.To, c.window.Gap)
	}
	return fmt.Sprintf("everything that was written after %s", target)
}

// needsLatestWAL reports whether WAL that the primary has yet to archive can matter to a restore. A restore that was
// accepted despite a gap in the archive ends before the gap.
func (c *chosenBackup) needsLatestWAL(target state.RecoveryTarget) bool {
	return !c.abandoned && !target.Immediate && c.window.Gap == ""
}

// rejection returns the error for an unreachable target.
func (c *chosenBackup) rejection(reason string) error {
	return api.Conflictf(state.CodeBackupUnusable, "%s", strings.Join(append([]string{reason}, c.warnings...), "; "))
}

// walReadLimit is how long a restore request reads archived WAL to verify it.
const walReadLimit = 15 * time.Second

// verifyWAL downloads the WAL up to the target, and returns an error if recovery could not get there. It adds a warning
// if some of the WAL was not read. A restore needs this check because the cluster is stopped before the WAL is
// replayed.
func (c *chosenBackup) verifyWAL(ctx context.Context, repository *backup.Repository, target state.RecoveryTarget) error {
	if c.archived.Timeline == 0 {
		return nil
	}
	chain, err := wal.VerifyChain(ctx, repository, c.entry, c.archived, c.goal, walReadLimit)
	if err != nil {
		return unavailable(err)
	}
	if chain.Unread > 0 {
		c.warnings = append(c.warnings, unverifiedWarning(chain))
	}
	if reason := chainProblem(target, chain, c.window.UntilNow); reason != "" {
		return c.rejection(reason)
	}
	return nil
}

// archiveProblem returns the reason why the primary cannot extend a recovery window to the present, or an empty string.
// The report must have been obtained before the window was computed.
func archiveProblem(a *state.ArchiveReport, window wal.RecoveryWindow, segmentSize int64) string {
	if a == nil {
		return ""
	}
	if a.Backlog > 0 && a.Failure != "" {
		return fmt.Sprintf("WAL archiving fails, so a restore cannot use the primary's latest WAL (%s waiting): %s",
			state.Count(a.Backlog, "file"), a.Failure)
	}
	last, err := pg.ParseWALFile(a.Last)
	if err == nil && last.Kind == pg.WALSegment && last.Timeline == window.Timeline && len(window.Gaps) == 0 &&
		last.StartLSN(segmentSize)+pg.LSN(segmentSize) > window.To {
		return fmt.Sprintf("WAL segment %s was archived, but the repository no longer has a usable copy", a.Last)
	}
	return ""
}

// unverifiedWarning returns the warning for a chain with unread segments.
func unverifiedWarning(chain wal.Chain) string {
	reason := fmt.Sprintf("there was no time to read %s after that", state.Count(chain.Unread, "segment"))
	if chain.KeyError != nil {
		reason = fmt.Sprintf("the Raft leader cannot decrypt the next segment, and the restore fails unless the node that "+
			"restores has its key (%s)", chain.KeyError)
	}
	return fmt.Sprintf("the WAL was verified only up to LSN %s; %s", chain.To, reason)
}

// chainProblem returns the reason why the WAL that was read does not lead to a target, or an empty string. untilNow
// means that the primary will add the rest of its WAL.
func chainProblem(t state.RecoveryTarget, chain wal.Chain, untilNow bool) string {
	instead := "no transaction ends before that: restore to the end of the backup (--to-backup-end)"
	if last := chain.LastTransaction; last.LSN != 0 {
		instead = fmt.Sprintf("the last transaction before that ends at LSN %s, at %s: choose that LSN, or an earlier time",
			last.LSN, last.Time.Format(time.RFC3339Nano))
	}
	switch {
	case chain.Damage != nil:
		return fmt.Sprintf("%s cannot be reached, so nothing was changed: the WAL after LSN %s is unusable (%s); %s",
			t, chain.To, chain.Damage, instead)
	case !t.Time.IsZero() && !chain.Reached && chain.Unread == 0 && !untilNow:
		return fmt.Sprintf("%s cannot be reached, so nothing was changed: recovery needs a commit after that time, "+
			"and the archive has none up to its end at LSN %s; %s", t, chain.To, instead)
	}
	return ""
}

// unreachable returns the reason why a target cannot be reached, or an empty string.
func unreachable(t state.RecoveryTarget, window *api.RecoveryRange, now time.Time) string {
	possible := fmt.Sprintf("the recovery range is LSN %s to %s, about %s to %s", window.From, window.To,
		window.Since.UTC().Format(time.RFC3339), window.Until.UTC().Format(time.RFC3339))
	if window.UntilNow {
		possible = fmt.Sprintf("the recovery range is LSN %s (about %s) to the present",
			window.From, window.Since.UTC().Format(time.RFC3339))
	}
	if window.Gap != "" {
		possible += fmt.Sprintf("; WAL file %s is missing after that", window.Gap)
	}
	switch {
	case t.Time.After(now):
		return fmt.Sprintf("%s is in the future; %s", t, possible)
	case !window.UntilNow && (t.Time.After(window.Until) || t.LSN > window.To):
		return fmt.Sprintf("%s cannot be reached: %s", t, possible)
	}
	return ""
}

// restoreSteps describes the steps of a cluster restore, in order.
func restoreSteps(rec *state.Record, r restore.Params) []string {
	steps := []string{
		fmt.Sprintf("stop PostgreSQL on node %s: writes are unavailable from this point", rec.Primary),
		fmt.Sprintf("restore backup %s on node %s and recover it to %s", r.Source.Backup, r.Node, r.Source.Target),
		fmt.Sprintf("keep the old data directory of node %s beside the new one", r.Node),
		fmt.Sprintf("start node %s as the primary of term %d, on a new timeline", r.Node, rec.Term+1),
	}
	for _, n := range rec.Spec.Nodes {
		if n.Name != r.Node && !n.Witness {
			steps = append(steps, fmt.Sprintf("clone node %s from node %s", n.Name, r.Node))
		}
	}
	if undo := r.Source.UndoBackup; undo != "" {
		steps = append(steps, fmt.Sprintf("keep backup %s and its WAL for %d days or more, to allow reversing this restore",
			undo, state.UndoDays))
	}
	return steps
}
