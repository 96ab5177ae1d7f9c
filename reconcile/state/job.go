package state

import (
	"fmt"
	"maps"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// JobKind is the kind of a backup job. Jobs are not part of the plan, because they are long-running.
type JobKind string

const (
	JobBackup       JobKind = "backup"  // take a base backup
	JobVerify       JobKind = "verify"  // restore a backup into a scratch directory and check it
	JobPrune        JobKind = "prune"   // delete backups, and the WAL that only they needed
	JobRestorePoint JobKind = "point"   // write a named restore point into the WAL
	JobKeep         JobKind = "keep"    // set or clear the time until which a backup is kept
	JobExtract      JobKind = "extract" // recover one table, schema or database in a scratch directory
)

// JobState is the state of a job.
type JobState string

const (
	JobRunning  JobState = "running"
	JobDone     JobState = "done"
	JobFailed   JobState = "failed"
	JobCanceled JobState = "canceled"
)

// Job is one backup task, carried out by one node. Only one job runs at a time, so two jobs never use a repository
// concurrently.
type Job struct {
	ID   uint64  `json:"id"`
	Kind JobKind `json:"kind"`
	// Schedule is the backup block whose schedule began the job; empty if an operator did.
	Schedule   string `json:"schedule,omitempty"`
	Repository string `json:"repository"`
	// SystemID is the cluster's system identifier when the job began.
	SystemID pg.SystemID `json:"system_id,omitempty"`
	// Backup is the ID of the backup that is taken or verified; the node chooses the ID of a new one. Name is the
	// user-chosen part of that ID, or the name of a restore point.
	Backup string `json:"backup,omitempty"`
	Name   string `json:"name,omitempty"`
	// MaxRate limits the rate at which a backup reads from its server, in bytes per second; zero means no limit.
	MaxRate pg.Bytes `json:"max_rate,omitempty"`
	// Full is set for a backup that stores every block again instead of sharing unchanged ones with earlier backups.
	Full bool `json:"full,omitempty"`
	// Delete lists the backups that the job deletes.
	Delete []string `json:"delete,omitempty"`
	// Standalone lists the backups that are kept, but whose archived WAL the job deletes.
	Standalone []string `json:"standalone,omitempty"`
	// KeepUntil is the time that a keep job sets; zero clears it.
	KeepUntil time.Time `json:"keep_until,omitzero"`
	// Quick is set for a verification that only compares the checksums of the stored objects.
	Quick bool `json:"quick,omitempty"`
	// Extraction is set only for JobExtract.
	Extraction *Extraction `json:"extraction,omitempty"`
	Node       string      `json:"node"`
	// Note describes an unusual circumstance, for example that no standby could take the backup.
	Note string `json:"note,omitempty"`
	// Attempt is the number of this attempt for the same scheduled time, counted from 1.
	Attempt int       `json:"attempt,omitempty"`
	By      string    `json:"by"`
	Started time.Time `json:"started"`
	// Canceled identifies the user who canceled the job.
	Canceled string `json:"canceled,omitempty"`

	State    JobState  `json:"state"`
	Finished time.Time `json:"finished,omitzero"`
	Error    string    `json:"error,omitempty"`
	Result   JobResult `json:"result,omitzero"`
}

// JobResult is the result of a job. The zero JobResult is none.
type JobResult struct {
	// Backup is the backup that was taken or verified.
	Backup   string      `json:"backup,omitempty"`
	LSN      pg.LSN      `json:"lsn,omitempty"`
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// Size is the size of the database, and Stored the size of the backup in the repository.
	Size   pg.Bytes `json:"size,omitempty"`
	Stored pg.Bytes `json:"stored,omitempty"`
	// Added is the part of Stored that the backup does not share with earlier ones.
	Added pg.Bytes `json:"added,omitempty"`
	// Method is as in CatalogBackup.
	Method string `json:"method,omitempty"`
	// SHA256 is the checksum of the dump that an extraction has written, in hexadecimal. Size is then that of the dump.
	SHA256 string `json:"sha256,omitempty"`
	// Deleted lists the deleted backups, and Segments counts the WAL files that were deleted with
	// them.
	Deleted  []string `json:"deleted,omitempty"`
	Segments int      `json:"segments,omitempty"`
	// Text describes the result.
	Text string `json:"text,omitempty"`
	// Warning is a problem that a successful job has found, such as a restore point that no restore can reach.
	Warning string `json:"warning,omitempty"`
	// Catalog lists the contents of the repository after the job; nil if they were not read.
	Catalog *Catalog `json:"catalog,omitempty"`
}

// JobReport is a node's report on its job.
type JobReport struct {
	ID uint64 `json:"id"`
	// Phase names the current activity in one word.
	Phase string   `json:"phase,omitempty"`
	Done  pg.Bytes `json:"done,omitempty"`
	Total pg.Bytes `json:"total,omitempty"`
	// Stall is set while a verification or extraction makes no progress.
	Stall *Stall `json:"stall,omitempty"`
	// For is how long the node has worked on the job.
	For    time.Duration `json:"for_ns,omitempty"`
	State  JobState      `json:"state"`
	Error  string        `json:"error,omitempty"`
	Result JobResult     `json:"result,omitzero"`
}

// Catalog lists the contents of a repository when it was last read.
type Catalog struct {
	At      time.Time       `json:"at"`
	Backups []CatalogBackup `json:"backups"`
}

// UnusableBackup is the reason why a node cannot restore a backup.
type UnusableBackup struct {
	Reason string `json:"reason"`
	// Unauthenticated is set if the node has the key, but the backup is not authenticated with it. This happens after
	// an upgrade from a version that did not authenticate backups, and when a repository gets its first key.
	Unauthenticated bool `json:"unauthenticated,omitempty"`
}

// RebuildProblem is the reason why the present state of the cluster could not be rebuilt from the repository of its
// archive.
type RebuildProblem struct {
	Reason string `json:"reason"`
	// NoBackup is set if the cluster awaits its first backup.
	NoBackup bool `json:"no_backup,omitempty"`
}

// Newest returns the newest backup in the catalog from which the cluster can be restored; ok is false if there is none.
func (c Catalog) Newest() (newest CatalogBackup, ok bool) {
	for _, b := range c.Backups {
		if b.Useful() && (!ok || b.Finished.After(newest.Finished)) {
			newest, ok = b, true
		}
	}
	return newest, ok
}

// pruneCatalogs drops the catalogs of repositories that the next spec removes or moves to another URL.
func (r *Record) pruneCatalogs(next *spec.Cluster) {
	known := maps.Clone(r.Catalogs)
	maps.DeleteFunc(known, func(name string, _ Catalog) bool {
		return RepositoryURL(next, name) == "" || RepositoryURL(next, name) != RepositoryURL(r.Spec, name)
	})
	r.Catalogs = known
}

// RepositoryURL returns the URL of the named repository, or an empty string if c is nil or has none of that name.
func RepositoryURL(c *spec.Cluster, name string) string {
	if c == nil {
		return ""
	}
	for _, r := range c.Repositories {
		if r.Name == name {
			return r.URL
		}
	}
	return ""
}

// CatalogBackup holds the attributes of a backup on which decisions depend.
type CatalogBackup struct {
	ID       string      `json:"id"`
	Name     string      `json:"name"`
	Node     string      `json:"node,omitempty"`
	Started  time.Time   `json:"started"`
	Finished time.Time   `json:"finished"`
	Timeline pg.Timeline `json:"timeline"`
	StartLSN pg.LSN      `json:"start_lsn"`
	StopLSN  pg.LSN      `json:"stop_lsn"`
	Size     pg.Bytes    `json:"size"`
	Stored   pg.Bytes    `json:"stored"`
	// Added is the size by which the backup enlarged the repository. Stored also includes the objects that it shares.
	Added pg.Bytes `json:"added,omitempty"`
	// Method is how the backup found the blocks to store: "full", "pages" or "summaries".
	Method string `json:"method,omitempty"`
	// SystemID is the system identifier of the backup, and Major its major version of PostgreSQL.
	SystemID pg.SystemID `json:"system_id,omitempty"`
	Major    int         `json:"major,omitempty"`
	// OtherSystem is set if the cluster has another system identifier: the backup was taken before a major upgrade, or
	// after an upgrade that was later rolled back. Such a backup can only be restored into a new cluster.
	OtherSystem bool `json:"other_system,omitempty"`
	// RollbackPossible is set if the backup is from before a major upgrade that has not been finalized.
	RollbackPossible bool `json:"rollback_possible,omitempty"`
	// KeepUntil is the time before which the backup is not deleted; zero unless an operator has set one.
	KeepUntil time.Time `json:"keep_until,omitzero"`
	// UndoUntil is the time until which the backup and its WAL are kept, so that a restore can be reversed; zero for a
	// backup that is not a PastRestore.UndoBackup.
	UndoUntil time.Time `json:"undo_until,omitzero"`
	// Standalone is set if retention no longer keeps the archived WAL after the backup, which can therefore be restored
	// only to its end.
	Standalone bool `json:"standalone,omitempty"`
	// VerifiedAt is when the backup was last restored successfully as a test; zero for never.
	VerifiedAt time.Time `json:"verified_at,omitzero"`
	// Invalid is why the backup cannot be restored; empty if no reason is known.
	Invalid string `json:"invalid,omitempty"`
	// UnsupportedFormat is set if this version of ram cannot read the backup's format. Such a backup never expires.
	UnsupportedFormat bool `json:"unsupported_format,omitempty"`
	// DatabaseDamage is the damage that a restore test found in the database, such as an index that does not match its
	// table. The backup itself is intact, and can be restored.
	DatabaseDamage string `json:"database_damage,omitempty"`
	// OnAbandonedTimeline is set if the cluster was restored to a point before this backup, which therefore belongs to
	// the abandoned history.
	OnAbandonedTimeline bool `json:"on_abandoned_timeline,omitempty"`
	// Unauthenticated is set if the repository has a key, but the backup is not authenticated with it. It is restored
	// only if the spec allows that and an operator names the backup.
	Unauthenticated bool `json:"unauthenticated,omitempty"`
}

// RepairDatabase is the advice for a CatalogBackup.DatabaseDamage.
const RepairDatabase = "repair the running database, an index with REINDEX, and then take and verify a new backup"

// Useful reports whether the cluster can be restored from a backup: it is not known to be invalid, it is authenticated,
// it has the cluster's system identifier, and it is not on a timeline that a restore has abandoned.
func (b CatalogBackup) Useful() bool {
	return b.Invalid == "" && !b.OnAbandonedTimeline && !b.Unauthenticated && !b.OtherSystem
}

// RelativeTo returns b with OtherSystem, RollbackPossible and UndoUntil set for a cluster state.
func (b CatalogBackup) RelativeTo(r *Record) CatalogBackup {
	b.OtherSystem = b.SystemID != 0 && r.SystemID != 0 && b.SystemID != r.SystemID
	b.RollbackPossible = b.OtherSystem && r.Upgrade != nil && b.SystemID == r.Upgrade.From.ID
	if past, ok := findLast(r.PastRestores, func(p PastRestore) bool { return p.UndoBackup == b.ID }); ok {
		b.UndoUntil = past.Restored.AddDate(0, 0, UndoDays)
	}
	return b
}

// setCatalog stores the catalog of a repository, with the backups of other systems marked.
func (r *Record) setCatalog(repository string, c Catalog) {
	c.Backups = mapped(c.Backups, func(b CatalogBackup) CatalogBackup { return b.RelativeTo(r) })
	r.Catalogs = withEntry(r.Catalogs, repository, c)
}

// DescribeMethod returns CatalogBackup.Method in words.
func DescribeMethod(method string) string {
	switch method {
	case "pages":
		return "incremental, by comparing pages"
	case "summaries":
		return "incremental, by WAL summaries"
	}
	return "full"
}

// BeginJob assigns a job to a node.
type BeginJob struct {
	Job Job `json:"job"`
	// ScheduleName is the schedule that started the job, or empty. The job covers its scheduled times up to Until.
	ScheduleName string    `json:"schedule_name,omitempty"`
	Until        time.Time `json:"until,omitzero"`
}

// EndJob records the result of a job.
type EndJob struct {
	ID     uint64    `json:"id"`
	State  JobState  `json:"state"`
	Error  string    `json:"error,omitempty"`
	Result JobResult `json:"result,omitzero"`
}

// CancelJob cancels the job in progress.
type CancelJob struct {
	ID uint64 `json:"id"`
}

// RestorePoint is a named point in the WAL, as written by pg_create_restore_point.
type RestorePoint struct {
	Name string `json:"name"`
	LSN  pg.LSN `json:"lsn"`
	// At is when the restore point was recorded, a moment after it was written.
	At time.Time `json:"at"`
	// SystemID identifies the system whose WAL has the restore point.
	SystemID pg.SystemID `json:"system_id,omitempty"`
}

// FindRestorePoint returns the latest restore point with a name in the WAL of the cluster's current system.
func (r *Record) FindRestorePoint(name string) (RestorePoint, bool) {
	return findLast(r.RestorePoints, func(p RestorePoint) bool { return p.Name == name && p.SystemID == r.SystemID })
}

// Limits on the finished jobs and restore points kept in the cluster state.
const (
	maxJobs          = 100
	maxRestorePoints = 200
)

func (r *Record) beginJob(at time.Time, cmd BeginJob) error {
	if r.Job != nil {
		return fmt.Errorf("%w: job %d (%s) is in progress", ErrStale, r.Job.ID, r.Job.Title())
	}
	claim := ToStartJob
	if cmd.Job.Schedule != "" {
		claim = ToScheduleJob
	}
	if err := r.Admit(claim); err != nil {
		return err
	}
	if _, known := r.Members[cmd.Job.Node]; !known {
		return fmt.Errorf("%w: node %s is not a member", ErrStale, cmd.Job.Node)
	}
	job := cmd.Job
	r.LastJob++
	job.ID, job.Started, job.State, job.SystemID = r.LastJob, at, JobRunning, r.SystemID
	r.Job = &job
	if cmd.ScheduleName != "" {
		r.LastScheduled = withEntry(r.LastScheduled, cmd.ScheduleName, cmd.Until)
	}
	r.addEvent(at, Event{
		Kind: EventJob, Severity: Info, Node: job.Node, Message: fmt.Sprintf("job %d: %s on node %s", job.ID, job.Title(), job.Node),
		Reason: job.eventReason(),
	})
	return nil
}

// Title describes the job in a few words.
func (j Job) Title() string {
	switch j.Kind {
	case JobBackup:
		return "back up " + j.Name
	case JobVerify:
		return "verify " + j.Backup
	case JobKeep:
		if j.KeepUntil.IsZero() {
			return "stop keeping " + j.Backup
		}
		return fmt.Sprintf("keep %s until %s", j.Backup, j.KeepUntil.UTC().Format(time.RFC3339))
	case JobPrune:
		if len(j.Delete) == 0 {
			return "delete expired WAL"
		}
		return fmt.Sprintf("delete %s", Count(len(j.Delete), "backup"))
	case JobRestorePoint:
		return "restore point " + j.Name
	case JobExtract:
		return "extract " + j.Extraction.Object.String()
	}
	return string(j.Kind)
}

// UsesScratch reports whether the job restores a backup into its node's scratch directory.
func (j Job) UsesScratch() bool { return j.Kind == JobExtract || j.Kind == JobVerify && !j.Quick }

func (j Job) eventReason() string {
	reason := "requested by " + j.By
	if j.Schedule != "" {
		reason = "scheduled by backup " + j.Schedule
	}
	if j.Attempt > 1 {
		reason += fmt.Sprintf(", attempt %d", j.Attempt)
	}
	if j.Note != "" {
		reason += "; " + j.Note
	}
	return reason
}

func (r *Record) endJob(at time.Time, cmd EndJob) error {
	if r.Job == nil || r.Job.ID != cmd.ID {
		return fmt.Errorf("%w: job %d is not in progress", ErrStale, cmd.ID)
	}
	job := *r.Job
	job.State, job.Error, job.Result, job.Finished = cmd.State, cmd.Error, cmd.Result, at
	if c := cmd.Result.Catalog; c != nil {
		r.setCatalog(job.Repository, *c)
	}
	if job.Kind == JobRestorePoint && cmd.State == JobDone {
		point := RestorePoint{Name: job.Name, LSN: cmd.Result.LSN, At: at, SystemID: job.SystemID}
		r.RestorePoints = appendBounded(r.RestorePoints, maxRestorePoints, point)
	}
	job.Result.Catalog = nil
	r.Job = nil
	r.Jobs = appendBounded(r.Jobs, maxJobs, job)
	r.addEvent(at, job.EndEvent())
	return nil
}

// EndEvent returns the event that reports the job's outcome.
func (j Job) EndEvent() Event {
	e := Event{
		Kind: EventJob, Node: j.Node, Subject: fmt.Sprint(j.ID),
		Reason: fmt.Sprintf("took %s", j.Finished.Sub(j.Started).Round(10*time.Millisecond)),
	}
	switch j.State {
	case JobDone:
		e.Severity, e.Message = Info, fmt.Sprintf("job %d done: %s", j.ID, j.Title())
		if j.Result.Text != "" {
			e.Message += ": " + j.Result.Text
		}
		if j.Result.Warning != "" {
			e.Severity, e.Reason = Warning, j.Result.Warning
		}
	case JobCanceled:
		e.Severity, e.Message, e.Reason = Warning, fmt.Sprintf("job %d canceled: %s", j.ID, j.Title()), "by "+j.Canceled
	default:
		e.Severity, e.Message, e.Reason = Failure, fmt.Sprintf("job %d failed: %s", j.ID, j.Title()), j.Error
	}
	return e
}

func (r *Record) cancelJob(by string, cmd CancelJob) error {
	if r.Job == nil || cmd.ID != 0 && r.Job.ID != cmd.ID {
		return fmt.Errorf("%w: job %d is not in progress", ErrStale, cmd.ID)
	}
	job := *r.Job
	job.Canceled = by
	r.Job = &job
	return nil
}

// LastJobOf returns the latest finished job that matches.
func (r *Record) LastJobOf(match func(Job) bool) (Job, bool) { return findLast(r.Jobs, match) }
