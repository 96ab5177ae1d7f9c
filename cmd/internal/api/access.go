package api

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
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

// client is who has sent a request.
type client struct {
	access.Holder
	claim string // who the client says that it is; empty until the body was read
}

type clientKey struct{}

// HolderIn returns who has sent the request with this context. It is the zero Holder, which may do nothing, for a
// context that is not of a request with a valid token.
func HolderIn(ctx context.Context) access.Holder { return clientIn(ctx).Holder }

func clientIn(ctx context.Context) *client {
	if c, ok := ctx.Value(clientKey{}).(*client); ok {
		return c
	}
	return &client{}
}

// sign puts the name of the token before what a client says of who it is, which is the field By of a request. Events and
// the history of the spec show it.
func (c *client) sign(request any) {
	v := reflect.ValueOf(request).Elem()
	if v.Kind() != reflect.Struct || c.Token == "" {
		return
	}
	by := v.FieldByName("By")
	if by.Kind() != reflect.String {
		return
	}
	c.claim = by.String()
	if c.claim == "" || c.claim == c.Token {
		by.SetString(c.Token)
		return
	}
	by.SetString(fmt.Sprintf("%s (%s)", c.Token, c.claim))
}

// authorised passes on the requests of those whose token has the role that a route needs, and refuses the others. A
// request that is forwarded has its token with it, so the leader sees for itself who asks.
func (s *Server) authorised(route route, next http.Handler) http.Handler {
	if route.Role == nobody {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		holder, err := s.Access.HolderOf(secretIn(r))
		var unknown *Error
		switch {
		case errors.As(err, &unknown):
			WriteError(w, err)
			return
		case errors.Is(err, state.ErrNotFormed):
			WriteError(w, Errorf(http.StatusServiceUnavailable, "the cluster has not been formed yet: start ramd on every initial node; ramd status on that host says what it waits for"))
			return
		case errors.Is(err, access.ErrUnknown):
			err = Errorf(http.StatusUnauthorized, "missing or wrong token: use the one in the file admin.token of ramd's data directory, with ramctrl by --token-file")
		case err != nil:
			err = Errorf(http.StatusUnauthorized, "%s", err)
		case s.InClearText != nil && s.InClearText(r):
			err = errInClearText(holder)
		case !holder.Role.Includes(route.Role):
			err = Errorf(http.StatusForbidden, "this needs a token with the role %s, and token %s has the role %s", route.Role, holder.Token, holder.Role)
		}
		if err != nil {
			s.audit(route, r, cmp.Or(holder.Token, stranger), err)
			WriteError(w, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), clientKey{}, &client{Holder: holder})))
	})
}

// errInClearText refuses a request whose token others on the network may have read.
func errInClearText(holder access.Holder) error {
	replace := "ramctrl token rotate " + holder.Token
	if holder.Token == access.AdminToken {
		replace = "ramctrl secrets rotate"
	}
	return Errorf(http.StatusForbidden, "token %s has come over the network in clear text: replace it with %s, and use https, with curl --cacert and the ca.crt in ramd's data directory. "+
		"ramctrl does so by itself if it has the whole token, with the part after the dot", holder.Token, replace)
}

// isAudited reports whether a request is written to the audit log: one that is refused, and one for which the role of a
// viewer is not enough, because it changes something or returns what is secret. Whoever follows the audit log is there
// once: otherwise each look at it would be the next entry.
func (r route) isAudited(request *http.Request, status int) bool {
	follows := r.Path == "/audit" && request.URL.Query().Has("latest")
	return r.Role != Viewer && r.Role != nobody && !follows || status == http.StatusUnauthorized || status == http.StatusForbidden
}

// audit writes to the audit log what has become of a request; err is nil if it was carried out.
func (s *Server) audit(route route, r *http.Request, who string, err error) {
	entry := AuditEntry{
		At: time.Now().UTC(), Who: who, By: clientIn(r.Context()).claim, Remote: r.RemoteAddr, Client: r.Header.Get(ClientHeader),
		Method: r.Method, Path: r.URL.Path, Action: route.Summary, Status: HTTPStatus(err),
	}
	if err != nil {
		entry.Result = err.Error()
	}
	if route.isAudited(r, entry.Status) {
		s.Audit.Audit(entry)
	}
}

// ShowsToken reports whether a request has a token, be it right or wrong.
func ShowsToken(r *http.Request) bool {
	_, err := r.Cookie(TokenCookie)
	return r.Header.Get("Authorization") != "" || err == nil && wantsStream(r)
}

// secretIn returns the secret of the token in a request; empty if there is none. What a token says of an authority is
// for clients only. A cookie counts only for a stream of events: other sites can make a browser send it, but cannot read
// the answer.
func secretIn(r *http.Request) string {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if cookie, err := r.Cookie(TokenCookie); !ok && err == nil && wantsStream(r) {
		token, ok = cookie.Value, true
	}
	if !ok {
		return ""
	}
	secret, _ := transport.SplitToken(token)
	return secret
}

// HasToken reports whether the request has one of the valid bearer tokens. An empty one matches none. The comparison
// takes the same time for every token.
func HasToken(r *http.Request, valid ...string) bool {
	got, found := secretIn(r), false
	for _, want := range valid {
		found = found || want != "" && subtle.ConstantTimeCompare([]byte(got), []byte(want)) == 1
	}
	return found
}
