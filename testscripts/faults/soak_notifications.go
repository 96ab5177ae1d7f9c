package faults

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// isNotified reports whether a notify block with the default events receives an event.
func isNotified(e state.Event) bool { return e.Concerns(spec.NewNotify("default")) }

// causesAlarm reports whether a step is a failure, or the response to one.
func (step soakStep) causesAlarm() bool { return !step.isPlanned() && step.name != "restore" }

// endQuiet checks that the round has had no warning so far. Further calls in the same round return nil.
func (s *soak) endQuiet() error {
	if s.round.alarming {
		return nil
	}
	s.round.alarming = true
	var problems []string
	for _, e := range s.Since(s.round.lastEvent) {
		switch {
		case e.Severity == state.Info:
		case e.Topic == "disk_space": // the repository shares the machine's disk
		case e.Topic == "password_expired": // a change of access sets a valid_until in the past
		case e.Topic == "slot_lost" && s.mayLoseSlot():
		case e.Topic == "destination_failing" && len(s.round.awaited) > 0:
		case s.round.locksOut && strings.HasSuffix(e.Subject, "rejects their logins"):
		case e.Kind == state.EventJob && s.round.disturbed: // a later step has overtaken an interrupted command
		case isNotified(e), e.Kind == state.EventNode, e.Kind == state.EventEndpoint:
			problems = append(problems, fmt.Sprintf("%s %s: %s", timeOfDay(e.At), e.Message, e.Reason))
		}
	}
	return summarizeErrors("warnings without a fault", problems)
}

// openErrors returns the messages of the errors whose start has been notified in this round, but not their end. It
// returns an error if one was notified twice.
func (s *soak) openErrors() (messages []string, err error) {
	open := map[[3]string]state.Event{}
	for _, e := range s.Since(s.round.lastEvent) {
		id := [3]string{string(e.Topic), e.Node, e.Subject}
		earlier, isOpen := open[id]
		switch {
		case e.Topic == "" || !isNotified(e):
		case e.Severity != state.Failure:
			delete(open, id)
		case isOpen && earlier.Message == e.Message && earlier.Reason == e.Reason:
			err = fmt.Errorf("the events %d and %d both report: %s", earlier.Seq, e.Seq, e.Message)
		default:
			open[id] = e
		}
	}
	for _, e := range open {
		messages = append(messages, e.Message)
	}
	return messages, err
}

// awaitNotification returns an error unless the present failure of ramctrl health is notified.
func (s *soak) awaitNotification() error {
	return retry(cluster.Timeout, func() error {
		if now, _ := s.Status(); !now.Raft.HasQuorum {
			return nil // the voters send that message themselves, without an event
		}
		if open, _ := s.openErrors(); len(open) > 0 {
			return nil
		}
		return s.run("health")
	})
}

// checkNotifications checks a settled cluster.
func (s *soak) checkNotifications() error {
	if err := s.endQuiet(); err != nil || s.round.failed {
		return err
	}
	return s.eventually("notifications", func() error {
		open, err := s.openErrors()
		return errors.Join(err, summarizeErrors("errors whose end was not notified", open))
	})
}
