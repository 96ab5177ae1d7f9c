package backupcmd

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
)

// jobWatcher displays the phases of a polled job as tasks.
type jobWatcher struct {
	view *render.Progress
	last api.JobResponse

	phases []jobPhase
	rate   rateMeter // rate of the current phase
}

// jobPhase is one phase of a job, such as checking indexes.
type jobPhase struct {
	name  string
	start time.Duration // offset from the start of the job
	task  render.Task
}

func (w *jobWatcher) read(now time.Time, resp api.JobResponse) follow.Result {
	w.last = resp
	w.readPhase(resp)
	w.view.Update(now, w.work(resp))
	j := resp.Job
	switch j.State {
	case state.JobDone:
		return follow.Result{Outcome: follow.Done}
	case state.JobFailed:
		return follow.Result{Outcome: follow.Failed, Reason: j.Error}
	case state.JobCanceled:
		return follow.Result{Outcome: follow.Canceled, Reason: "by " + j.Canceled}
	}
	return follow.Result{}
}

// readPhase records the job's current phase. A phase finishes when the next one starts.
func (w *jobWatcher) readPhase(resp api.JobResponse) {
	report := resp.Progress
	if resp.Job.State != state.JobRunning {
		if resp.Job.State == state.JobDone {
			w.endPhase(resp.Elapsed)
		}
		return
	}
	if report == nil || report.ID != resp.Job.ID || report.State != state.JobRunning || report.Phase == "" {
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
	if resp.Job.Canceled != "" {
		p.task.Text += ", canceling"
	}
}

// endPhase marks the last phase as done at the given offset from the start of the job.
func (w *jobWatcher) endPhase(at time.Duration) {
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

func (w *jobWatcher) work(resp api.JobResponse) render.Work {
	out := render.Work{Title: fmt.Sprintf("job %d", w.last.Job.ID), Elapsed: resp.Elapsed}
	for _, p := range w.phases {
		out.Tasks = append(out.Tasks, p.task)
	}
	if j := resp.Job; len(w.phases) == 0 && j.State == state.JobRunning && resp.Elapsed >= beginDelay {
		waiting := "waiting for ramd to start the job"
		if j.Node != "" {
			waiting = "node " + j.Node + ": " + waiting
		}
		out.Tasks = []render.Task{{ID: "begin", State: state.StepPending, Waiting: waiting}}
	}
	return out
}
