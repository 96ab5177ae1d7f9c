package follow

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
)

// firstJobPoll is the initial polling interval for a job. An incremental backup may take a fraction of a second.
const firstJobPoll = 20 * time.Millisecond

// jobTasks collects the phases that the node of a job reports, and displays them in place of the operation's steps.
type jobTasks struct {
	phases []jobPhase
	rate   rateMeter // rate of the current phase
}

// jobPhase is one phase of a job, such as checking indexes.
type jobPhase struct {
	name  string
	start time.Duration // offset from the start of the job
	task  render.Task
}

// readPhase records the job's current phase. A phase finishes when the next one starts.
func (w *jobTasks) readPhase(resp api.OperationResponse) {
	report := resp.JobProgress
	if resp.Operation.Outcome == state.OutcomeDone {
		w.endPhase(resp.Elapsed)
	}
	// The node has not begun the job, or has already finished it.
	if report == nil || report.Outcome != "" || report.Phase == "" {
		return
	}
	if n := len(w.phases); n == 0 || w.phases[n-1].name != report.Phase {
		w.endPhase(resp.Elapsed)
		w.rate = rateMeter{}
		w.phases = append(w.phases, jobPhase{
			name: report.Phase, start: resp.Elapsed, task: render.Task{ID: fmt.Sprint(n), State: state.StepRunning},
		})
	}
	w.rate.read(*report)
	p := &w.phases[len(w.phases)-1]
	p.task.Elapsed, p.task.Text = resp.Elapsed-p.start, render.JobPhase(report, w.rate.recent())
	// Reverts is set while the operation is being stopped.
	if resp.Operation.Phase.Reverts {
		p.task.Text += ", canceling"
	}
}

// endPhase marks the last phase as done at the given offset from the start of the job.
func (w *jobTasks) endPhase(at time.Duration) {
	if len(w.phases) == 0 {
		return
	}
	p := &w.phases[len(w.phases)-1]
	if p.task.State != state.StepRunning {
		return
	}
	p.task.Elapsed, p.task.State = at-p.start, state.StepDone
	// The last report predates the end of the phase, so its byte counts are too low. Show only the rate.
	p.task.Text = render.JobPhaseDone(p.name, w.rate.mean())
}

// beginDelay is how long a node may take to start a job before ramctrl shows that it is waiting for the node.
const beginDelay = 3 * time.Second

func (w *jobTasks) work(resp api.OperationResponse) render.Work {
	w.readPhase(resp)
	op := resp.Operation
	out := render.Work{Title: op.Title(), Elapsed: resp.Elapsed}
	for _, p := range w.phases {
		out.Tasks = append(out.Tasks, p.task)
	}
	if len(w.phases) == 0 && op.InProgress() && resp.Elapsed >= beginDelay {
		waiting := "node " + op.Job.Node + ": waiting for ramd to start the job"
		out.Tasks = []render.Task{{ID: "begin", State: state.StepPending, Waiting: waiting}}
	}
	return out
}

// jobOutcome returns the result for an operation that has a job.
func jobOutcome(op state.Operation) Result {
	switch op.Outcome {
	case state.OutcomeDone:
		return Result{Outcome: Done, Reason: render.JobResult(*op.Job)}
	case state.OutcomeCanceled:
		return Result{Outcome: Canceled, Reason: op.Message + "; " + afterCancel(*op.Job)}
	case state.OutcomeFailed:
		return Result{Outcome: Failed, Reason: op.Message}
	}
	return Result{}
}

// afterFailure returns the next action after a failed job.
func afterFailure(j state.Job) string {
	switch j.Kind {
	case state.JobBackup:
		return "The failed backup does not appear in ramctrl backup list. Once this is resolved, run: ramctrl backup create"
	case state.JobVerify:
		// The cause can also be another backup, the WAL or the host.
		return "See ramctrl backup list. If it shows damage, take a new backup with: ramctrl backup create"
	case state.JobKeep:
		return "Once this is resolved, run the command again"
	case state.JobExtract:
		return "No existing object was changed. Once this is resolved, run ramctrl backup extract again."
	case state.JobPrune:
		return "To see which backups are left, run: ramctrl backup list"
	}
	return "Once this is resolved, run: ramctrl backup point " + j.Name
}

func afterCancel(j state.Job) string {
	switch j.Kind {
	case state.JobBackup:
		return "it does not appear in ramctrl backup list"
	case state.JobVerify:
		return "the backup was not verified"
	case state.JobExtract:
		return "nothing was loaded"
	case state.JobPrune:
		return "ramctrl backup list shows which backups are left"
	}
	return "it may have taken effect"
}
