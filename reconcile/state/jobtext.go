package state

import (
	"fmt"
	"time"
)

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

// Summary returns the title with the job's options and node.
func (j Job) Summary() string {
	title := j.Title()
	if j.Quick {
		title += " (quick)"
	}
	if j.All {
		title += " (all)"
	}
	if j.Full {
		title += " (full)"
	}
	return title + " on " + j.Node
}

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

// JobEndEvent returns the event that reports the outcome of an operation that has a job.
func (o Operation) JobEndEvent() Event {
	e := Event{
		Kind: EventJob, Severity: Failure, Node: o.Job.Node, Subject: fmt.Sprint(o.ID), Reason: o.Message,
		Message: fmt.Sprintf("operation %d %s: %s", o.ID, o.Outcome, o.Job.Title()),
	}
	switch o.Outcome {
	case OutcomeDone:
		e.Severity, e.Reason = Info, fmt.Sprintf("took %s", o.Finished.Sub(o.Started).Round(10*time.Millisecond))
		if text := o.Job.Result.Text; text != "" {
			e.Message += ": " + text
		}
		if o.Warning != "" {
			e.Severity, e.Reason = Warning, o.Warning
		}
	case OutcomeCanceled:
		e.Severity = Warning
	}
	return e
}
