package notifier

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/spec"
)

// setStatuses reports the commit statuses of a message to a forge. A test message only reads the repository, which shows
// whether the URL and the token are valid.
func (s Sender) setStatuses(ctx context.Context, n spec.Notify, m notify.Message) (response string, err error) {
	if m.Test {
		return s.request(ctx, n, http.MethodGet, "", nil)
	}
	for i, status := range m.Statuses {
		body, err := status.Body(n.Format, m.Cluster)
		if err != nil {
			return "", err
		}
		response, err = s.request(ctx, n, http.MethodPost, "statuses/"+status.Commit, body)
		rejected, ok := errors.AsType[statusError](err)
		unknownCommit := ok && (rejected.code == http.StatusNotFound || rejected.code == http.StatusUnprocessableEntity)
		switch {
		case err == nil:
		case ok && strings.Contains(response, "Cannot transition status"): // GitLab already has this status
		case unknownCommit && i < len(m.Statuses)-1:
			// A force-push removed the commit. A wrong URL causes the same error, but is detected at the last status.
		default:
			return response, err
		}
	}
	return response, nil
}
