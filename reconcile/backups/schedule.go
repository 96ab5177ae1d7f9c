package backups

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// nodeTimeout is how long the node that runs a job may be unreachable before the job counts as failed.
	nodeTimeout = 30 * time.Second
	// maxClockDifference is how far the clocks of two leaders may differ.
	maxClockDifference = time.Hour
	// maxAttempts limits the attempts of a scheduled job.
	maxAttempts = 3
	// displacedDelay is the least time between the end of a displaced job and its repetition.
	displacedDelay = time.Minute
)

// retryAfter returns the time between the end of the nth attempt and the beginning of the next one.
func retryAfter(attempt int) time.Duration {
	return []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute}[min(max(attempt, 1), 3)-1]
}

// mayRetry reports whether an operation's job has failed, and the delay before its next attempt has elapsed.
func mayRetry(op state.Operation, now time.Time) bool {
	return op.Outcome == state.OutcomeFailed && now.Sub(op.Finished) >= retryAfter(op.Job.Attempt)
}

// NextJob returns the end of a job, or the start of a job that is due and admitted, for the leader to record. At most
// one result is non-nil, and neither is if obs.Now is zero.
func NextJob(rec *state.Record, obs state.Observed) (*state.BeginJob, *state.EndJob) {
	if rec.Spec == nil || obs.Now.IsZero() {
		return nil, nil
	}
	for _, op := range rec.ActiveJobs() {
		if end := jobEnd(rec, obs, op); end != nil {
			return nil, end
		}
	}
	if rec.SystemID == 0 || !rec.Admits(state.ToScheduleJob) {
		return nil, nil
	}
	admitted := func(begin *state.BeginJob) bool { return begin != nil && rec.AdmitJob(begin.Job) == nil }
	for _, b := range dueBackups(rec, obs) {
		if begin, _ := b.begin(rec, obs); admitted(begin) { // the job stays due until a node can run it
			return begin, nil
		}
	}
	for _, r := range rec.Spec.Repositories {
		if begin := dueReplacement(rec, obs, r.Name); admitted(begin) {
			return begin, nil
		}
	}
	for _, b := range rec.Spec.Backups {
		if begin := dueVerify(rec, obs, b); admitted(begin) {
			return begin, nil
		}
	}
	return nil, nil
}

// jobEnd returns the end of an operation's job, or nil while it is running.
func jobEnd(rec *state.Record, obs state.Observed, op state.Operation) *state.EndJob {
	job := op.Job
	view := obs.Nodes[job.Node]
	nodeLost := !view.Reachable && view.SinceReport > nodeTimeout
	_, member := rec.Members[job.Node]
	report := obs.ReportOf(job)
	switch {
	case !member:
		return &state.EndJob{ID: job.ID, Outcome: state.OutcomeFailed, Error: fmt.Sprintf("node %s left the cluster", job.Node)}
	case report != nil && report.Outcome != "":
		return &state.EndJob{ID: job.ID, Outcome: report.Outcome, Error: report.Error, Result: report.Result}
	case nodeLost && op.Phase.Reverts:
		// The job was being canceled.
		return &state.EndJob{ID: job.ID, Outcome: state.OutcomeCanceled}
	case nodeLost:
		return &state.EndJob{
			ID: job.ID, Outcome: state.OutcomeFailed,
			Error: fmt.Sprintf("node %s has been unreachable for %s", job.Node, spec.Duration(nodeTimeout)),
		}
	}
	return nil
}

// due returns the number of the attempt that should begin now, or zero if there is none, and the time at which it
// became due. A job is due when a scheduled time has passed since the schedule was last handled (Record.LastScheduled),
// or when its last attempt failed or was displaced, and the retry delay has elapsed. If several scheduled times have passed,
// the job runs once. name is the schedule's key in Record.LastScheduled.
func due(rec *state.Record, b spec.Backup, kind state.JobKind, cron, name string, now time.Time) (int, time.Time) {
	location, err := spec.LoadTimezone(b.Timezone)
	if err != nil {
		return 0, time.Time{}
	}
	schedule, err := spec.ParseSchedule(cron, location)
	since, known := rec.LastScheduled[name]
	if err != nil || !known {
		return 0, time.Time{}
	}
	if since.After(now.Add(maxClockDifference)) {
		since = now.Add(-time.Minute) // an earlier leader's clock was ahead; otherwise no job would run until that time
	}
	if next := schedule.Next(since); !next.IsZero() && !next.After(now) {
		return 1, next
	}
	last, _ := rec.LastJobOf(state.Scheduled(kind, b.Name))
	if last.WasDisplaced() {
		// The attempt does not count. The delay lets the operation that has displaced it acquire its locks.
		if again := last.Finished.Add(displacedDelay); !again.After(now) {
			return last.Job.Attempt, again
		}
	}
	if mayRetry(last, now) && last.Job.Attempt < maxAttempts {
		return last.Job.Attempt + 1, last.Finished.Add(retryAfter(last.Job.Attempt))
	}
	return 0, time.Time{}
}

// The values of Job.By for a backup that an operation or damage has made necessary.
const (
	ByUpgrade = "upgrade" // a major upgrade, the repair of its indexes, or its rollback
	ByRestore = "restore"
	ByDamage  = "damage"
)

// IsReplacement reports whether ram began a backup because the earlier ones no longer lead to the present. Such a backup
// need not belong to a schedule.
func IsReplacement(job *state.Job) bool {
	return job.By == ByUpgrade || job.By == ByRestore || job.By == ByDamage
}

// replacementCause returns the reason why the backups in a repository no longer lead to the present, as a value of Job.By,
// or an empty string. since is the time of that cause, and zero for the upgrade itself.
func replacementCause(rec *state.Record, repository string) (by string, since time.Time) {
	catalog := rec.Catalogs[repository].Backups
	survey := rec.Surveys[repository]
	var newest state.CatalogBackup
	for _, b := range catalog {
		if !b.Unauthenticated {
			newest = b
		}
	}
	continued := func(b state.CatalogBackup) bool { return b.Useful() && !b.Standalone }
	switch restores := rec.PastRestores; {
	case newest.OtherSystem:
		// It has another system identifier than the cluster.
		return ByUpgrade, time.Time{}
	case survey.NeedsBackup && rec.IsCurrentSurvey(repository, survey):
		return ByDamage, survey.NeededSince
	case len(restores) > 0 && len(catalog) > 0 && !slices.ContainsFunc(catalog, continued):
		return ByRestore, restores[len(restores)-1].Restored
	case newest.ID != "" && newest.Started.Before(rec.IndexesRepaired):
		// The first backup after an upgrade cannot wait for the repairs, so it has the wrong indexes.
		return ByUpgrade, rec.IndexesRepaired
	}
	return "", time.Time{}
}

// dueReplacement returns a backup job if a major upgrade, its rollback, a restore or damage has left a repository without
// a backup that leads to the present. A failed job is retried indefinitely, but a canceled one is not. The backup has the
// attributes of the repository's first backup block, if any.
func dueReplacement(rec *state.Record, obs state.Observed, repository string) *state.BeginJob {
	by, since := replacementCause(rec, repository)
	if by == "" {
		return nil
	}
	// A restore would have to wait for the backup, and may abandon the history that has the damage.
	if by == ByDamage && rec.ActiveOperation(state.RestoreOperation) != nil {
		return nil
	}
	attempt := 1
	last, ok := lastBackupJob(rec, repository)
	attemptedSince := ok && last.Job.SystemID == rec.SystemID && !last.Started.Before(since)
	if attemptedSince {
		// The repository may damage the new backup too. Further ones would then only fill it.
		wasFutile := by == ByDamage && last.Outcome == state.OutcomeDone && last.Job.Attempt < maxAttempts
		if wasFutile {
			last.Outcome = state.OutcomeFailed
		}
		if !mayRetry(last, obs.Now) {
			return nil
		}
		attempt = last.Job.Attempt + 1
	}
	block := spec.Backup{Name: by, From: spec.FromStandby}
	if i := slices.IndexFunc(rec.Spec.Backups, func(b spec.Backup) bool { return b.Repository == repository }); i >= 0 {
		block = rec.Spec.Backups[i]
	}
	node, note, err := SourceNode(rec, obs, block.From)
	if err != nil { // the block may name the standby that stays on the old version
		node, note, err = SourceNode(rec, obs, spec.FromStandby)
	}
	if err != nil {
		return nil
	}
	return &state.BeginJob{Job: state.Job{
		Kind: state.JobBackup, Name: block.Name, Repository: repository, MaxRate: block.MaxRate,
		Node: node, Note: note, Attempt: attempt, By: by,
		// The cause of the damage may also have affected blocks that no verification has read since.
		Full: by == ByDamage,
	}}
}

// AwaitsFirstBackup reports whether no backup job for a repository has ended since the cluster got its present system
// identifier. After a major upgrade or its rollback, that job is then due or in progress; see dueReplacement.
func AwaitsFirstBackup(rec *state.Record, repository string) bool {
	last, ok := lastBackupJob(rec, repository)
	return !ok || last.Job.SystemID != rec.SystemID
}

// lastBackupJob returns the latest backup job for a repository that has ended.
func lastBackupJob(rec *state.Record, repository string) (state.Operation, bool) {
	return rec.LastJobOf(func(o state.Operation) bool {
		return o.Job.Kind == state.JobBackup && o.Job.Repository == repository
	})
}

// dueVerify returns the scheduled restore test of a backup block's newest backup, or nil if none is due or no node can
// run it. A retry prefers a node on which the earlier attempts did not run.
func dueVerify(rec *state.Record, obs state.Observed, b spec.Backup) *state.BeginJob {
	_, name := state.ScheduleNames(b)
	if name == "" {
		// The block has no verify schedule.
		return nil
	}
	attempt, since := due(rec, b, state.JobVerify, b.Verify.Schedule, name, obs.Now)
	if attempt == 0 {
		return nil
	}
	if awaitsBackup(rec, b.Repository, since) {
		return nil
	}
	if state.IsRebuildingIndexes(rec, obs) && obs.Now.Sub(since) < maxDelay {
		// The verification would report the indexes that ram is already repairing. A new backup follows the repairs. The
		// wait is limited, because a repair that cannot connect reports nothing.
		return nil
	}
	newest, ok := newestOf(rec.Catalogs[b.Repository].Backups, b.Name)
	if !ok {
		return nil // there is nothing to verify until there is a backup
	}
	node, err := verifyNodeExcept(rec, obs, newest, verifyingNodes(rec, b, attempt-1))
	if err != nil {
		return nil
	}
	return &state.BeginJob{
		Job: state.Job{
			Kind: state.JobVerify, Schedule: b.Name, Backup: newest.ID,
			Repository: b.Repository, Node: node, Attempt: attempt, By: "schedule",
		},
		ScheduleName: name, Until: obs.Now,
	}
}

// awaitsBackup reports whether a verification that is due since the given time waits for a backup in progress, which will
// be the newest. It waits for only one, because the next may begin at once.
func awaitsBackup(rec *state.Record, repository string, since time.Time) bool {
	last, ok := lastBackupJob(rec, repository)
	// A backup from before the repair of indexes does not count, because its verification would report them.
	if ok && last.Finished.After(since) && !last.Started.Before(rec.IndexesRepaired) {
		return false
	}
	return slices.ContainsFunc(rec.ActiveJobs(), func(o state.Operation) bool {
		return o.Job.Kind == state.JobBackup && o.Job.Repository == repository
	})
}

// verifyingNodes returns the nodes of the last n scheduled verifications of a backup block.
func verifyingNodes(rec *state.Record, b spec.Backup, n int) map[string]bool {
	nodes, matches := map[string]bool{}, state.Scheduled(state.JobVerify, b.Name)
	for _, op := range slices.Backward(rec.Operations) {
		if n > 0 && matches(op) {
			nodes[op.Job.Node] = true
			n--
		}
	}
	return nodes
}

// newestOf returns the newest authenticated backup with the given name in the cluster's present history.
func newestOf(backups []state.CatalogBackup, name string) (state.CatalogBackup, bool) {
	for _, b := range slices.Backward(backups) {
		ofThisHistory := !b.OnAbandonedTimeline && !b.OtherSystem
		if b.Name == name && !b.Unauthenticated && ofThisHistory {
			return b, true
		}
	}
	return state.CatalogBackup{}, false
}

// SourceNode chooses the node from which a backup is taken. from is spec.FromStandby for the standby with the least
// lag, spec.FromPrimary, or a node name. If spec.FromStandby finds no standby, it falls back to the primary and
// explains that in note. It returns an error if the chosen node holds no data, is not running, awaits a restart, or is
// a standby that is delayed or does not stream.
func SourceNode(rec *state.Record, obs state.Observed, from string) (node, note string, err error) {
	node, note, err = runningSource(rec, obs, from)
	if err != nil {
		return node, note, err
	}
	if obs.Nodes[node].Report.AwaitsRestart(rec.Assignments[node]) {
		return "", "", fmt.Errorf("no backup can be taken from node %s until it has been restarted", node)
	}
	return node, note, nil
}

// runningSource is SourceNode without the final check for a pending restart.
func runningSource(rec *state.Record, obs state.Observed, from string) (node, note string, err error) {
	primary := obs.Nodes[rec.Primary]
	primaryRuns := primary.Running() && !primary.Report.Server.Recovery
	switch from {
	case spec.FromStandby:
		if name := freshestStandby(rec, obs); name != "" {
			return name, "", nil
		}
		if !primaryRuns {
			return "", "", errors.New("no backup can be taken: no standby is available, and the primary is not running")
		}
		return rec.Primary, "no standby is available, so the backup is taken from the primary", nil
	case spec.FromPrimary:
		if !primaryRuns {
			return "", "", errors.New("no backup can be taken from the primary, because it is not running")
		}
		return rec.Primary, "", nil
	}
	if n, known := rec.Spec.Node(from); !known || !n.HasData() {
		return "", "", fmt.Errorf("there is no node %q that holds data", from)
	}
	if rec.Assignments[from].Delay != 0 {
		return "", "", fmt.Errorf("no backup can be taken from node %s, which is a delayed standby", from)
	}
	if stopped := rec.AwaitedReplication(from); stopped != "" {
		return "", "", fmt.Errorf("no backup can be taken from node %s without %s", from, stopped)
	}
	view := obs.Nodes[from]
	hasCurrentData := from == rec.Primary || view.StreamingFrom(rec.Assignments[from].Upstream())
	if !view.Running() || !hasCurrentData {
		return "", "", fmt.Errorf("no backup can be taken from node %s: it is not running, or not streaming from the primary", from)
	}
	if view.Report.Data.Standing != pg.WALProven {
		return "", "", fmt.Errorf("no backup can be taken from node %s: %s", from, state.UnprovenWAL)
	}
	return from, "", nil
}

// freshestStandby returns the streaming, undelayed standby of the active site that has the least replay lag, or an empty
// string.
func freshestStandby(rec *state.Record, obs state.Observed) string {
	var best string
	var bestLag pg.Bytes
	primary := obs.Nodes[rec.Primary].Report.Server
	for _, n := range rec.Spec.SiteNodes(rec.ActiveSite) {
		view := obs.Nodes[n.Name]
		assigned := rec.Assignments[n.Name]
		isCurrentStandby := n.HasData() && n.Delay == 0 && n.Name != rec.Primary
		// A restart would abort the backup.
		if !isCurrentStandby || !view.StreamingFrom(assigned.Upstream()) || view.Report.AwaitsRestart(assigned) {
			continue
		}
		if view.Report.Data.Standing != pg.WALProven {
			continue // S11
		}
		if lag := state.ReplayLag(n.Name, view.Report.Server, primary); best == "" || lag < bestLag {
			best = n.Name
			bestLag = lag
		}
	}
	return best
}

// VerifyNode chooses the node for a restore test, preferring a free scratch directory and then a standby. It returns an
// error if no reachable node has enough free space.
func VerifyNode(rec *state.Record, obs state.Observed, b state.CatalogBackup) (string, error) {
	return verifyNodeExcept(rec, obs, b, nil)
}

// verifyNodeExcept is like VerifyNode, but avoids the nodes in tried.
func verifyNodeExcept(rec *state.Record, obs state.Observed, b state.CatalogBackup, tried map[string]bool) (string, error) {
	type candidate struct {
		name string
		rank int // the lowest wins; each drawback outweighs all lesser ones together
		free pg.Bytes
	}
	var list []candidate
	for _, n := range rec.Spec.SiteNodes(rec.ActiveSite) {
		v := obs.Nodes[n.Name]
		onDataDisk := b.Size
		if rec.Spec.WALDirOf(n) != "" {
			onDataDisk -= pg.Bytes(b.StopLSN - b.StartLSN) // the node checks the disk of the WAL itself
		}
		if !n.HasData() || !v.Reachable || v.Report.FreeSpace < neededSpace(onDataDisk) {
			continue
		}
		c := candidate{n.Name, 0, v.Report.FreeSpace}
		if n.Name == rec.Primary {
			c.rank++
		}
		if tried[n.Name] {
			c.rank += 2
		}
		if !rec.ScratchIsFree(n.Name) {
			c.rank += 4
		}
		list = append(list, c)
	}
	if len(list) == 0 {
		return "", fmt.Errorf("no reachable node has the %s of free disk space that restoring %s needs", neededSpace(b.Size).Human(), b.ID)
	}
	return slices.MinFunc(list, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(b.free, a.free))
	}).name, nil
}

// neededSpace returns the disk space that a restored backup takes, with some room for WAL.
func neededSpace(size pg.Bytes) pg.Bytes { return size + size/10 + 256*pg.MB }
