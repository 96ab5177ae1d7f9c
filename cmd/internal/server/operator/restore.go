package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/audit"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// RestoreService starts a point-in-time restore of the cluster.
type RestoreService struct {
	store        statestore.Store
	leader       Observer
	repositories repositories.Set
	catalog      *catalog
	operations   *OperationService

	callCheckRestore peer.Func[state.Assignment, string]
	callSwitchWAL    peer.Func[struct{}, pg.LSN]
	callStoreLostWAL peer.Func[string, struct{}]

	// planned is from the latest dry run, so that the request which follows it need not read the same WAL. It may be nil.
	planned atomic.Pointer[plannedWAL]
}

// plannedWAL is the WAL that a dry run has verified.
type plannedWAL struct {
	repository string
	chain      wal.Chain
	at         time.Time
}

// plannedWALLifetime is how long a plannedWAL is trusted.
const plannedWALLifetime = 5 * time.Minute

// verifyWAL calls chosen.verifyWAL with the result of a preceding dry run. A dry run stores its own result for the next
// request. Each result is used only once.
func (s *RestoreService) verifyWAL(ctx context.Context, chosen *chosenBackup, from namedRepository, r api.RestoreRequest) error {
	planned := s.planned.Swap(nil)
	isRecent := planned != nil && time.Since(planned.at) < plannedWALLifetime
	if isRecent && planned.repository == from.name && !r.DryRun {
		chosen.chain = planned.chain
	}
	if err := chosen.verifyWAL(ctx, from.Repository, r.Target); err != nil {
		if chain := chosen.chain; chain.Damage != nil {
			s.recordDamage(ctx, from.name, audit.Options{SuspectFrom: chain.To, SuspectTo: chain.To + 1})
		}
		return err
	}
	if r.DryRun {
		s.planned.Store(&plannedWAL{repository: from.name, chain: chosen.chain, at: time.Now()})
	}
	return nil
}

// recordDamage records the damage for which a restore is rejected. It does so in a dry run too, which no request follows.
func (s *RestoreService) recordDamage(ctx context.Context, repository string, suspects audit.Options) {
	ctx, cancel := context.WithTimeout(ctx, checkRestoreTimeout)
	defer cancel()
	_ = s.repositories.RecordDamage(ctx, repository, suspects) // the rejection names the damage in any case
}

// Restore implements api.RestoreService. An unreachable target is rejected before anything is changed.
func (s *RestoreService) Restore(ctx context.Context, r api.RestoreRequest) (api.RestoreResponse, error) {
	return AfterPruning(ctx, s.store, r, s.start)
}

func (s *RestoreService) start(ctx context.Context, r api.RestoreRequest) (api.RestoreResponse, error) {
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
	r.Backup = cmp.Or(r.Backup, r.BackupName)
	r.Node = cmp.Or(r.Node, named)
	r.By = requestedBy(ctx, r.By)
	source, resp, err := s.prepareSource(ctx, rec, r)
	if err != nil {
		return resp, err
	}
	rec = s.store.Record() // reading the WAL may have taken a while
	request := restore.Request{
		Source: source, Node: cmp.Or(r.Node, rec.Primary), StopWrites: r.StopWrites, By: r.By,
	}
	change, err := restore.Start(rec.WithoutVerifications(), s.leader.Observed(), request)
	if err != nil {
		return resp, conflict(err)
	}
	return s.submit(ctx, change, request, resp, r.DryRun)
}

// submit completes the description of a change that starts a restore and, except in a dry run, commits it.
func (s *RestoreService) submit(
	ctx context.Context, change state.StateChange, r restore.Request, resp api.RestoreResponse, dryRun bool,
) (api.RestoreResponse, error) {
	resp.Node, resp.Steps = r.Node, restoreSteps(r)
	if !r.StopWrites && !r.Source.IncludesLatestWrites() {
		resp.DataLoss += ", including the writes that the cluster accepts while the restore is staged; " +
			"--stop-writes stops them first"
	}
	// A restore may be urgent, so it does not wait for a reserved host.
	if reserved := s.store.Record().Reservation; reserved != nil {
		resp.Warnings = append(resp.Warnings, reserved.String())
	}
	// This assignment is never committed. It only describes the restore to the node that checks it.
	a := s.store.Record().Assignments[r.Node]
	a.Duty, a.Data.Source = state.Primary{}.Duty(), state.RestoreFrom(&r.Source)
	if err := s.checkRestore(ctx, a); err != nil || dryRun {
		return resp, err
	}
	// Verifications prevent only a restore that begins by stopping writes. Otherwise the leader stops them during the staging.
	if s.store.Record().AdmitUpdate(*change.Operation) != nil {
		if err := s.displaceVerifications(ctx, *change.Operation, r.By); err != nil {
			return resp, err
		}
		// The first check has not required the disk space that they occupied.
		if err := s.checkRestore(ctx, a); err != nil {
			return resp, err
		}
	}
	rec, err := s.operations.operate(ctx, r.By, change)
	if err != nil {
		return resp, err
	}
	resp.Operation = rec.LastOperation
	return resp, nil
}

// displacementWait is how long a request waits for verifications to stop. It is less than the timeout of clients.
const displacementWait = 30 * time.Second

// displaceVerifications stops the verifications that prevent the start of a restore, and waits until they have ended.
func (s *RestoreService) displaceVerifications(ctx context.Context, start state.OperationUpdate, by string) error {
	admit := func() error { return s.store.Record().AdmitUpdate(start) }
	for _, op := range s.store.Record().ActiveJobs() {
		if !op.IsVerifying() || !op.Phase.Cancel {
			continue
		}
		_, err := s.operations.operate(ctx, by, state.StateChange{Operation: op.DisplaceJob("a restore")})
		if err != nil && !errors.Is(err, state.ErrStale) { // it may have ended meanwhile
			return err
		}
	}
	clock.PollFor(ctx, displacementWait, 50*time.Millisecond, func() bool { return admit() == nil })
	if err := admit(); err != nil {
		return conflict(err)
	}
	return nil
}

// prepareSource chooses and checks the backup for a request, and describes it. Except in a dry run, it has the primary
// archive the WAL with the target.
func (s *RestoreService) prepareSource(
	ctx context.Context, rec *state.Record, r api.RestoreRequest,
) (source state.RestoreSource, resp api.RestoreResponse, err error) {
	repository, err := s.catalog.openSystemOf(ctx, r.Repository, r.Backup)
	if err != nil {
		return source, resp, err
	}
	defer repository.Close()
	if !r.Target.Immediate {
		s.storeLostWAL(ctx, rec, repository.name)
	}
	chosen, err := s.catalog.chooseBackup(ctx, rec, repository, r)
	if err != nil {
		return source, resp, err
	}
	if err := chosen.checkComplete(r); err != nil {
		return source, resp, err
	}
	if err := s.verifyWAL(ctx, &chosen, repository, r); err != nil {
		return source, resp, err
	}
	undo, warnings := s.undoOrWarn(ctx, rec)
	point, _ := rec.FindRestorePoint(r.Target.RestorePoint)
	source = state.RestoreSource{
		Repository: repository.name, Backup: chosen.entry.ID, Target: r.Target, PointLSN: point.LSN,
		Timeline: chosen.timeline, AcceptGap: r.AcceptGap, UndoBackup: undo, FullCopy: r.FullCopy,
	}
	rec = s.store.Record()
	// The restore waits until the archive reaches ArchivedUpTo. Without a target, any nonzero value also means that the
	// primary's latest writes are included, so the second case uses a position that is already archived.
	if _, archives := s.catalog.archiveOf(rec, repository.name); archives && chosen.needsLatestWAL(r.Target) {
		source.ArchivedUpTo = s.endOfWAL(ctx, rec.Primary, r.DryRun)
	} else if r.Target == (state.RecoveryTarget{}) && chosen.needsLatestWAL(r.Target) && repositories.IsArchive(rec, repository.name) {
		source.ArchivedUpTo = chosen.window.From // a primary may be back before the restore is committed
	}
	info := s.catalog.backupInfo(repository.name, chosen.entry, wal.ClusterHistory{})
	return source, api.RestoreResponse{
		Backup: info, Target: r.Target,
		RecoveryTime: backups.RecoveryTime(rec.Catalogs[repository.name], info.CatalogBackup, chosen.archived.EndOf(chosen.goal)),
		Range:        chosen.window, Warnings: append(chosen.warnings, warnings...), DataLoss: chosen.dataLoss(r.Target),
	}, nil
}

// storeLostWALFormat is the first format of the cluster state in which the members handle Calls.StoreLostWAL.
const storeLostWALFormat = 9

// storeLostWAL has the primary and its streaming standbys supply the segments that the archive has lost. It does so in a
// dry run too, which would otherwise reject the restore. The WAL of any other node may have diverged.
func (s *RestoreService) storeLostWAL(ctx context.Context, rec *state.Record, repository string) {
	report, archives := s.catalog.archiveOf(rec, repository)
	if !archives || rec.Format < storeLostWALFormat {
		return
	}
	obs := s.leader.Observed()
	timeline := obs.Nodes[rec.Primary].Report.Server.Timeline
	nodes := []string{rec.Primary}
	for _, n := range rec.DataNodes() {
		observed := obs.Nodes[n.Name].Report
		if observed.Data.Standing != pg.WALProven {
			continue // S11
		}
		if failover.Replicates(rec, obs, n.Name) && observed.Server.Timeline == timeline {
			nodes = append(nodes, n.Name)
		}
	}
	last := ""
	if report != nil {
		last = report.Last
	}
	ctx, cancel := context.WithTimeout(ctx, checkRestoreTimeout)
	defer cancel()
	s.callStoreLostWAL.OnEach(ctx, nodes, last) // the checks that follow find any WAL that is still missing
}

// endOfWAL returns the end of the primary's WAL, and has it archived except in a dry run. If that fails, it returns the
// last reported position, and the staging shows whether the archive reaches the target.
func (s *RestoreService) endOfWAL(ctx context.Context, primary string, dryRun bool) pg.LSN {
	var switched pg.LSN
	if !dryRun {
		ctx, cancel := context.WithTimeout(ctx, checkRestoreTimeout)
		defer cancel()
		switched, _ = s.callSwitchWAL(ctx, primary, struct{}{})
	}
	return cmp.Or(switched, s.leader.Observed().Nodes[primary].Report.Server.LSN)
}

// undoOrWarn returns the result of undoBackup, with a warning in place of an error. It also warns of the effects that no
// later restore undoes: those on logical slots, and on the backups of another tool.
func (s *RestoreService) undoOrWarn(ctx context.Context, rec *state.Record) (id string, warnings []string) {
	id, err := s.undoBackup(ctx, rec)
	if err != nil {
		warnings = append(warnings, fmt.Sprintf("another restore cannot reverse this one (%s); "+
			"only the old data directory will have the present data", err))
	}
	for _, slot := range rec.Slots.Protected() {
		warnings = append(warnings, fmt.Sprintf("logical slot %s is lost, because its consumer may have received commits "+
			"after the target: run ramctrl nodes replication reset %[1]s afterwards, and have it copy the data again", slot.Name))
	}
	// Only ram's own archive shows which timeline numbers may be given a placeholder.
	if rec.Spec.Archive == nil && rec.Spec.HasArchiveCommand() {
		warnings = append(warnings, "the restore may skip timeline numbers, after which the tool of archive_command "+
			"recovers its earlier backups without the later commits: take a new backup with that tool afterwards")
	}
	return id, warnings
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
		source := a.Restore()
		s.recordDamage(ctx, source.Repository, audit.Options{Suspects: []string{backup.MapName(source.Backup)}, Node: a.Node})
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
	// timeline is state.RestoreSource.Timeline.
	timeline pg.Timeline
	// archived is the WAL that follows the backup, and goal is the target in that WAL. Both are zero if no such WAL is
	// needed.
	archived wal.RecoveryWindow
	goal     wal.Target
	// reached is set if verifyWAL has found the target in the archive.
	reached bool
	// chain is the WAL that has been read.
	chain wal.Chain
}

// warn adds a warning, unless it is empty.
func (c *chosenBackup) warn(warning string) {
	if warning != "" {
		c.warnings = append(c.warnings, warning)
	}
}

// checkComplete returns an error if objects that a restore needs are known to be missing. An extraction does not need
// this check, because it may not read them, and stops no server.
func (c *chosenBackup) checkComplete(r api.RestoreRequest) error {
	if v := c.entry.Verification; c.entry.HasDamagedObjects() {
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
	suffices := c.reached || target.Immediate
	return !suffices && !c.abandoned && c.window.Gap == ""
}

// rejection returns the error for an unreachable target.
func (c *chosenBackup) rejection(reason string) error {
	return api.Conflictf(state.CodeBackupUnusable, "%s", strings.Join(append([]string{reason}, c.warnings...), "; "))
}

// walReadLimit is how long a restore request reads archived WAL to verify it.
const walReadLimit = 15 * time.Second

// verifyWAL downloads the WAL up to the target, and returns an error if recovery could not get there. It adds a warning
// if some of the WAL was not read.
func (c *chosenBackup) verifyWAL(ctx context.Context, repository *backup.Repository, target state.RecoveryTarget) error {
	if c.archived.Timeline == 0 {
		// The target needs no archived WAL.
		return nil
	}
	chain, err := c.chain.Repeat(ctx, repository, c.entry, c.archived, c.goal, walReadLimit)
	if err != nil {
		return unavailable(err)
	}
	c.chain = chain
	c.reached = chain.Reached
	if chain.Unread > 0 {
		c.warnings = append(c.warnings, unverifiedWarning(chain))
	}
	if reason := chainProblem(target, chain, c.window.UntilNow, c.timeline != 0); reason != "" {
		return c.rejection(reason)
	}
	return nil
}

// copyWarning returns the warning for a recovery to the end of the WAL in a repository of copy_to, and an empty string
// for any other repository. a is the primary's report. c and a may be nil.
func copyWarning(c *spec.Cluster, a *state.ArchiveReport, repository string) string {
	if c == nil || c.Archive == nil || !slices.Contains(c.Archive.CopyTo, repository) {
		return ""
	}
	lacks := "may lack the latest files"
	if a != nil {
		for _, d := range a.Destinations {
			if d.Name == repository && d.Backlog > 0 {
				lacks = fmt.Sprintf("lacks %s, the oldest for %s", state.Count(d.Backlog, "file"),
					spec.Duration(d.Oldest.Round(time.Second)))
			}
		}
	}
	return fmt.Sprintf("recovery ends with the copy of the WAL in repository %s, which %s: to recover everything, use "+
		"repository %s", repository, lacks, c.Archive.Repository)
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
// means that the primary will add the rest of its WAL. abandoned means that an LSN would refer to another timeline.
func chainProblem(t state.RecoveryTarget, chain wal.Chain, untilNow, abandoned bool) string {
	instead := "no transaction ends before that: restore to the end of the backup (--to-backup-end)"
	if last := chain.LastTransaction; last.LSN != 0 && abandoned {
		instead = fmt.Sprintf("the last transaction before that ends at %s, on an abandoned timeline: choose an earlier time",
			last.Time.Format(time.RFC3339Nano))
	} else if last.LSN != 0 {
		instead = fmt.Sprintf("the last transaction before that ends at LSN %s, at %s: choose that LSN, or an earlier time",
			last.End, last.Time.Format(time.RFC3339Nano))
	}
	missesTime := !t.Time.IsZero() && !chain.Reached
	moreMayFollow := chain.Unread != 0 || untilNow
	switch {
	case chain.Damage != nil:
		return fmt.Sprintf("%s cannot be reached, so nothing was changed: the WAL after LSN %s is unusable (%s); %s",
			t, chain.To, chain.Damage, instead)
	case missesTime && !moreMayFollow:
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
		possible += fmt.Sprintf("; WAL file %s is missing or damaged after that", window.Gap)
	}
	switch {
	case t.Time.After(now):
		return fmt.Sprintf("%s is in the future; %s", t, possible)
	case window.UntilNow:
		return "" // the primary archives the rest of the WAL
	case t.Time.After(window.Until) || t.LSN > window.To:
		return fmt.Sprintf("%s cannot be reached: %s", t, possible)
	}
	return ""
}

// restoreSteps describes the steps of a cluster restore, in order.
func restoreSteps(r restore.Request) (steps []string) {
	const (
		stop   = "stop PostgreSQL on the primary: writes are unavailable from this point"
		online = ", while the cluster keeps serving"
	)
	fetch := fmt.Sprintf("stage backup %s beside the data directory of each node", r.Source.Backup)
	replay := fmt.Sprintf("recover the staged data to %s, on a new timeline", r.Source.Target)
	switch {
	case r.StopWrites:
		steps = []string{stop, fetch, replay}
	case r.Source.IncludesLatestWrites():
		// The primary must stop first, so that recovery includes its last WAL.
		steps = []string{fetch + online, stop, replay}
	default:
		steps = []string{fetch + online, replay, stop}
	}
	steps = append(steps,
		"swap the data directories, and keep the primary's old one: the restore can be canceled until this point",
		fmt.Sprintf("start node %s as the primary", r.Node))
	if undo := r.Source.UndoBackup; undo != "" {
		steps = append(steps, fmt.Sprintf("keep backup %s and its WAL for %d days or more, to allow reversing this restore",
			undo, state.UndoDays))
	}
	return steps
}
