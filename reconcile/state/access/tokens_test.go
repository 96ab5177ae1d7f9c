package access

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

var start = time.Date(2026, 12, 24, 1, 0, 0, 0, time.UTC)

func secretOf(text string) Secret { return Secret{Hash: HashOf(text), CAID: "of " + text} }

// changed applies changes at intervals of one minute.
func changed(t *testing.T, ts Tokens, changes ...Change) Tokens {
	t.Helper()
	for i, c := range changes {
		var err error
		if ts, err = ts.Changed(c, start.Add(time.Duration(i)*time.Minute), "ann@host"); err != nil {
			t.Fatal(err)
		}
	}
	return ts
}

func create(name string, role Role, secret string, validFor time.Duration) Change {
	return Change{Create: &Create{Name: name, Role: role, Secret: secretOf(secret), ValidFor: validFor}}
}

func rotate(name, secret string, keepOld time.Duration) Change {
	return Change{Rotate: &Rotate{Name: name, Secret: secretOf(secret), KeepOld: keepOld}}
}

func TestHolder(t *testing.T) {
	permanent := create("ci", Operator, "s1", 0)
	expiring := create("ci", Operator, "s1", time.Hour)
	for _, c := range []struct {
		rule    string
		changes []Change
		secret  string
		after   time.Duration
		want    string // the role, or a substring of the error
	}{
		{"a token has its role", []Change{permanent}, "s1", 24 * time.Hour, "operator"},
		{"an unknown secret has no role", []Change{permanent}, "s2", 0, ErrUnknown.Error()},
		{"an empty secret has no role", []Change{permanent}, "", 0, ErrUnknown.Error()},
		{"the hash of a secret has no role", []Change{permanent}, HashOf("s1"), 0, ErrUnknown.Error()},
		{"a token is valid until it expires", []Change{expiring}, "s1", time.Hour - 1, "operator"},
		{"an expired token is invalid", []Change{expiring}, "s1", time.Hour, "expired at"},
		{"a revoked token is invalid", []Change{permanent, {Revoke: "ci"}}, "s1", time.Minute, "was revoked"},
		{"the new secret is valid after a rotation", []Change{permanent, rotate("ci", "s2", time.Hour)}, "s2", time.Minute, "operator"},
		{"the old secret is valid during the grace period", []Change{permanent, rotate("ci", "s2", time.Hour)}, "s1", time.Hour, "operator"},
		{"the old secret is invalid after the grace period", []Change{permanent, rotate("ci", "s2", time.Hour)}, "s1", time.Hour + time.Minute, "was replaced"},
		{"the old secret is invalid without a grace period", []Change{permanent, rotate("ci", "s2", 0)}, "s1", time.Minute, "was replaced"},
		{"the grace period does not extend the old secret's lifetime", []Change{expiring, rotate("ci", "s2", 24*time.Hour)}, "s1", time.Hour, "was replaced"},
		{"a rotated token gets the same lifetime again", []Change{expiring, rotate("ci", "s2", 0)}, "s2", time.Hour + time.Minute - 1, "operator"},
		{"a rotated token expires too", []Change{expiring, rotate("ci", "s2", 0)}, "s2", time.Hour + time.Minute, "expired at"},
		{"a rotation renews an expired token", []Change{create("ci", Viewer, "s1", time.Second), rotate("ci", "s2", 0)}, "s2", time.Minute, "viewer"},
		{"revocation invalidates both secrets", []Change{permanent, rotate("ci", "s2", time.Hour), {Revoke: "ci"}}, "s1", 2 * time.Minute, "was revoked"},
		{"the name can be used again", []Change{permanent, {Revoke: "ci"}, create("ci", Viewer, "s3", 0)}, "s3", time.Hour, "viewer"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			holder, err := changed(t, nil, c.changes...).Holder(c.secret, start.Add(c.after))
			got := string(holder.Role)
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) || err != nil && holder.Role != "" {
				t.Errorf("%+v, %v, want %q", holder, err, c.want)
			}
			if !errors.Is(err, ErrUnknown) && holder.Token != "ci" {
				t.Errorf("the token is called %q", holder.Token)
			}
		})
	}
}

func TestInvalidTokenChangesAreRejected(t *testing.T) {
	ts := changed(t, nil, create("ci", Viewer, "s1", 0))
	for _, c := range []struct {
		rule   string
		change Change
		want   error
	}{
		{"a duplicate name", create("ci", Admin, "s2", 0), ErrNameTaken},
		{"no name", create("", Admin, "s2", 0), ErrInvalid},
		{"the name of ramd's token", create(AdminToken, Viewer, "s2", 0), ErrInvalid},
		{"a name that could forge a log line", create("ci\nann", Viewer, "s2", 0), ErrInvalid},
		{"a name that looks like a flag", create("-ci", Viewer, "s2", 0), ErrInvalid},
		{"an unknown role", create("x", "root", "s2", 0), ErrInvalid},
		{"no role", create("x", "", "s2", 0), ErrInvalid},
		{"a negative lifetime", create("x", Viewer, "s2", -1), ErrInvalid},
		{"rotating an unknown token", rotate("x", "s2", 0), ErrNoToken},
		{"revoking an unknown token", Change{Revoke: "x"}, ErrNoToken},
		{"an empty change", Change{}, ErrNoToken},
	} {
		t.Run(c.rule, func(t *testing.T) {
			if _, err := ts.Changed(c.change, start, ""); !errors.Is(err, c.want) {
				t.Errorf("%v, want %v", err, c.want)
			}
		})
	}
}

func TestTheListOfTokensIsBounded(t *testing.T) {
	var ts Tokens
	for i := range 300 {
		name := fmt.Sprint("t", i)
		ts = changed(t, ts, create(name, Viewer, name, 0), Change{Revoke: name})
	}
	if len(ts) != maxRevoked || ts[maxRevoked-1].Name != "t299" {
		t.Errorf("%d revoked tokens are kept, and the last one is %s", len(ts), ts[len(ts)-1].Name)
	}
	for i := range maxTokens {
		ts = changed(t, ts, create(fmt.Sprint("v", i), Viewer, "x", 0))
	}
	if _, err := ts.Changed(create("one-more", Viewer, "x", 0), start, ""); !errors.Is(err, ErrInvalid) {
		t.Errorf("more than %d tokens: %v", maxTokens, err)
	}
}

func TestRolesIncludeTheLessPrivilegedOnes(t *testing.T) {
	for i, role := range Roles() {
		for j, needed := range Roles() {
			if role.Includes(needed) != (i >= j) {
				t.Errorf("%s includes %s: %v", role, needed, i < j)
			}
		}
		if Role("").Includes(role) || role.Includes("") || Role("root").Includes(role) {
			t.Errorf("a role that does not exist is compared with %s", role)
		}
	}
}
