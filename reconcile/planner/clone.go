package planner

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// MaxClones is the maximum number of standbys that are cloned concurrently.
const MaxClones = 4

// planStandby plans a clone for a standby that has no usable data, and changes to its server otherwise.
func (d *dataPlanner) planStandby(n spec.Node) {
	view := d.obs.Nodes[n.Name]
	current := d.rec.Assignments[n.Name]
	switch {
	case d.rec.OnOldVersion(n.Name), d.hasOtherSystem(n.Name):
		return // the major upgrade converts or replaces its data
	case current.Role() == "" && d.awaitsApply(n):
		// Its path is or was occupied by other files, and awaitsApply has added a blocker.
		return
	case adopt.IsLate(d.desired, d.rec, d.obs, n.Name):
		// It runs a standby that was created without ram, and is restarted on its own data.
		d.planLateAdoption(n)
		return
	}
	if reason := wrongData(n, view, d.rec.SystemID); reason != "" {
		d.out.block(state.CodeDataDirUnusable, n.Name, "%s", reason)
		return
	}
	if written := d.manualPromotionWrites(n, view, current); written != nil {
		d.out.block(state.CodeManuallyPromoted, n.Name, "node %s: %s",
			n.Name, state.DescribeManualPromotion(n.Name, d.primary.Name, *written, d.rec.Pause != nil))
		return
	}
	if d.isCopied(n, view, current) {
		d.planCopied(n, view, current)
		return
	}
	if reason := d.cloneReason(n, view, current); reason != "" {
		d.planClone(n, view, current, reason)
		return
	}
	d.servers.planExisting(n)
}

// manualPromotionWrites returns the writes of a manually promoted standby, or nil if there are none or an operator has
// discarded them. No steps are planned for a node with such writes. The writes count as discarded after a request for a
// re-clone (Reinit), during a clone, and after a restore of the cluster.
func (d *dataPlanner) manualPromotionWrites(n spec.Node, view state.NodeView, current state.Assignment) *pg.DivergedWAL {
	data := view.Report.Data
	if d.rec.Requests[n.Name].Reinit || data.Generation < current.Data.Generation || d.rec.PredatesRestore(data) {
		return nil
	}
	return view.Report.ManualPromotion
}

// cloneReason returns why the node must be cloned, or an empty string. Diverged WAL alone is not a reason: the agent
// first applies rejoin.Verify (state.NeedsRewind), and reports Problem.Impossible if the verdict is a clone, or if
// pg_rewind cannot succeed.
func (d *dataPlanner) cloneReason(n spec.Node, view state.NodeView, current state.Assignment) string {
	data := view.Report.Data
	switch {
	case current.Data.Generation == 0 || current.Role() != state.RoleStandby:
		return "it has no data yet"
	case current.Server.DataDir != n.DataDir:
		return "its data directory moves to " + state.DataDirName(n)
	case !view.Reported:
		return "" // a missing report never implies missing data
	case data.State == pg.DirUnknown && data.Generation == 0:
		return "" // the agent does not replace a directory that it cannot identify
	case d.failsOnDamage(current):
		return fmt.Sprintf("backup %s is damaged", current.Restore().Backup)
	case data.State == pg.DirAbsent:
		return "it has no data directory"
	case data.Generation < current.Data.Generation && !cloneSourceChanged(d.rec.Requests[n.Name], current):
		return inProgress
	case d.rec.PredatesRestore(data):
		return state.DataPredateRestore
	case d.rec.Requests[n.Name].Reinit:
		return "an operator requested a re-clone"
	case data.State == pg.DirUnknown:
		return "" // the error may be transient
	case data.Rewinding:
		return "pg_rewind was interrupted, which leaves its data unusable"
	case view.Reachable && view.Report.Problem != nil && view.Report.Problem.Impossible:
		return "its data cannot be used: " + view.Report.Problem.Text
	case damagedAgain(view, current):
		return fmt.Sprintf("its WAL is damaged after %s, even after it was received again", view.Report.Server.ReplayLSN)
	case current.Cascaded(), current.Data.Spooled():
		return "" // it streams from another standby or from its ramd, and first falls back to the primary
	case !current.StopReceiver && MissingWAL(n.Name, view, d.obs.Nodes[d.primary.Name]) && !d.canCatchUpFromArchive(view):
		// A standby whose replication an operator has stopped (StopReceiver) is meant to keep its data as it is.
		return fmt.Sprintf("it can no longer replicate from node %s: "+
			"the WAL that it needs was removed, or its history has diverged", d.primary.Name)
	}
	return ""
}

// recordedReason returns the reason for which the current run has begun a step, or an empty string.
func (d *dataPlanner) recordedReason(id string) string {
	run := d.rec.Run
	if run == nil {
		return ""
	}
	i := run.Step(id)
	if i < 0 || run.Steps[i].State != state.StepRunning {
		return ""
	}
	return run.Steps[i].Reason
}

// planClone plans to clone a standby, followed by a restart if some of its settings must be withheld until later.
func (d *dataPlanner) planClone(n spec.Node, view state.NodeView, current state.Assignment, reason string) {
	source := d.cloneUpstream(n)
	backup := d.backupToClone(n, view, current)
	if backup != nil {
		source = d.primary.Name // as for a backup that an operator has requested
	}
	awaitsUpstream := source != d.primary.Name && !d.canFeed(source, n.Name)
	step := Step{
		ID: state.StepClone.ID(n.Name), Kind: state.StepClone, Node: n.Name,
		Summary: fmt.Sprintf("clone node %s from node %s", n.Name, source),
		Reason:  reason,
		From:    source,
		Bytes:   d.obs.Nodes[d.primary.Name].Report.Server.Size,
	}
	step.After = d.out.planned(state.StepJoin.ID(n.Name), state.StepInit.ID(d.primary.Name),
		state.StepAdopt.ID(d.primary.Name), state.StepStart.ID(d.primary.Name))
	data := view.Report.Data
	if !d.isMember(n.Name) && state.ExistingData(d.desired) != nil {
		step.Details = []string{fmt.Sprintf("if node %s already has a running standby when it joins, "+
			"ram adopts that instead", n.Name)}
	}
	if cause := d.recordedReason(step.ID); reason == inProgress && cause != "" {
		step.Details = append(step.Details, "it began because "+cause)
	}
	// Moving the data directory of a working standby is not a repair, so the move is scheduled like a restart.
	moves := current.Role() == state.RoleStandby && current.Server.DataDir != n.DataDir && d.restarts.healthy(n)
	if moves {
		step.After = slices.Concat(step.After, d.cloneSteps, d.waitingMoves)
	} else if len(d.cloneSteps) >= MaxClones {
		step.After = append(step.After, d.cloneSteps[len(d.cloneSteps)-MaxClones])
	}
	next, target := d.cloneAssignments(n, current, source)
	next.Data.Source = state.RestoreFrom(backup)
	d.setCloneSource(n, view, current, &next, &step)
	// The clone stops the node's server, after which commits could have to wait for a standby that lags.
	laggard := d.obs.LaggardWithout(d.rec, n.Name)
	assigned := current.Data.Generation > data.Generation && current.Data.Generation >= d.rec.MinGeneration
	switch {
	case len(step.After) > 0:
	case !view.Reachable:
		step.WaitingFor = ramdToRespond(n.Name)
	case data.State == pg.DirUnknown && data.Generation == 0 && view.Report.Problem == nil:
		// An agent inspects the data directory before its first report, unless its node was a witness when ramd
		// started. An unknown directory without a problem therefore indicates a former witness.
		step.WaitingFor = fmt.Sprintf("ramd on node %s to be restarted with this spec", n.Name)
		d.out.block(state.CodeRamdRestartRequired, n.Name, "ramd on node %s was started when the node was a "+
			"witness: restart ramd there with this spec", n.Name)
	case !d.readyToClone(n.Name):
		step.WaitingFor = fmt.Sprintf("replication slot %s on node %s", pg.SlotName(n.Name), d.primary.Name)
	case assigned && current.Equal(next):
		// The agent is carrying out this clone.
	case d.slotMayBeDropped(n.Name):
		step.WaitingFor = fmt.Sprintf("replication slot %s on node %s", pg.SlotName(n.Name), d.primary.Name)
	case awaitsUpstream:
		step.WaitingFor = fmt.Sprintf("node %s to stream", source)
	case d.rec.AdmitRebuild(backup) != nil:
		step.WaitingFor = "the deletion of expired backups"
	case laggard != "":
		step.WaitingFor = state.StandbyToCatchUp(laggard)
	case d.rec.ReservedForOther(n.Name) && d.restarts.healthy(n):
		step.WaitingFor = reservationToEnd(d.rec)
	default:
		step.change = d.assignClone(next, current, data)
	}
	if moves {
		d.restarts.scheduleRestart(n, &step)
	}
	switch {
	case !view.Reachable, view.Report.Problem != nil, awaitsUpstream:
		// A clone that cannot begin, or that fails, does not count towards MaxClones.
	case moves && step.change == nil:
		d.waitingMoves = append(d.waitingMoves, step.ID)
	default:
		d.cloneSteps = append(d.cloneSteps, step.ID)
	}
	if view.StreamingFrom(current.Upstream()) {
		// Clients notice the clone only if it stops a working standby.
		step.effect = d.effectOfStopping(n)
	}
	d.out.addStep(step)
	if later := d.settingsNeedingRestart(next.Settings, target.Settings); len(later) > 0 {
		restart := restartStep(n.Name)
		restart.Reason = strings.Join(later, ", ")
		restart.After = []string{step.ID}
		restart.elective = true
		d.restarts.addAfterClones(restart)
	}
	// The clone is the remedy for a damaged directory, so that problem does not block the plan.
	damaged := data.State == pg.DirUnknown && data.Generation != 0
	problem := view.Report.Problem
	remedied := damaged && problem != nil && problem.Step == ""
	if problem != nil && !remedied {
		d.out.blockOnProblem(n.Name)
	}
}

// backupToClone returns the backup from which replication.clone_from creates a standby. It returns nil if the standby is
// cloned from a server, or if a request or a clone in progress determines the source.
func (d *dataPlanner) backupToClone(n spec.Node, view state.NodeView, current state.Assignment) *state.RestoreSource {
	data := view.Report.Data
	switch {
	case d.desired.Replication.CloneFrom != spec.CloneFromBackup, d.desired.Archive == nil:
		return nil
	case d.rec.Requests[n.Name].Reinit, current.Data.Generation > data.Generation:
		return nil
	case current.Data.CatchingUp():
		return nil // its data may be from this backup, and the archive did not lead it to the primary
	case d.rec.SystemID == 0, d.rec.Upgrade != nil, d.rec.PredatesRestore(data):
		return nil // the archive may not have the primary's history yet
	}
	repository := d.desired.Archive.Repository
	newest, found := d.rec.Catalogs[repository].Newest()
	if !found || newest.Standalone || newest.UnsupportedFormat || newest.DatabaseDamage != "" {
		return nil
	}
	if d.isDamaged(repository, newest.ID) {
		return nil // only the next job updates the catalog
	}
	// The ID lets an interrupted clone continue even if another backup has been taken since.
	return &state.RestoreSource{Repository: repository, Backup: newest.ID}
}

// isDamaged reports whether a backup has recorded damage.
func (d *dataPlanner) isDamaged(repository, id string) bool {
	return slices.ContainsFunc(backups.DamageOf(d.rec, repository), func(x state.Damage) bool { return x.Object == id })
}

// failsOnDamage reports whether a clone in progress has failed, and its backup is damaged. A server then becomes the
// source. With state.BackupLatest, the agent chooses another backup instead.
func (d *dataPlanner) failsOnDamage(current state.Assignment) bool {
	report, source := d.obs.Nodes[current.Node].Report, current.Restore()
	fails := current.Data.Generation > report.Data.Generation && report.Problem != nil
	if !fails || source == nil {
		return false
	}
	// The node finds the damage minutes before the primary's next survey does. An earlier report may be about another backup.
	isUnrestorable := report.Problem.Impossible && report.Problem.Step == state.StepRestore
	if isUnrestorable && report.ObservedSince(current.Serial) {
		return true
	}
	return d.isDamaged(source.Repository, source.Backup)
}

// cloneAssignments returns the next assignment of a standby that is to be cloned, and its target assignment.
func (d *dataPlanner) cloneAssignments(
	n spec.Node, current state.Assignment, source string,
) (next, target state.Assignment) {
	target = d.targets.targetAssignment(n)
	d.setUpstream(&target, source)
	target.Duty.Follow.Rewind = false // the data that would have to be rewound is replaced
	target.AbandonSpool()
	next = d.restarts.nextAssignment(n, target)
	if current.Role() == state.RoleStandby { // a new node has no earlier settings to keep
		next = d.restarts.assignableNow(n, next)
	}
	// The clone is made at the new paths even if other changes are withheld, and is no longer an adopted directory.
	next.Server.DataDir = target.Server.DataDir
	next.Server.WALDir = target.Server.WALDir
	next.Data.Origin = state.Provenance{}
	if d.obs.Nodes[n.Name].Report.Data.Copied {
		next.Data.Replaces = state.ReplacesCopied
	}
	return next, target
}

// assignClone returns the change that gives a standby the assignment a for a clone. A clone in progress keeps its
// generation, unless its source has changed or a restore has made that generation obsolete.
func (d *dataPlanner) assignClone(a, current state.Assignment, data pg.DataDirectory) *state.StateChange {
	a.Serial = d.nextSerial(a.Node)
	// The generation of a copied directory is another node's, and shows nothing about a clone.
	newlyCopied := data.Copied && current.Data.Replaces == state.ReplacesOwn
	complete := current.Data.Generation <= data.Generation || newlyCopied
	predatesRestore := current.Data.Generation < d.rec.MinGeneration
	if complete || cloneSourceChanged(d.rec.Requests[a.Node], current) || d.failsOnDamage(current) || predatesRestore {
		a.Data.Generation = max(current.Data.Generation, data.Generation, d.rec.MinGeneration) + 1
	}
	if complete && a.Server.DataDir == current.Server.DataDir {
		a.Data.MovedFrom = nil // that move is complete
	}
	return operation.Assign(a)
}

// setCloneSource applies the source of a clone that is in progress or that an operator has requested. It modifies the
// next assignment a, and the description of the step s.
func (d *dataPlanner) setCloneSource(n spec.Node, view state.NodeView, current state.Assignment, a *state.Assignment, s *Step) {
	// A restore of the cluster may require that the directory from before it is kept, until that has been replaced.
	a.Data.KeepOldCopy = current.Data.KeepOldCopy && view.Report.Data.Generation < d.rec.MinGeneration
	request := d.rec.Requests[n.Name]
	keepsSource := !cloneSourceChanged(request, current) && !d.failsOnDamage(current)
	switch {
	case current.Data.Generation > view.Report.Data.Generation && keepsSource:
		// The clone is in progress.
		a.Data.Source = current.Data.Source
		a.Data.FullCopy = current.Data.FullCopy
	case request.Reinit:
		a.Data.Source = state.RestoreFrom(request.Restore)
		a.Data.FullCopy = request.FullCopy
	}
	// Until the clone is in place, a failover uses the old data directory, which keeps its state. It never uses a
	// copied one.
	if view.Report.Data.Copied {
		a.Data.State = state.DataComplete
	}
	if a.Restore() != nil {
		// The backup may lack commits that the node has acknowledged (S2).
		a.Data.State = state.DataCatchingUp
		d.raiseForReplay(a, view, current)
		s.From = "repository " + a.Restore().Repository
		s.Summary = fmt.Sprintf("rebuild node %s from backup %s of repository %s",
			n.Name, a.Restore().Backup, a.Restore().Repository)
	}
}

// cloneSourceChanged reports whether an operator has requested a source other than that of the clone in progress. That
// clone may never succeed: the repository's key may be lost, for example. Requesting a full copy also changes the
// source, because a full copy does not reuse the old data directory.
func cloneSourceChanged(request state.Request, current state.Assignment) bool {
	if request.FullCopy && !current.Data.FullCopy {
		return true
	}
	if !request.Reinit {
		return false
	}
	if request.Restore == nil || current.Restore() == nil {
		return request.Restore != current.Restore() // nil stands for a clone from the cluster
	}
	return *request.Restore != *current.Restore()
}

// NoRoomToClone returns why a node has too little disk space for a clone of the primary, or an empty string. The
// current data directory is kept until the clone streams.
func NoRoomToClone(rec *state.Record, obs state.Observed, node string) string {
	size := obs.Nodes[rec.Primary].Report.Server.Size
	free := pg.Bytes(0)
	known := false
	inDataDir := min(sizeOnDataDisk(obs.Nodes[rec.Primary].Report), size-usedByTablespaces(obs.Nodes[node].Report))
	for _, f := range obs.Nodes[node].Report.FileSystems {
		// Free space on the disk of a tablespace is of no use to the data directory.
		if slices.Contains(f.Contents, state.UseData) && f.Free < inDataDir {
			size, free, known = inDataDir, f.Free, true
			break
		}
		if slices.Contains(f.Contents, state.UseData) || slices.Contains(f.Contents, state.UseTablespaces) {
			free += f.Free
			known = true
		}
	}
	if !known || size <= free {
		return ""
	}
	return fmt.Sprintf("node %s has no room for a clone beside its current data directory: "+
		"it needs %s, and %s are free: free some space first", node, size.Human(), free.Human())
}

// raiseForReplay raises the HotStandbyMinimums of a standby that is restored from a backup. Each gets the highest value
// that the cluster has had since the backup. The standby replays the WAL of that period, and would not start with lower
// values. The settings are lowered once the standby has caught up. A rebuild in progress keeps the values that it was
// assigned.
func (d *dataPlanner) raiseForReplay(a *state.Assignment, view state.NodeView, current state.Assignment) {
	inProgress := current.Data.Generation > view.Report.Data.Generation
	since := d.backupStarted(*a.Restore())
	for _, name := range pgconf.HotStandbyMinimums {
		least := d.settingValue(current.Settings[name], name)
		if !inProgress {
			least = d.highestSince(name, since)
		}
		if d.settingValue(a.Settings[name], name) < least {
			a.Settings[name] = strconv.FormatInt(least, 10)
		}
	}
}

// backupStarted returns the start time of a backup, or zero if it is unknown.
func (d *dataPlanner) backupStarted(source state.RestoreSource) time.Time {
	var started time.Time
	for _, b := range d.rec.Catalogs[source.Repository].Backups {
		latestSoFar := source.Backup == state.BackupLatest && b.Useful() && b.Started.After(started)
		if b.ID == source.Backup || latestSoFar {
			started = b.Started
		}
	}
	return started
}

// highestSince returns the highest value of a setting on any node, in any revision that was current since the given
// time.
func (d *dataPlanner) highestSince(name string, since time.Time) int64 {
	var highest int64
	for i, r := range d.rec.History {
		replacedEarlier := i+1 < len(d.rec.History) && d.rec.History[i+1].At.Before(since)
		if replacedEarlier {
			continue
		}
		for j, n := range r.Spec.Nodes {
			if j == 0 || len(n.Parameters) > 0 {
				// The first node stands for those that have no parameters of their own.
				highest = max(highest, d.settingValue(pgconf.SettingsFor(r.Spec, n)[name], name))
			}
		}
	}
	return highest
}
