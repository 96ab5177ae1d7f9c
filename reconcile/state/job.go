package state

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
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

// JobPhases has the phase in which each kind of job runs in the current format. It must not be modified.
// A verification also protects the one backup that it reads; see Job.contendsWith.
var JobPhases = map[JobKind]Phase{
	JobBackup:       jobPhase("taking a backup", Locks{Exclusive: LockCatalog | LockSender, Shared: LockBackups}),
	JobVerify:       jobPhase("verifying a backup", Locks{Exclusive: LockScratch}),
	JobPrune:        jobPhase("deleting backups and WAL", Locks{Exclusive: LockCatalog | LockBackups}),
	JobRestorePoint: jobPhase("creating a restore point", Locks{}),
	JobKeep:         jobPhase("changing the retention of a backup", Locks{Exclusive: LockCatalog}),
	JobExtract:      jobPhase("extracting from a backup", Locks{Exclusive: LockScratch, Shared: LockBackups}),
}

func jobPhase(summary string, locks Locks) Phase {
	return Phase{Name: "run", Summary: summary, Locks: locks.With(Locks{Shared: LockData}), Cancel: true}
}

// concurrentVerifyFormat is the first format in which a verification runs beside the other jobs of its repository.
const concurrentVerifyFormat = 9

// phaseOf returns the phase in which a new job runs in the cluster's format.
func (r *Record) phaseOf(j Job) Phase {
	phase := JobPhases[j.Kind]
	if j.Kind == JobVerify && r.Format < concurrentVerifyFormat {
		// An older ramd counts a deleted object as damage, and does not merge the catalogs of concurrent jobs.
		phase.Locks = phase.Locks.With(Locks{Exclusive: LockCatalog, Shared: LockBackups})
	}
	return phase
}

// Job is a backup task that one node carries out in the background. It belongs to an Operation, which has its state.
type Job struct {
	// ID, Kind, By and Started are those of the operation.
	ID   uint64  `json:"id"`
	Kind JobKind `json:"kind"`
	// Schedule is the backup block whose schedule began the job; empty if an operator did.
	Schedule   string `json:"schedule,omitempty"`
	Repository string `json:"repository"`
	// SystemID is the cluster's system identifier when the job began.
	SystemID pg.SystemID `json:"system_id,omitempty"`
	// CatalogAt is the Catalog.At of the repository when the job began.
	CatalogAt time.Time `json:"catalog_at,omitzero" since:"9"`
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
	// All is set for a verification that also reads every retained object of the repository.
	All bool `json:"all,omitempty" since:"8"`
	// Extraction is set only for JobExtract.
	Extraction *Extraction `json:"extraction,omitempty"`
	Node       string      `json:"node"`
	// Note describes an unusual circumstance, for example that no standby could take the backup.
	Note string `json:"note,omitempty"`
	// Attempt is the number of this attempt for the same scheduled time, counted from 1.
	Attempt int       `json:"attempt,omitempty"`
	By      string    `json:"by"`
	Started time.Time `json:"started"`
	// Result is set when the operation ends.
	Result JobResult `json:"result,omitzero"`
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
	// Survey has the damage in the repository after a verification; nil if it is unknown.
	Survey *Survey `json:"survey,omitempty" since:"8"`
	// ReadAll is set if a verification has read every retained object.
	ReadAll bool `json:"read_all,omitempty" since:"8"`
}

// JobReport is a node's report on one of its jobs.
type JobReport struct {
	ID uint64 `json:"id"`
	// Phase names the current activity in one word.
	Phase string   `json:"phase,omitempty"`
	Done  pg.Bytes `json:"done,omitempty"`
	Total pg.Bytes `json:"total,omitempty"`
	// Stall is set while the job makes no progress.
	Stall *Stall `json:"stall,omitempty"`
	// For is how long the node has worked on the job.
	For time.Duration `json:"for_ns,omitempty"`
	// Outcome is empty while the job runs.
	Outcome Outcome   `json:"outcome,omitempty"`
	Error   string    `json:"error,omitempty"`
	Result  JobResult `json:"result,omitzero"`
}

// BeginJob starts an operation that runs a job.
type BeginJob struct {
	Job Job `json:"job"`
	// ScheduleName is the schedule that started the job, or empty. The job covers its scheduled times up to Until.
	ScheduleName string    `json:"schedule_name,omitempty"`
	Until        time.Time `json:"until,omitzero"`
}

// EndJob finishes the operation of a job, and records the job's result.
type EndJob struct {
	ID      uint64    `json:"id"`
	Outcome Outcome   `json:"outcome"`
	Error   string    `json:"error,omitempty"`
	Result  JobResult `json:"result,omitzero"`
}

// Claim returns the locks that the job holds while it runs, in the current format.
func (j Job) Claim() Claim {
	return Claim{Locks: JobPhases[j.Kind].Locks, Scope: Scope{Repository: j.Repository, Node: j.Node}}
}

// claimOf is Job.Claim in the cluster's format.
func (r *Record) claimOf(j Job) Claim {
	return Claim{Locks: r.phaseOf(j).Locks, Scope: j.Claim().Scope}
}

// contendsWith reports whether one of two jobs verifies a backup that the other deletes, makes standalone or verifies too.
func (j Job) contendsWith(other Job) bool {
	return j.protectsFrom(other) || other.protectsFrom(j)
}

func (j Job) protectsFrom(other Job) bool {
	if j.Kind != JobVerify || j.Repository != other.Repository {
		return false
	}
	if other.Kind == JobVerify {
		// A backup has only one result.
		return other.Backup == j.Backup
	}
	return slices.Contains(other.Delete, j.Backup) || slices.Contains(other.Standalone, j.Backup)
}

// AdmitJob is Admit for the start of a job. It also rejects a job that would disturb the verification of a backup.
func (r *Record) AdmitJob(j Job) error {
	request := ToStartJob
	if j.Schedule != "" {
		request = ToScheduleJob
	}
	if err := cmp.Or(r.Admit(request), r.Admit(r.claimOf(j))); err != nil {
		return err
	}
	if other, found := r.JobExcluding(j); found {
		// The locks do not conflict, so the jobs concern the same backup.
		other.Phase.Summary = "working on the same backup"
		return other.Conflict()
	}
	return nil
}

// JobExcluding returns the oldest operation in progress whose job prevents the start of j.
func (r *Record) JobExcluding(j Job) (Operation, bool) {
	for _, o := range r.ActiveJobs() {
		if r.claimOf(j).conflictsWith(o.claim()) || j.contendsWith(*o.Job) {
			return o, true
		}
	}
	return Operation{}, false
}

// VerificationOf returns the operation that is verifying a backup, or nil. The caller must not modify it.
func (r *Record) VerificationOf(repository, backup string) *Operation {
	return r.findActive(func(o *Operation) bool { return o.verifiesIn(repository) && o.Job.Backup == backup })
}

// verifiesIn reports whether the operation is or was the verification of a backup in a repository.
func (o Operation) verifiesIn(repository string) bool {
	return o.Job != nil && o.Job.Kind == JobVerify && o.Job.Repository == repository
}

// ScratchIsFree reports whether no operation has locked the scratch directory of a node.
func (r *Record) ScratchIsFree(node string) bool {
	return r.Admits(Claim{Locks: Locks{Exclusive: LockScratch}, Scope: Scope{Node: node}})
}

// beginJob implements BeginJob. A job from a schedule also records the time up to which that schedule is handled, so
// that a new leader does not repeat it.
func (r *Record) beginJob(at time.Time, cmd BeginJob) error {
	job := cmd.Job
	if err := r.AdmitJob(job); err != nil {
		return err
	}
	if _, known := r.Members[job.Node]; !known {
		return fmt.Errorf("%w: node %s is not a member", ErrStale, job.Node)
	}
	o := r.newOperation(at, job.By, OperationUpdate{
		Kind: OperationKind(job.Kind), Summary: job.Summary(), Scope: job.Claim().Scope, Phase: r.phaseOf(job),
	})
	job.ID = o.ID
	job.Started = at
	job.SystemID = r.SystemID
	if r.Format >= concurrentVerifyFormat {
		job.CatalogAt = r.Catalogs[job.Repository].At
	}
	o.Job = &job
	r.addOperation(o)
	if cmd.ScheduleName != "" {
		r.LastScheduled = withEntry(r.LastScheduled, cmd.ScheduleName, cmd.Until)
	}
	r.addEvent(at, Event{
		Kind: EventJob, Severity: Info, Node: job.Node, Reason: job.eventReason(),
		Message: fmt.Sprintf("operation %d: %s on node %s", job.ID, job.Title(), job.Node),
	})
	return nil
}

// endJob implements EndJob. It also records the repository's contents and a new restore point, if the result has them.
func (r *Record) endJob(at time.Time, cmd EndJob) error {
	r.Operations = slices.Clone(r.Operations)
	o := r.findActive(func(o *Operation) bool { return o.ID == cmd.ID && o.Job != nil })
	if o == nil {
		return fmt.Errorf("%w: operation %d is not in progress", ErrStale, cmd.ID)
	}
	job := *o.Job
	job.Result = cmd.Result
	// The catalog is stored once for its repository, not with each finished job.
	job.Result.Catalog = nil
	if c := cmd.Result.Catalog; c != nil {
		r.setCatalog(job.Repository, r.catalogAfter(job, *c))
	}
	job.Result.Survey = nil
	if s := cmd.Result.Survey; s != nil {
		r.setSurvey(at, job.Repository, *s)
	}
	if job.Kind == JobRestorePoint && cmd.Outcome == OutcomeDone {
		point := RestorePoint{
			Name: job.Name, Timeline: cmd.Result.Timeline, LSN: cmd.Result.LSN, At: at, SystemID: job.SystemID,
		}
		r.RestorePoints = appendBounded(r.RestorePoints, maxRestorePoints, point)
	}
	end := OperationUpdate{Outcome: cmd.Outcome, Message: cmd.Error, Warning: job.Result.Warning}
	switch cmd.Outcome {
	case OutcomeDone:
		end.Message = cmp.Or(job.Result.Text, job.Title())
	case OutcomeCanceled:
		// CancelJob has set the message if the job was stopped on request.
		end.Message = cmp.Or(o.Message, "ramd has stopped it")
	}
	o.Job = &job
	o.apply(at, end)
	r.addEvent(at, o.JobEndEvent())
	return nil
}

// CancelJob returns the update that instructs the node to stop the job. The operation keeps its locks until the node
// has done so.
func (o Operation) CancelJob(by string) *OperationUpdate {
	stop := Phase{Name: "stop", Summary: "stopping", Locks: o.Phase.Locks, Reverts: true}
	return &OperationUpdate{ID: o.ID, From: o.Phase.Name, Phase: stop, Message: "stopped by " + by}
}

// yieldPhase is the name of the phase in which a displaced job stops.
const yieldPhase = "yield"

// DisplaceJob is CancelJob for a job that makes way for another operation. Its schedule, if any, repeats it later.
func (o Operation) DisplaceJob(by string) *OperationUpdate {
	u := o.CancelJob(by)
	u.Phase.Name = yieldPhase
	return u
}

// WasDisplaced reports whether DisplaceJob has ended the operation before its job was complete.
func (o Operation) WasDisplaced() bool {
	return o.Outcome == OutcomeCanceled && o.Phase.Name == yieldPhase
}

// IsVerifying reports whether the operation is a verification in progress.
func (o Operation) IsVerifying() bool {
	return o.InProgress() && o.Job != nil && o.Job.Kind == JobVerify
}

// VerificationOn returns the verification in progress on a node, or nil. The caller must not modify it.
func (r *Record) VerificationOn(node string) *Operation {
	return r.findActive(func(o *Operation) bool { return o.IsVerifying() && o.Job.Node == node })
}

// WithoutVerifications returns the cluster state without the locks of verifications, for the admission of an operation
// that displaces them. The result must not be modified.
func (r *Record) WithoutVerifications() *Record {
	without := *r
	without.Operations = slices.DeleteFunc(slices.Clone(r.Operations), Operation.IsVerifying)
	return &without
}

// ActiveJobs returns the operations in progress that run a job, oldest first.
func (r *Record) ActiveJobs() []Operation {
	return slices.DeleteFunc(r.ActiveOperations(), func(o Operation) bool { return o.Job == nil })
}

// LastJobOf returns the latest finished operation that has a job and matches.
func (r *Record) LastJobOf(match func(Operation) bool) (Operation, bool) {
	return findLast(r.Operations, func(o Operation) bool { return o.Job != nil && !o.InProgress() && match(o) })
}

// Scheduled returns a function that matches the operations whose job has a kind and was started by a backup block.
func Scheduled(kind JobKind, block string) func(Operation) bool {
	return func(o Operation) bool { return o.Job != nil && o.Job.Kind == kind && o.Job.Schedule == block }
}

// ReportOf returns the latest report on a job, or nil if its node has sent none.
func (o Observed) ReportOf(job *Job) *JobReport {
	for _, report := range o.Nodes[job.Node].Report.Jobs {
		if report.ID == job.ID {
			return &report
		}
	}
	return nil
}
