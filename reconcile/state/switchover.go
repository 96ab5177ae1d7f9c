package state

import (
	"errors"
	"fmt"
	"time"
)

// ScheduledSwitchover is a switchover that begins at a given time. If it cannot begin then, it is
// dropped, and an event says why.
type ScheduledSwitchover struct {
	// To is the node that should become the primary; empty for the best one.
	To string `json:"to,omitempty"`
	// From was the primary when the switchover was scheduled. If To is empty and another node has
	// become the primary since, there is nothing left to do.
	From string    `json:"from"`
	At   time.Time `json:"at"`
	By   string    `json:"by"`
	// ID is the time at which the switchover was scheduled. It identifies the switchover.
	ID time.Time `json:"id"`
}

const (
	// MaxScheduleAhead is how far ahead a switchover may be scheduled. What an operator knows of the
	// cluster is out of date after that.
	MaxScheduleAhead = 7 * 24 * time.Hour
	// ScheduleGrace is how late a switchover may begin if the cluster had no leader at its time.
	// Later than that, it would surprise people.
	ScheduleGrace = 5 * time.Minute
)

// ScheduleSwitchover schedules a switchover, and replaces or cancels the one that is scheduled.
type ScheduleSwitchover struct {
	// Next is the new switchover, of which only To and At are used; nil for none.
	Next *ScheduledSwitchover `json:"next,omitempty"`
	// ExpectedID is the ID of the switchover that is replaced or cancelled; zero if there is none.
	ExpectedID time.Time `json:"expected_id,omitzero"`
	// DropReason is why the switchover does not begin although its time has come; empty if an
	// operator cancels it.
	DropReason string `json:"drop_reason,omitempty"`
}

// Cancel returns the command that drops the switchover for a reason. An empty reason means that an
// operator cancels it.
func (s ScheduledSwitchover) Cancel(reason string) *ScheduleSwitchover {
	return &ScheduleSwitchover{ExpectedID: s.ID, DropReason: reason}
}

// NewSchedule returns the command that schedules a switchover, in place of the present one if there
// is one.
func (r *Record) NewSchedule(to string, at time.Time) *ScheduleSwitchover {
	cmd := &ScheduleSwitchover{Next: &ScheduledSwitchover{To: to, At: at}}
	if r.Scheduled != nil {
		cmd.ExpectedID = r.Scheduled.ID
	}
	return cmd
}

// TimeText returns the time at which the switchover begins.
func (s ScheduledSwitchover) TimeText() string { return s.At.UTC().Format(time.RFC3339) }

// Describe names the switchover in a sentence.
func (s ScheduledSwitchover) Describe() string {
	if s.To == "" {
		return "the switchover scheduled for " + s.TimeText()
	}
	return fmt.Sprintf("the switchover to %s scheduled for %s", s.To, s.TimeText())
}

func (r *Record) scheduleSwitchover(at time.Time, by string, cmd ScheduleSwitchover) error {
	previous := r.Scheduled
	if (previous == nil) != cmd.ExpectedID.IsZero() || previous != nil && !previous.ID.Equal(cmd.ExpectedID) {
		return fmt.Errorf("%w: the scheduled switchover has been replaced or cancelled", ErrStale)
	}
	if cmd.Next == nil {
		return r.cancelScheduled(at, by, cmd.DropReason)
	}
	r.Scheduled = &ScheduledSwitchover{To: cmd.Next.To, From: r.Primary, At: cmd.Next.At.UTC(), By: by, ID: at}
	e := Event{
		Kind: EventScheduled, Severity: Info, Node: r.Scheduled.To, Reason: "by " + by,
		Message: "a switchover is scheduled for " + r.Scheduled.TimeText(),
	}
	if previous != nil {
		e.Reason += "; it replaces " + previous.Describe()
	}
	r.addEvent(at, e)
	return nil
}

func (r *Record) cancelScheduled(at time.Time, by, dropReason string) error {
	if r.Scheduled == nil {
		return errors.New("no switchover is scheduled")
	}
	e := Event{Kind: EventScheduled, Severity: Warning, Node: r.Scheduled.To, Message: r.Scheduled.Describe() + " is dropped", Reason: dropReason}
	if dropReason == "" {
		e.Severity, e.Message, e.Reason = Info, r.Scheduled.Describe()+" is cancelled", "by "+by
	}
	r.Scheduled = nil
	r.addEvent(at, e)
	return nil
}

// takeScheduled removes the scheduled switchover that begins now, so that it begins only once. It
// returns who scheduled it.
func (r *Record) takeScheduled(id time.Time) (by string, err error) {
	s := r.Scheduled
	if s == nil || !s.ID.Equal(id) {
		return "", fmt.Errorf("%w: the scheduled switchover has been replaced or cancelled", ErrStale)
	}
	r.Scheduled = nil
	return s.By, nil
}
