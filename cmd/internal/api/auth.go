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

// client is the sender of a request.
type client struct {
	access.Holder
	claim string // unverified identity; empty until the body is decoded
}

type clientKey struct{}

// HolderIn returns the authenticated sender of the request with this context. Without a valid token it returns the zero
// Holder, which has no permissions.
func HolderIn(ctx context.Context) access.Holder { return clientIn(ctx).Holder }

func clientIn(ctx context.Context) *client {
	if c, ok := ctx.Value(clientKey{}).(*client); ok {
		return c
	}
	return &client{}
}

// setAuthor prefixes the request's By field, which is unverified, with the name of the token. The combined value, such
// as "ci (ann@desk)", appears in events and in the spec history.
func (c *client) setAuthor(request any) {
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

// HasToken reports whether a request carries a token, valid or not.
func HasToken(r *http.Request) bool {
	_, err := r.Cookie(TokenCookie)
	return r.Header.Get("Authorization") != "" || err == nil && WantsStream(r)
}

// SecretIn returns the secret part of a request's token, or "" if there is none. The other part of a token identifies
// the cluster's CA, and only clients use it. A cookie is accepted only for the event stream, which changes nothing:
// another site can make a browser send the cookie, but cannot read the response.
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
