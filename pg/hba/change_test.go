package hba

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestHBAPreserves(t *testing.T) {
	const app = "hostssl orders app 10.0.0.0/24 scram-sha-256"
	for _, c := range []struct {
		rule, before, after string
		want                bool
	}{
		{"a rule is appended", app, app + "; host all all all reject", true},
		{"a rule with the same method is inserted", app, "host all all 10.0.0.7/32 scram-sha-256; " + app, true},
		{"a rule for another network is inserted", app, "host all all 10.0.1.0/24 reject; " + app, true},
		{"a rule for another role is inserted", app, "host all other all reject; " + app, true},
		{"a rule is widened", app, "host all app,other 10.0.0.0/8 md5", true},
		{"a rule is written differently", app, "hostssl  orders app 10.0.0.0 255.255.255.0 scram-sha-256 # note", true},
		{"a rule that never matched is removed", app + "; hostssl orders app 10.0.0.7/32 cert", app, true},
		{"an exception stays", "host all all 10.0.0.7/32 reject; " + app, "host all all 10.0.0.7/32 reject; " + app, true},
		{"a rule is removed", app, "", false},
		{"a network is mistyped", app, "hostssl orders app 10.0.1.0/24 scram-sha-256", false},
		{"a network is narrowed", app, "hostssl orders app 10.0.0.0/25 scram-sha-256", false},
		{"TLS becomes required", "host orders app 10.0.0.0/24 scram-sha-256", app, false},
		{"the method changes", app, "hostssl orders app 10.0.0.0/24 cert", false},
		{"a rule for a group is inserted", app, "host all +staff all reject; " + app, false},
		{"a rule for a host name is inserted", app, "host all all .example.org reject; " + app, false},
		{"all does not include replication", "host replication app all md5", "host all app all md5", false},
	} {
		before, after := Parse(strings.Split(c.before, "; "), 17), Parse(strings.Split(c.after, "; "), 17)
		if got := after.Preserves(before); got != c.want {
			t.Errorf("%s: got %t, want %t", c.rule, got, c.want)
		}
	}
}

func TestHBAThatPreservesAnotherAdmitsItsClients(t *testing.T) {
	random := rand.New(rand.NewPCG(78, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	line := func() string {
		return strings.Join([]string{
			pick("host", "host", "hostssl", "hostnossl"), pick("all", "orders", "sameuser", "replication", "orders,app"),
			pick("all", "app", "+staff", "bob"), pick("all", "10.0.0.0/8", "10.0.0.0/24", "10.0.1.0/24"),
			pick(MethodSCRAM, MethodSCRAM, "password", MethodReject),
		}, " ")
	}
	groups := map[string][]string{"app": {"app", "staff"}, "bob": {"bob"}}
	preserving := 0
	for range 3000 {
		was := []string{line(), line(), line()}
		is := slices.Insert(slices.Clone(was), random.IntN(4), line())
		if i := random.IntN(8); i < len(is) {
			is = slices.Delete(is, i, i+1)
		}
		before, after := Parse(was, 17), Parse(is, 17)
		if !after.Preserves(before) {
			continue
		}
		preserving++
		for range 50 {
			c := Client{
				Role: pick("app", "bob"), Database: pick("orders", "app", "other", ""),
				Address: pick("10.0.0.1", "10.0.1.1", "10.9.0.1", "11.0.0.1"), Encryption: pg.Encryption(pick("", "tls")),
			}
			c.Replication = c.Database == ""
			had, has := before.Match(c, groups[c.Role])[0].Method, after.Match(c, groups[c.Role])[0].Method
			if had != MethodReject && has != had {
				t.Fatalf("%+v had %s with %q, and has %s with %q", c, had, was, has, is)
			}
		}
	}
	if preserving < 1000 {
		t.Errorf("only %d changes were found harmless", preserving)
	}
}
