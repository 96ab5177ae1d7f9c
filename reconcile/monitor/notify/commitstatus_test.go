package notify

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestCommitStatuses(t *testing.T) {
	for name, c := range map[string]struct {
		events string
		first  uint64
		want   string
	}{
		"only the latest state of a commit":         {"a:pending a:success", 1, "a:success"},
		"delivered events are not repeated":         {"a:pending a:success b:pending", 3, "b:pending"},
		"a superseded commit does not stay pending": {"a:pending b:pending b:success", 3, "a:success b:success"},
		"a revert ends a commit that was waiting":   {"a:pending b:success", 2, "a:success b:success"},
		"a rejection leaves a rollout pending":      {"a:pending b:failure", 2, "b:failure"},
		"a rollout leaves a later commit pending":   {"a:pending b:pending a:success", 3, "a:success"},
	} {
		var events []state.Event
		for i, word := range strings.Fields(c.events) {
			commit, outcome, _ := strings.Cut(word, ":")
			events = append(events, state.Event{Seq: uint64(i + 1), Commit: commit, CommitState: state.CommitState(outcome)})
		}
		var got []string
		for _, s := range commitStatuses(events, c.first) {
			got = append(got, s.Commit+":"+string(s.State))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestCommitStatusBody(t *testing.T) {
	s := CommitStatus{State: state.CommitFailure, Description: strings.Repeat("x", 200)}
	for format, outcome := range map[string]string{spec.NotifyGitHub: "failure", spec.NotifyGitea: "failure", spec.NotifyGitLab: "failed"} {
		want := `{"context":"ram/orders","description":"` + strings.Repeat("x", 137) + `...","state":"` + outcome + `"}`
		if got, err := s.Body(format, "orders"); string(got) != want {
			t.Errorf("%s: got %s, %v", format, got, err)
		}
	}
}
