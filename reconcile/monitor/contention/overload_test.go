package contention

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
)

func TestStatementsLoseTheirLiterals(t *testing.T) {
	for statement, want := range map[string]string{
		"UPDATE t1 SET b = b + -42\n WHERE aid = 7;":         "UPDATE t1 SET b = b + ? WHERE aid = ?",
		`SELECT "it's", größe$1 FROM t WHERE a IN (1,$2, 3)`: `SELECT "it's", größe$1 FROM t WHERE a IN (?)`,
		"SELECT 1.5e-3, .5, 0xBEEF, 1_000, '', 'it''s' AS a": "SELECT ? AS a",
		`SELECT '\x01', E'a\'secret', 'secret'`:              "SELECT ?, E...",
		`SELECT 'a''\', 'secret'`:                            "SELECT ?...",
		"SELECT $$it's$$ || $a$ $$ secret $a$ FROM t":        "SELECT ? || ? FROM t",
		"/* a /* it's */ secret */ SELECT -- it's\r'secret'": "SELECT ?",
		"SET app.key = secret; TABLE t":                      "SET ?; TABLE t",
		`TABLE t; alter role a set k = "x;secret"`:           "TABLE t; alter role ?",
		`ALTER ROUTINE "set;" SET k TO "secret"`:             `ALTER ROUTINE "set;" SET ?`,
		"create or replace function f() set k = secret as 1": "create or replace function f() set ?",
		"CREATE PROCEDURE reset(); UPDATE t SET a = b":       "CREATE PROCEDURE reset(); UPDATE t SET a = b",
		"SELECT 'truncated":                                  "SELECT ...",
		"DO $body$ truncated":                                "DO ?",
		"SELECT /*/ truncated":                               "SELECT",
		"TABLE \"\x1b[2J\xff\"":                              `TABLE " [2J_"`,
	} {
		if got := WithoutLiterals(statement, maxStatementLength); got != want {
			t.Errorf("%q: got %q, want %q", statement, got, want)
		}
	}
}

func TestOverload(t *testing.T) {
	now := time.Unix(1000, 0)
	// phase is a number of equal samples of a server with two processors.
	type phase struct {
		samples, sessions int
		age               time.Duration
		wait              string
		rate              int64
	}
	usual := phase{6, 16, time.Millisecond, "", 2000}
	scans := phase{4, 8, 50 * time.Millisecond, "IO:DataFileRead", 40}
	for _, rule := range []struct {
		name   string
		phases []phase
		want   string
	}{
		{"short statements at full speed", []phase{usual}, ""},
		{"short waits for a hot row", []phase{{6, 16, 100 * time.Millisecond, "Lock:tuple", 200}}, ""},
		{"one long statement per processor", []phase{{6, 2, time.Hour, "", 0}}, ""},
		{"sessions that sleep", []phase{{6, 8, time.Hour, "Timeout:PgSleep", 0}}, ""},
		{"commits that wait", []phase{{6, 8, time.Second, "IPC:SyncRep", 0}}, ""},
		{"a burst", []phase{usual, {3, 8, time.Second, "", 8}}, ""},
		{"an overload that has ended", []phase{scans, usual}, ""},
		{"long waits for a hot row", []phase{{4, 80, time.Second, "Lock:tuple", 80}}, "warning: it is overloaded by up to 80"},
		{"a collapse stays an error", []phase{usual, scans, scans, scans}, "error: it is overloaded by up to 8 active " +
			"sessions, and transactions have fallen from 2000 to 40 per second; the top wait event is IO:DataFileRead, " +
			"and the top statement, in database shop, is `SELECT ?`"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			var load Load
			s := Sample{CPUs: 2, At: now}
			for _, p := range rule.phases {
				b := pg.Backend{Type: pg.BackendClient, State: "active", Database: "shop", Statement: "SELECT 1"}
				b.StateChanged = now.Add(-p.age)
				b.WaitType, b.WaitEvent, _ = strings.Cut(p.wait, ":")
				s.Activity = pg.Activity{At: now, Backends: slices.Repeat([]pg.Backend{b}, p.sessions)}
				s.Activity.Backends[0].Statement = "VACUUM"
				for range p.samples {
					s.At = s.At.Add(10 * time.Second)
					s.Commits += 10 * p.rate
					load, _ = load.Next(s)
					load, _ = load.Next(s) // an early sample does not count
				}
			}
			got := ""
			for _, c := range load.Conditions() {
				got += fmt.Sprintf("%s: %s", c.Severity, c.Message)
			}
			if !strings.HasPrefix(got, rule.want) || (got == "") != (rule.want == "") {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestOrdinaryWorkDoesNotHideAnOverload(t *testing.T) {
	samples := []Work{
		{At: time.Unix(0, 0), Sessions: 9, Statement: "a", Wait: "CPU"},
		{At: time.Unix(10, 0), Sessions: 4, Statement: "b", Wait: "IO:DataFileRead", Overloaded: true},
		{At: time.Unix(70, 0), Sessions: 1, Statement: "c", Wait: "CPU"},
	}
	if diff := cmp.Diff(samples[1:], Periods(samples)); diff != "" {
		t.Error(diff)
	}
}

func TestTheSamplingSessionIsNoWork(t *testing.T) {
	own := pg.Backend{Type: pg.BackendClient, State: "active", User: "postgres", Application: "ramd"}
	_, work := Load{}.Next(Sample{At: time.Unix(1000, 0), Activity: pg.Activity{Backends: []pg.Backend{own}}})
	if work.Sessions != 0 {
		t.Errorf("an idle server has the work %+v", work)
	}
}
