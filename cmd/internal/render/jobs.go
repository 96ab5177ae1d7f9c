package render

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

// Jobs formats a table of jobs in the given order.
func Jobs(jobs []api.JobResponse, style Style) string {
	type job = api.JobResponse
	t := table[job]{style: style, columns: []column[job]{
		{title: "JOB", right: true, cell: func(j job) cell { return plain(strconv.FormatUint(j.Job.ID, 10)) }},
		{title: "WHAT", cell: func(j job) cell { return plain(JobTitle(j.Job)) }},
		{title: "NODE", cell: func(j job) cell { return plain(dash(j.Job.Node)) }},
		{title: "STATE", cell: func(j job) cell { return jobState(j.Job.State) }},
		{title: "STARTED", cell: func(j job) cell { return plain(style.stamp(j.Job.Started)) }},
		{title: "TOOK", right: true, cell: func(j job) cell { return plain(Elapsed(j.Elapsed)) }},
		{title: "BY", cell: func(j job) cell { return plain(dash(oneLine(jobOrigin(j.Job)))) }},
		{title: "NOTE", cell: func(j job) cell { return plain(jobNote(j)) }},
	}}
	return t.format(jobs)
}

func jobState(current state.JobState) cell {
	inks := map[state.JobState]ink{
		state.JobDone: green, state.JobFailed: red, state.JobCanceled: yellow, state.JobRunning: yellow,
	}
	return cell{text: string(current), ink: inks[current]}
}

// jobOrigin returns the schedule or the operator that started a job.
func jobOrigin(j state.Job) string {
	if j.Schedule != "" {
		return "schedule " + j.Schedule
	}
	return j.By
}

// JobTitle returns a short description of a job.
func JobTitle(j state.Job) string {
	title := oneLine(j.Title())
	if j.Quick {
		title += " (quick)"
	}
	if j.Full {
		title += " (full)"
	}
	return title
}

// JobOnNode returns the job's title with its node.
func JobOnNode(j state.Job) string {
	if j.Node == "" {
		return JobTitle(j)
	}
	return JobTitle(j) + " on " + j.Node
}

func jobNote(a api.JobResponse) string {
	j := a.Job
	var notes []string
	if j.Attempt > 1 {
		notes = append(notes, fmt.Sprintf("attempt %d", j.Attempt))
	}
	switch {
	case j.State == state.JobRunning && j.Canceled != "":
		notes = append(notes, "is being canceled by "+j.Canceled)
	case j.State == state.JobRunning:
		notes = append(notes, JobPhase(a.Progress, MeanRate(a.Progress)))
	case j.State == state.JobCanceled && j.Canceled != "":
		notes = append(notes, "by "+j.Canceled)
	case j.State == state.JobFailed:
		notes = append(notes, j.Error)
	case j.Kind == state.JobBackup && j.Result.Backup != "":
		notes = append(notes, fmt.Sprintf("%s, %s", j.Result.Backup, ResultVolume(j.Result)))
	case j.Result.Text != "":
		notes = append(notes, j.Result.Text)
	}
	if j.Note != "" {
		notes = append(notes, j.Note)
	}
	return oneLine(strings.Join(notes, "; "))
}

// MeanRate returns the mean rate of a job in bytes per second. It is zero during the first second, or if r is nil.
func MeanRate(r *state.JobReport) float64 {
	if r == nil || r.For < time.Second {
		return 0
	}
	return float64(r.Done) / r.For.Seconds()
}
