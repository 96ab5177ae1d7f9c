package state

import (
	"fmt"
	"time"
)

// ScheduledSwitchover is a switchover that begins at a given time. If it cannot begin then, it is dropped, and an event
// reports the reason.
type ScheduledSwitchover struct {
	// To is the node that should become the primary; empty to choose the best candidate.
	To string `json:"to,omitempty"`
	// From was the primary when the switchover was scheduled. If To is empty and another node has
	// become the primary since, there is nothing left to do.
	From string    `json:"from"`
	At   time.Time `json:"at"`
	By   string    `json:"by"`
	// ID is the ID of its operation.
	ID uint64 `json:"id"`
}

// TimeText returns the start time in RFC 3339 format, in UTC.
func (s ScheduledSwitchover) TimeText() string { return s.At.UTC().Format(time.RFC3339) }

// Describe names the switchover in a sentence.
func (s ScheduledSwitchover) Describe() string {
	if s.To == "" {
		return "the switchover scheduled for " + s.TimeText()
	}
	return fmt.Sprintf("the switchover to node %s scheduled for %s", s.To, s.TimeText())
}
