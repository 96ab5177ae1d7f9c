package pooling_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

// parseProbes parses probe results such as "a primary 100 1, b standby 90, c -": the node, its role, its start time,
// and the timeline of a primary. A minus stands for a server that does not respond.
func parseProbes(t *testing.T, text string) []pooling.Observation {
	t.Helper()
	var list []pooling.Observation
	for part := range strings.SplitSeq(text, ", ") {
		var s pooling.Observation
		var role string
		var timeline uint32
		n, _ := fmt.Sscan(part, &s.Node, &role, &s.Started, &timeline)
		if n < 2 {
			t.Fatalf("invalid probe result %q", part)
		}
		s.Primary, s.Timeline = role == "primary", pg.Timeline(timeline)
		list = append(list, s)
	}
	return list
}

func TestClientsAreRoutedToTheNewPrimary(t *testing.T) {
	const before = "a primary 100 1, b standby 90, c standby 95"
	for _, c := range []struct{ rule, before, now, next, fallback string }{
		{"no new primary while the old one is still running", before, before, "", "a"},
		{"no new primary before a promotion", before, "a -, b standby 90, c standby 95", "", "a"},
		{"the promoted standby", before, "a -, b primary 90 2, c standby 95", "b", "b"},
		{"the promoted standby, even if the old primary has returned", before, "a standby 200, b primary 90 2, c standby 95", "b", "b"},
		{"a restarted primary", before, "a primary 200 1, b standby 90, c standby 95", "a", "a"},
		{"not a server that was promoted manually before the hold", "a primary 100 1, c primary 95 2", "a -, c primary 95 2", "", "c"},
		{"the server that was promoted last", before, "b primary 90 2, c primary 95 3", "c", "c"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			seen := parseProbes(t, c.now)
			next, found := pooling.NewHold(parseProbes(t, c.before)).NewPrimary(seen)
			if next.Node != c.next || found != (c.next != "") {
				t.Errorf("new primary %q, want %q", next.Node, c.next)
			}
			if last := pooling.Fallback(seen, pooling.Server{Node: "a"}); last.Node != c.fallback {
				t.Errorf("after the timeout: server %q, want %q", last.Node, c.fallback)
			}
		})
	}
}

func TestClientsOfAServerThatWasReplacedAreNotHeld(t *testing.T) {
	for _, c := range []struct {
		rule, seen string
		want       bool
	}{
		{"it is the primary", "a primary 100 1, b standby 90", false},
		{"it does not respond, and no standby is promoted yet", "a -, b standby 90", false},
		{"it has failed, and b is promoted", "a -, b primary 90 2", true},
		{"it is a standby of b now", "a standby 200, b primary 90 2", true},
		{"its probe is still pending", "b primary 90 2", false},
		{"b was promoted manually while it is still a primary", "a primary 100 1, b primary 90 2", false},
	} {
		if got := pooling.Replaced(parseProbes(t, c.seen), pooling.Server{Node: "a"}); got != c.want {
			t.Errorf("%s: %v", c.rule, got)
		}
	}
}

func TestConfigurationFitsTheVersion(t *testing.T) {
	c := pooling.Config{Host: "10.0.0.1", Pooler: spec.NewPooler(), Dir: "/run/x", Certificate: "/c", Key: "/k", CAFile: "/ca"}
	to := pooling.Server{Node: "b", Host: "10.0.0.2", Port: 5433}
	const prepared = "max_prepared_statements = 200\n"
	for version, want := range map[string]bool{"PgBouncer 1.18.0\nlibevent 2.1": false, "PgBouncer 1.21.0": true, "PgBouncer 1.26.1\n": true} {
		v, err := pooling.ParseVersion(version)
		if err != nil {
			t.Fatal(err)
		}
		text := c.Text(to, v)
		if strings.Contains(text, prepared) != want {
			t.Errorf("%q: %s", version, text)
		}
		for _, line := range []string{
			"* = host=10.0.0.2 port=5433 auth_user=ram_pooler\n", "listen_port = 6432\n", "server_tls_sslmode = verify-full\n",
			"client_tls_sslmode = allow\n", "client_tls_ca_file = /ca\n", "tcp_keepidle = 10\n",
			"server_login_retry = 0.1\n",
		} {
			if !strings.Contains(text, line) {
				t.Errorf("%q is not in\n%s", line, text)
			}
		}
	}
	c.Reads = true
	if text := c.Text(to, pooling.Version{Major: 1, Minor: 18}); strings.Contains(text, "tcp_user_timeout =") {
		t.Errorf("the read port would disconnect a slow reader:\n%s", text)
	}
	if _, err := pooling.ParseVersion("bash: pgbouncer: command not found"); err == nil {
		t.Error("an error message was parsed as a version")
	}
}

func TestPoolersRequireTLSWhenPostgreSQLDoes(t *testing.T) {
	for _, test := range []struct {
		hba  string // its lines, separated by semicolons
		want bool
	}{
		{"", false},
		{"hostssl all all 0.0.0.0/0 scram-sha-256", true},
		{"hostssl all all all scram-sha-256; hostnossl all all all reject; local all all peer", true},
		{"hostssl all app all scram-sha-256; host all ann 10.0.0.1/32 scram-sha-256", false},
		{"host all all all scram-sha-256", false},
		{"hostssl all all all scram-sha-256; hostnossl all all all reject # no clear text", true},
		{"hostssl all all all scram-sha-256; host all all all scram-sha-256 # was reject", false},
	} {
		if got := pooling.RequiresTLS(strings.Split(test.hba, "; ")); got != test.want {
			t.Errorf("%q: %v", test.hba, got)
		}
	}
	c := pooling.Config{Pooler: spec.NewPooler(), Certificate: "/c", Key: "/k", RequireTLS: true}
	if text := c.Text(pooling.Server{}, pooling.Version{Major: 1, Minor: 18}); !strings.Contains(text, "client_tls_sslmode = require\n") {
		t.Error(text)
	}
}

func TestAPlannedChangeCanBePostponedForTransactions(t *testing.T) {
	p, app := spec.NewPooler(), pooling.OpenTransaction{Pooler: "b", Client: "10.0.0.9", User: "app", Database: "shop", PID: 7, Since: time.Unix(0, 0)}
	if got := pooling.AbortReason(p, "a", []pooling.OpenTransaction{app}); got != "" {
		t.Errorf("by default: %s", got)
	}
	p.HoldTimeoutAction = spec.HoldFail
	unknown := pooling.OpenTransaction{Pooler: "c"}
	const one = "user app in database shop on node a (pid 7) since 1970-01-01T00:00:00Z, from 10.0.0.9 through the pooler of node b"
	for _, c := range []struct {
		open []pooling.OpenTransaction
		want string
	}{
		{nil, ""},
		{[]pooling.OpenTransaction{app}, one + "; let them finish"},
		{[]pooling.OpenTransaction{unknown, app}, "(2s): at the pooler of node c; " + one},
		{[]pooling.OpenTransaction{app, app, app, app, app}, one + "; and 2 more; let them finish"},
	} {
		if got := pooling.AbortReason(p, "a", c.open); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%d transactions: %q does not contain %q", len(c.open), got, c.want)
		}
	}
}
