package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// WebhookPath receives the push events of a Git forge. It is authenticated by the source's webhook secret instead of a
// token, so it is not among Routes.
const WebhookPath = Prefix + "/source/webhook"

// SourceResponse is the state of the Git source.
type SourceResponse struct {
	Source gitsync.Status `json:"source"`
	// Pending is the plan that leads to the spec of the head commit. It is omitted if that spec is invalid or is
	// already the current one.
	Pending *planner.Plan `json:"pending,omitempty"`
}

// SyncSourceRequest starts a fetch. The source's status has fetching = true until the fetch has finished.
type SyncSourceRequest struct {
	// Retry permits a failed commit to be tried again.
	Retry bool   `json:"retry,omitempty"`
	By    string `json:"by,omitempty"`
}

// SuspendSourceRequest stops the cluster from applying new commits.
type SuspendSourceRequest struct {
	// For is the duration of the suspension, such as "4h". Without it, the suspension lasts until the source is
	// resumed.
	For    spec.Duration `json:"for,omitempty"`
	Reason string        `json:"reason,omitempty"`
	By     string        `json:"by,omitempty"`
}

// ResumeSourceRequest ends a suspension and an override. Ending an override requires the admin role.
type ResumeSourceRequest struct {
	By string `json:"by,omitempty"`
}

// ApproveCommitRequest approves the commit that awaits approval.
type ApproveCommitRequest struct {
	// Commit is the commit's ID, or at least the first seven digits.
	Commit string `json:"commit" audit:"commit"`
	// Effects are the effects that the operator reviewed. The request is rejected if the commit has other effects. If
	// the field is omitted, the effects in the source's status are approved.
	Effects []string `json:"effects,omitempty"`
	By      string   `json:"by,omitempty"`
}

// RevisionDiff is the difference between two revisions.
type RevisionDiff struct {
	// From and To are the revisions, without their specs and inputs. Revision 0 is the state before the first spec.
	From state.Revision `json:"from"`
	To   state.Revision `json:"to"`
	// Changes are the differences between the evaluated specs.
	Changes []planner.Change `json:"changes"`
	// Inputs are the variables and the files read by file() that differ, as the objects "variables" and "files".
	Inputs []planner.Change `json:"inputs"`
}

func commitStatus(s SourceService, r *http.Request) (gitsync.CommitStatus, error) {
	return s.CommitStatus(r.Context(), r.PathValue("id"))
}

func revisionDiff(s HistoryService, r *http.Request) (RevisionDiff, error) {
	to, err := pathNumber(r)
	if err != nil {
		return RevisionDiff{}, err
	}
	from, err := queryNumber(r.URL.Query(), "from", 64, to-min(to, 1))
	if err != nil {
		return RevisionDiff{}, err
	}
	return s.RevisionDiff(r.Context(), from, to)
}

// CommitStatus returns the outcome of a commit, given by its ID or a prefix.
func (c *Client) CommitStatus(ctx context.Context, commit string) (gitsync.CommitStatus, error) {
	return commitStatusRoute.call(ctx, c, nil, url.PathEscape(commit))
}

// RevisionDiff returns the difference between two revisions.
func (c *Client) RevisionDiff(ctx context.Context, from, to uint64) (RevisionDiff, error) {
	query := url.Values{"from": {strconv.FormatUint(from, 10)}}
	return revisionDiffRoute.call(ctx, c, query, strconv.FormatUint(to, 10))
}
