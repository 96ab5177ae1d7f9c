package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/access"
	"github.com/ramhq/ram/reconcile/state"
)

// Access knows the tokens of the cluster.
type Access interface {
	// HolderOf returns who shows the secret of a token. The error is state.ErrNotFormed while the cluster has no tokens, and
	// an *Error while this ramd does not know them. For a token that is no longer valid, it says why, and the holder has the
	// name of the token.
	HolderOf(secret string) (access.Holder, error)
}

// stranger stands in the audit log for who shows no token of the cluster.
const stranger = "unauthenticated"

// authorised passes on the requests of those whose token has the role that a route needs, and refuses the others. A
// request that is forwarded has its token with it, so the leader sees for itself who asks.
func (s *Server) authorised(route api.Route, next http.Handler) http.Handler {
	if route.Role == api.Public {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		holder, err := s.Access.HolderOf(api.SecretIn(r))
		var unknown *api.Error
		switch {
		case errors.As(err, &unknown):
			api.WriteError(w, err)
			return
		case errors.Is(err, state.ErrNotFormed):
			api.WriteError(w, fmt.Errorf("%w: start ramd on every initial node; ramd status on that host shows what it is waiting for", state.ErrNotFormed))
			return
		case errors.Is(err, access.ErrUnknown):
			err = api.Errorf(http.StatusUnauthorized, "missing or invalid token: use admin.token in ramd's data directory (ramctrl --token-file)")
		case err != nil:
			err = api.Errorf(http.StatusUnauthorized, "%s", err)
		case s.InClearText != nil && s.InClearText(r):
			err = errInClearText(holder)
		case !holder.Role.Includes(route.Role):
			err = api.Errorf(http.StatusForbidden, "this needs a token with the role %s, and token %s has the role %s", route.Role, holder.Token, holder.Role)
		}
		if err != nil {
			s.audit(route, r, cmp.Or(holder.Token, stranger), err)
			api.WriteError(w, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(api.WithHolder(r.Context(), holder)))
	})
}

// errInClearText refuses a request whose token others on the network may have read.
func errInClearText(holder access.Holder) error {
	replace := "ramctrl token rotate " + holder.Token
	if holder.Token == access.AdminToken {
		replace = "ramctrl secrets rotate"
	}
	return api.Errorf(http.StatusForbidden, "token %s was sent over the network in clear text: replace it with %s, and use https, with curl --cacert and the ca.crt in ramd's data directory. "+
		"ramctrl uses https automatically if it has the whole token, including the part after the dot", holder.Token, replace)
}

// isAudited reports whether a request is written to the audit log: one that is refused, and one for which the role of a
// viewer is not enough, because it changes something or returns what is secret. Whoever follows the audit log is there
// once: otherwise each look at it would be the next entry.
func isAudited(r api.Route, request *http.Request, status int) bool {
	follows := r.Path == "/audit" && request.URL.Query().Has("latest")
	return r.Role != api.Viewer && r.Role != api.Public && !follows || status == http.StatusUnauthorized || status == http.StatusForbidden
}

// audit writes to the audit log what has become of a request; err is nil if it was carried out.
func (s *Server) audit(route api.Route, r *http.Request, who string, err error) {
	entry := api.AuditEntry{
		At: time.Now().UTC(), Who: who, By: api.ClaimIn(r.Context()), Remote: r.RemoteAddr, Client: r.Header.Get(api.ClientHeader),
		Method: r.Method, Path: r.URL.Path, Action: route.Summary, Status: api.HTTPStatus(err),
	}
	if err != nil {
		entry.Result = err.Error()
	}
	if isAudited(route, r, entry.Status) {
		s.Audit.Audit(entry)
	}
}

// Auditor writes the audit log.
type Auditor interface {
	Audit(entry api.AuditEntry)
}
