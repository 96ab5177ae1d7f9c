package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"strings"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/reconcile/state/access"
)

// client is the sender of a request.
type client struct {
	access.Holder
	// These are empty until the body is decoded.
	claim   string // the unverified identity
	subject string // the objects that the request names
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

// RequireAdmin returns an *Error with status 403 unless the sender of the request with this context has the role admin.
// action is the subject of the message, such as "canceling a restore".
func RequireAdmin(ctx context.Context, action string) error {
	holder := HolderIn(ctx)
	if holder.Role.Includes(Admin) {
		return nil
	}
	return Errorf(http.StatusForbidden, "%s needs a token with the role %s, and token %s has the role %s",
		action, Admin, holder.Token, holder.Role)
}

// authorizeFields calls RequireAdmin for each field of a request that is set and has the tag admin, whose value is the
// action. request is a pointer.
func authorizeFields(ctx context.Context, request any) error {
	v := reflect.ValueOf(request).Elem()
	if v.Kind() != reflect.Struct {
		return nil
	}
	for field, value := range v.Fields() {
		if action := field.Tag.Get("admin"); action != "" && !value.IsZero() {
			if err := RequireAdmin(ctx, action); err != nil {
				return err
			}
		}
	}
	return nil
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

// setSubject stores the fields of a request that are set and have the tag audit, whose value is the noun for the field.
// A boolean field is stored as its noun alone. request is a pointer.
func (c *client) setSubject(request any) {
	v := reflect.ValueOf(request).Elem()
	if v.Kind() != reflect.Struct {
		return
	}
	var parts []string
	for field, value := range v.Fields() {
		noun := field.Tag.Get("audit")
		if noun == "" || value.IsZero() {
			continue
		}
		if value.Kind() == reflect.Bool {
			parts = append(parts, noun)
			continue
		}
		text := fmt.Sprint(value.Interface())
		if list, isList := value.Interface().([]string); isList {
			text = strings.Join(list, ", ")
		}
		parts = append(parts, noun+" "+text)
	}
	c.subject = strings.Join(parts, "; ")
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

// UserHeader has ClientConfig.User, escaped as in a URL's query.
const UserHeader = "X-Ram-User"

// ClaimOf returns the unverified author of a request: the field By once the route has decoded the body, or else the
// UserHeader. It is empty if the request has neither.
func ClaimOf(r *http.Request) string {
	user, _ := url.QueryUnescape(r.Header.Get(UserHeader)) // a malformed header names nobody
	return cmp.Or(clientIn(r.Context()).claim, user)
}

// SubjectIn returns the objects that the request with this context names in its body, such as "commit 3f9c2a1". It is
// empty until the route has decoded the body.
func SubjectIn(ctx context.Context) string { return clientIn(ctx).subject }
