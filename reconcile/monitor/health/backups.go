package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

// BackupUnusable is a repository whose newest backup cannot be restored. Its subject is the repository.
const BackupUnusable state.ConditionCode = "backup_unusable"

// These errors can last for weeks, and explain no other condition.
const (
	backupInvalid state.ConditionCode = "backup_invalid"
	backupFailed  state.ConditionCode = "backup_failed"
)

var backupRules = []rule{
	{
		code:      BackupUnusable,
		meaning:   "A node cannot restore the newest backup of a repository.",
		remedy:    "[Install the correct key](messages.md#no-matching-key), or take a new backup.",
		onCluster: checkNewestBackups, reason: state.CodeBackupUnusable, kind: state.EventArchive, delay: shortDelay,
	},
	{
		code: "repository_incomplete",
		meaning: "The cluster [could not be rebuilt](backups.md#incomplete-repositories) from its repository. Before " +
			"the first backup, it is a notice.",
		remedy: "Run `ramctrl backup create`. If there was a backup before, find out what deletes files in the " +
			"repository.",
		onCluster: checkRebuild, reason: state.CodeBackupUnusable, kind: state.EventArchive, uncertain: isNotRunning,
	},
	{
		code:    backupFailed,
		meaning: "A scheduled backup has failed, or any verification. The latter is an error.",
		remedy: "Remove the cause, and run `ramctrl backup create` or `ramctrl backup verify`. The condition ends " +
			"when that job next succeeds.",
		onCluster: checkFailedJobs, reason: state.CodeBackupUnusable, kind: state.EventJob, logged: true,
	},
	{
		code:      "backup_unprotected",
		meaning:   "The latest backup of a schedule could not extend object locks or re-encrypt files.",
		remedy:    "Check the permissions of the repository. The next backup retries.",
		onCluster: checkBackupUpkeep, kind: state.EventJob,
	},
	{
		code:      "backup_delayed",
		meaning:   "A scheduled backup has been unable to begin for five minutes.",
		remedy:    "See [A backup job makes no progress](messages.md#a-backup-job-makes-no-progress).",
		onCluster: checkDelays, kind: state.EventJob,
	},
	{
		code: backupInvalid,
		meaning: "A retained backup or WAL file is [missing or damaged](backups.md#incomplete-repositories), so some " +
			"moments may not be restorable. A new backup does not end the condition.",
		remedy: "See `ramctrl backup list`. Put the object back and run `ramctrl backup verify --all`, or delete the " +
			"backups that need it, or let them expire.",
		onCluster: checkDamage, reason: state.CodeBackupUnusable, kind: state.EventJob,
	},
	{
		code:    "database_damaged",
		meaning: "The latest verification has found damage in the database itself.",
		remedy: "The running database probably has the same damage. Check it with `pg_amcheck`, and rebuild the " +
			"affected indexes.",
		onCluster: eachCatalog(checkDatabaseDamage), kind: state.EventJob,
	},
	{
		code:      "backup_unauthenticated",
		meaning:   "A repository has backups that the current keys do not authenticate.",
		remedy:    "[Install the correct key](messages.md#no-matching-key), or take a new backup.",
		onCluster: eachCatalog(checkAuthentication), kind: state.EventJob,
	},
	{
		code:      "retention_postponed",
		meaning:   "Notice: an operation keeps expired backups from being deleted.",
		remedy:    "Complete or cancel the operation; `ramctrl operation list` shows it.",
		onCluster: checkRetention,
	},
	{
		code:    "job_stalled",
		meaning: "A restore or a backup job makes no progress.",
		remedy:  "See [A backup job makes no progress](messages.md#a-backup-job-makes-no-progress).",
		onNode:  checkStalls, kind: state.EventJob, delay: retryDelay,
	},
}

// checkNewestBackups groups the nodes that have the same reason.
func checkNewestBackups(c *cluster) (found List) {
	for _, r := range c.rec.Spec.Repositories {
		var problems []state.UnusableBackup
		nodes := map[string][]string{} // by reason
		for _, n := range c.reachable {
			problem := n.view.Report.UnusableBackups[r.Name]
			if problem.Reason != "" && nodes[problem.Reason] == nil {
				problems = append(problems, problem)
			}
			nodes[problem.Reason] = append(nodes[problem.Reason], n.name)
		}
		for _, problem := range problems {
			message := fmt.Sprintf("the newest backup in repository %s cannot be restored on %s: %s", r.Name,
				strings.Join(nodes[problem.Reason], ", "), problem.Reason)
			severity := state.Warning // a backup that is older than the key is not authenticated
			remedy := "take a new backup with ramctrl backup create"
			if !problem.Unauthenticated {
				severity = state.Failure
				remedy = "if the key was changed, add the old key after the new one in the key file, or " + remedy
			}
			found = append(found, condition(severity, message, remedy).about(r.Name)...)
		}
	}
	return found
}

// checkRebuild reports the primary's finding that a new cluster could not be restored from the repository. Before the
// first backup, that is expected.
func checkRebuild(c *cluster) List {
	problem := RebuildProblem(c.rec, c.obs.Nodes[c.rec.Primary].Report)
	switch {
	case problem == nil:
		return nil
	case problem.NoBackup:
		return notice(problem.Reason, "")
	}
	return failure(problem.Reason, "")
}

// RebuildProblem returns the problem that a primary reports, as a complete sentence, or nil.
func RebuildProblem(rec *state.Record, r state.Report) *state.RebuildProblem {
	if r.Rebuild == nil || rec.Spec == nil || rec.Spec.Archive == nil {
		return nil
	}
	problem := *r.Rebuild
	problem.Reason = fmt.Sprintf("the cluster could not be rebuilt from repository %s: %s",
		cmp.Or(problem.Copy, rec.Spec.Archive.Repository), problem.Reason)
	return &problem
}

// lastScheduled returns the latest backup of a schedule that was not canceled, or the zero Operation.
func lastScheduled(rec *state.Record, block string) state.Operation {
	last, _ := rec.LastJobOf(func(o state.Operation) bool {
		return state.Scheduled(state.JobBackup, block)(o) && o.Outcome != state.OutcomeCanceled
	})
	return last
}

// checkFailedJobs reports each schedule whose latest backup has failed. If there is none, it also
// reports a failure of the backup that follows an upgrade, a restore or damage. A failed verification is an error,
// whatever its cause, until another one has shown that the repository can be restored.
func checkFailedJobs(c *cluster) (found List) {
	check := func(subject string, o state.Operation) {
		if o.Outcome == state.OutcomeFailed {
			message := fmt.Sprintf("the latest scheduled job failed (%s): %s", o.Job.Title(), o.Message)
			found = append(found, warning(message, fmt.Sprintf("see ramctrl operation show %d", o.ID)).about(subject)...)
		}
	}
	for _, b := range c.rec.Spec.Backups {
		check("backup "+b.Name, lastScheduled(c.rec, b.Name))
	}
	last, ok := c.rec.LastJobOf(func(o state.Operation) bool { return o.Job.Kind == state.JobBackup })
	if ok && backups.IsReplacement(last.Job) && len(found) == 0 {
		check("", last)
	}
	for _, r := range c.rec.Spec.Repositories {
		if o, failed := backups.FailedVerification(c.rec, r.Name); failed {
			message := fmt.Sprintf("the verification of backup %s has failed: %s", o.Job.Backup, o.Message)
			remedy := "remove the cause, and run ramctrl backup verify --repository " + r.Name
			found = append(found, failure(message, remedy).about("repository "+r.Name)...)
		}
	}
	return found
}

func checkBackupUpkeep(c *cluster) (found List) {
	for _, b := range c.rec.Spec.Backups {
		if last := lastScheduled(c.rec, b.Name); last.Warning != "" {
			found = append(found, warning("backup "+b.Name+": "+last.Warning, "").about(b.Name)...)
		}
	}
	return found
}

func checkDelays(c *cluster) (found List) {
	for _, d := range backups.Delays(c.rec, c.obs) {
		found = append(found, warning(d.Message, d.Reason)...)
	}
	return found
}

// eachCatalog returns a check that applies another to the backups of each repository.
func eachCatalog(check func(repository string, list []state.CatalogBackup) List) func(*cluster) List {
	return func(c *cluster) (found List) {
		for _, r := range c.rec.Spec.Repositories {
			found = append(found, check(r.Name, c.rec.Catalogs[r.Name].Backups).about(r.Name)...)
		}
		return found
	}
}

// checkDamage reports each damaged repository once, with its gravest damage.
func checkDamage(c *cluster) (found List) {
	for _, r := range c.rec.Spec.Repositories {
		damage := backups.DamageOf(c.rec, r.Name)
		if len(damage) == 0 {
			continue
		}
		severity, gravest := state.Warning, damage[0]
		if i := slices.IndexFunc(damage, func(d state.Damage) bool { return !d.Minor }); i >= 0 {
			severity, gravest = state.Failure, damage[i]
		}
		message := fmt.Sprintf("repository %s is damaged: %s", r.Name, gravest.Reason)
		if len(damage) > 1 {
			message += fmt.Sprintf(" (and %d more)", len(damage)-1)
		}
		found = append(found, condition(severity, message, "see ramctrl backup list; repair it and run ramctrl backup "+
			"verify --all, or delete the backups that need it").about(r.Name)...)
	}
	return found
}

// checkDatabaseDamage considers only the newest backup whose database was checked.
func checkDatabaseDamage(_ string, list []state.CatalogBackup) List {
	for _, b := range slices.Backward(list) {
		switch {
		case b.Unauthenticated, !b.Useful():
			// The cluster cannot be restored from this backup, so it shows nothing about the present database.
		case b.DatabaseDamage != "":
			return warning("backup "+b.ID+" can be restored, but "+b.DatabaseDamage, state.RepairDatabase)
		case !b.VerifiedAt.IsZero():
			// A later verification without damage supersedes the findings of older backups.
			return nil
		}
	}
	return nil
}

func checkAuthentication(repository string, list []state.CatalogBackup) List {
	count := 0
	for _, b := range list {
		if b.Unauthenticated {
			count++
		}
	}
	if count == 0 {
		return nil
	}
	return warning(fmt.Sprintf("backups in repository %s that are not authenticated and will not be restored: %d. They "+
		"were taken without the key, or with a different key", repository, count), "see ramctrl backup list")
}

// checkRetention reports each backup block whose deletions are due, but wait for a lock. The locks of jobs are ignored,
// because jobs end by themselves.
func checkRetention(c *cluster) (found List) {
	withoutJobs := *c.rec
	withoutJobs.Operations = slices.DeleteFunc(c.rec.ActiveOperations(), func(o state.Operation) bool { return o.Job != nil })
	for _, b := range c.rec.Spec.Backups {
		// Admit returns the lock that would keep a deletion from starting, or nil.
		conflict := withoutJobs.Admit(state.Job{Kind: state.JobPrune, Repository: b.Repository}.Claim())
		if conflict == nil {
			continue
		}
		// Retention would delete these backups, or the archived WAL that follows them (Standalone).
		if due := backups.Prune(b, c.rec.Catalogs[b.Repository].Backups, c.obs.Now); len(due.Delete)+len(due.Standalone) > 0 {
			message := fmt.Sprintf("the retention of backup %s is postponed, so repository %s keeps growing; %s",
				b.Name, b.Repository, conflict)
			found = append(found, notice(message, "").about(b.Name)...)
		}
	}
	return found
}

// checkStalls reports the work of a node that makes no progress: a restore of its own data directory, the copy that it
// stages for a restore operation, and its backup jobs. The first has no operation that could be canceled.
func checkStalls(n node) (found List) {
	for _, w := range n.view.Report.Work(n.rec) {
		if w.Stall == nil {
			continue
		}
		name := "the " + string(w.Step)
		if w.Step == "" { // a job, which the leader may have ended since the report
			op, known := n.rec.Operation(w.Operation)
			if !known || !op.InProgress() {
				continue
			}
			name = op.Title()
		}
		remedy := "check the repository, and the disks and processes of that host"
		if w.Operation != 0 {
			remedy += fmt.Sprintf("; or run ramctrl operation cancel %d", w.Operation)
		}
		message := fmt.Sprintf("%s has made %s, in the phase %q", name, w.Stall, w.Stall.Phase)
		found = append(found, warning(message, remedy).about(name)...)
	}
	return found
}
