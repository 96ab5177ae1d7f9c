package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// Access authenticates tokens.
type Access interface {
	// HolderOf returns the holder of a token's secret. It returns state.ErrNotFormed while the cluster has no tokens,
	// and an *api.Error while this ramd has not loaded them. For a token that is no longer valid, the error gives the
	// reason and the holder has the token's name.
	HolderOf(secret string) (access.Holder, error)
}

// unauthenticated is the audit log's name for a client without a known token.
const unauthenticated = "unauthenticated"

// authorized rejects requests whose token lacks the route's role. A forwarded request keeps its token, so the leader
// authenticates it again.
func (s *Server) authorized(route api.Route, next http.Handler) http.Handler {
	if route.Role == api.Public {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		holder, err := s.Access.HolderOf(api.SecretIn(r))
		var unknown *api.Error
		switch {
		case errors.As(err, &unknown):
			// This ramd has not loaded the tokens yet. As in the next case, no token was checked, so nothing is
			// audited.
			api.WriteError(w, err)
			return
		case errors.Is(err, state.ErrNotFormed):
			api.WriteError(w, fmt.Errorf("%w: start ramd on every initial node; ramd status on that host shows what "+
				"it is waiting for", state.ErrNotFormed))
			return
		case errors.Is(err, access.ErrUnknown):
			err = api.Errorf(http.StatusUnauthorized,
				"missing or invalid token: create one on a node, with sudo ramctrl secrets token create NAME --role ROLE")
		case err != nil:
			// The token is known but no longer valid, and err gives the reason.
			err = api.Errorf(http.StatusUnauthorized, "%s", err)
		case s.InClearText != nil && s.InClearText(r):
			err = errInClearText(holder)
		case !holder.Role.Includes(route.Role):
			err = api.Errorf(http.StatusForbidden, "this needs a token with the role %s, and token %s has the role %s",
				route.Role, holder.Token, holder.Role)
		}
		if err != nil {
			s.audit(route, r, cmp.Or(holder.Token, unauthenticated), err)
			api.WriteError(w, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(api.WithHolder(r.Context(), holder)))
	})
}

// errInClearText rejects a request whose token may have been intercepted.
func errInClearText(holder access.Holder) error {
	replace := "ramctrl secrets token rotate " + holder.Token
	if holder.Token == access.AdminToken {
		replace = "ramctrl secrets rotate"
	}
	return api.Errorf(http.StatusForbidden, "token %s was sent over the network in clear text: replace it with %s, "+
		"and use https, with curl --cacert and the ca.crt in ramd's data directory. "+
		"ramctrl uses https automatically if it has the whole token, including the part after the dot", holder.Token, replace)
}

// isAudited reports whether a request is written to the audit log. A request is logged if it failed authentication or
// authorization, or if it needs more than the viewer role because it changes something or returns a secret. A client
// that follows the audit log is logged only once; otherwise each poll would produce the next entry.
func isAudited(r api.Route, request *http.Request, status int) bool {
	follows := r.Path == "/audit" && request.URL.Query().Has("latest")
	isPrivileged := r.Role != api.Viewer && r.Role != api.Public
	denied := status == http.StatusUnauthorized || status == http.StatusForbidden
	return denied || (isPrivileged && !follows)
}

// audit logs the result of a request; err is nil on success. Following the logs is recorded once a minute for each
// token.
func (s *Server) audit(route api.Route, r *http.Request, who string, err error) {
	entry := api.AuditEntry{
		At: time.Now().UTC(), Who: who, By: api.ClaimOf(r), Remote: r.RemoteAddr, Client: r.Header.Get(api.ClientHeader),
		Method: r.Method, Path: r.URL.Path, Action: route.Summary, Status: api.HTTPStatus(err),
	}
	subject := api.SubjectIn(r.Context())
	if pid := r.PathValue("pid"); pid != "" {
		subject = fmt.Sprintf("PID %s on node %s", pid, r.PathValue("node"))
	}
	if subject != "" {
		entry.Action = fmt.Sprintf("%s (%s).", strings.TrimSuffix(route.Summary, "."), subject)
	}
	if err != nil {
		entry.Result = err.Error()
	} else if route.Path == "/logs" {
		// ramctrl logs --follow polls every second. A cursor alone must not avoid the audit, because it can be forged.
		minute := entry.At.Unix() / 60
		if previous, _ := s.logsReadIn.Swap(who, minute); previous == minute && r.URL.Query().Has("cursor") {
			return
		}
	}
	if isAudited(route, r, entry.Status) {
		s.Audit.Audit(entry)
	}
}

// Auditor writes the audit log.
type Auditor interface {
	Audit(entry api.AuditEntry)
}
