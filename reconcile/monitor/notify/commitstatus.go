package notify

import (
	"encoding/json"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// CommitStatus is the status of one commit for a Git forge.
type CommitStatus struct {
	Commit      string
	State       state.CommitState
	Description string
}

// commitStatuses returns the statuses that were changed by the events with a sequence number of at least first. The
// result has one status for each commit, oldest first. A commit that is still pending when a later commit succeeds or
// fails gets the same outcome; otherwise it would stay pending forever.
func commitStatuses(events []state.Event, first uint64) (changed []CommitStatus) {
	var pending []string
	set := func(e state.Event, commit, description string) {
		if e.Seq >= first {
			changed = slices.DeleteFunc(changed, func(s CommitStatus) bool { return s.Commit == commit })
			changed = append(changed, CommitStatus{commit, e.CommitState, description})
		}
	}
	for _, e := range events {
		if e.CommitState == "" {
			continue
		}
		i := slices.Index(pending, e.Commit)
		switch {
		case e.CommitState == state.CommitPending && i < 0:
			pending = append(pending, e.Commit)
		case e.CommitState == state.CommitPending:
		case i < 0 && e.CommitState == state.CommitFailure: // a rejected commit does not stop the rollout of an earlier one
		default:
			// This outcome also applies to the pending commits before this one, or to all if it was never pending.
			if i < 0 {
				i = len(pending)
			}
			for _, earlier := range pending[:i] {
				set(e, earlier, "superseded: "+e.Message)
			}
			pending = pending[min(i+1, len(pending)):]
		}
		description := e.Message
		if e.CommitState == state.CommitFailure {
			description += ": " + e.Reason
		}
		set(e, e.Commit, description)
	}
	return changed
}

// maxDescription is the length of a description before the ellipsis. GitHub accepts 140 characters.
const maxDescription = 137

// Body returns the request for POST REPOSITORY/statuses/COMMIT. Each cluster has its own context, so that several
// clusters can report on the same commit.
//
// See https://docs.github.com/en/rest/commits/statuses, which Gitea follows, and
// https://docs.gitlab.com/api/commits/#set-commit-pipeline-status.
func (s CommitStatus) Body(format, cluster string) ([]byte, error) {
	outcome := string(s.State)
	if format == spec.NotifyGitLab && s.State == state.CommitFailure {
		outcome = "failed"
	}
	return json.Marshal(map[string]string{
		"state": outcome, "context": "ram/" + cluster, "description": shorten(oneLine(s.Description), maxDescription),
	})
}
