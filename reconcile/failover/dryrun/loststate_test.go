package dryrun_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
)

func TestLostState(t *testing.T) {
	full := pg.PrimaryOnly{
		Databases: []pg.PrimaryOnlyObjects{
			{Database: "app", UnloggedTables: []pg.UnloggedTable{{Name: "public.cache", Size: 12 * pg.MB}, {Name: `public."Locked"`}}, TemporaryObjects: 3},
			{Database: "slow", Problem: "no response within 2s"},
		},
		ListeningSessions: 1, LockingSessions: 2,
	}
	var many pg.PrimaryOnly
	tables := make([]pg.UnloggedTable, 12)
	for i := range tables {
		tables[i] = pg.UnloggedTable{Name: fmt.Sprintf("public.t%d", i), Size: pg.MB}
	}
	many.Databases = []pg.PrimaryOnlyObjects{{Database: "app", UnloggedTables: tables}}

	unlogged := []string{"content of unlogged table public.cache in database app (12 MB)", `content of unlogged table public."Locked" in database app`}
	sessions := []string{
		"3 temporary objects in database app",
		"unknown for database slow: no response within 2s",
		"LISTEN of 1 session", "advisory locks of 2 sessions",
	}
	cases := []struct {
		name string
		lost []dryrun.LostState
		want []string
	}{
		{"a change of primary loses all unreplicated state", dryrun.LostWithPrimary(full), append(unlogged, sessions...)},
		{"unlogged tables survive a restart", dryrun.LostByRestart(full), sessions},
		{"a primary without unreplicated state loses nothing", dryrun.LostWithPrimary(pg.PrimaryOnly{}), nil},
		{"a primary that was not inspected may lose state", dryrun.LostByRestart(pg.PrimaryOnly{Problem: "its ramd is too old for that"}), []string{"unknown: its ramd is too old for that"}},
		{"tables beyond the limit are summarized", dryrun.LostWithPrimary(many)[10:], []string{"content of 2 more unlogged tables in database app (2.0 MB)"}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var got []string
			for _, x := range c.lost {
				got = append(got, x.Text)
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestManyUnresponsiveDatabasesAreSummarized(t *testing.T) {
	var found pg.PrimaryOnly
	for _, name := range []string{"d1", "d2", "d3", "d4"} {
		found.Databases = append(found.Databases, pg.PrimaryOnlyObjects{Database: name, Problem: "no response within 2s"})
	}
	if lost := dryrun.LostByRestart(found); len(lost) != 1 || lost[0].Text != "unknown for 4 databases, such as d1: no response within 2s" {
		t.Errorf("got %+v, want one entry for all four databases", lost)
	}
}
