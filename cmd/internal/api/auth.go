package api

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"strings"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/reconcile/access"
)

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

// ShowsToken reports whether a request has a token, be it right or wrong.
func ShowsToken(r *http.Request) bool {
	_, err := r.Cookie(TokenCookie)
	return r.Header.Get("Authorization") != "" || err == nil && WantsStream(r)
}

// SecretIn returns the secret of the token in a request; empty if there is none. What a token says of an authority is
// for clients only. A cookie counts only for a stream of events: other sites can make a browser send it, but cannot read
// the answer.
func SecretIn(r *http.Request) string {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if cookie, err := r.Cookie(TokenCookie); !ok && err == nil && WantsStream(r) {
		token, ok = cookie.Value, true
	}
	if !ok {
		return ""
	}
	secret, _ := transport.SplitToken(token)
	return secret
}

// WithHolder returns a context for a request that was authenticated as holder. See HolderIn.
func WithHolder(ctx context.Context, holder access.Holder) context.Context {
	return context.WithValue(ctx, clientKey{}, &client{Holder: holder})
}

// ClaimIn returns the unverified author (the field By) of the request with this context. It is empty until the route
// has decoded the body.
func ClaimIn(ctx context.Context) string { return clientIn(ctx).claim }
