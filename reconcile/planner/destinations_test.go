package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const pgBackRestCommand = "pgbackrest --stanza=demo archive-push %p"

func TestPlanWarnsOfDestinations(t *testing.T) {
	unchanged := func(*spec.Cluster) {}
	noArchive := func(c *spec.Cluster) { c.Archive = nil }
	for _, rule := range []struct {
		name         string
		before, next func(*spec.Cluster)
		want         string // empty if no warning may mention WAL or pgBackRest
	}{
		{"pgBackRest needs an option", noArchive, unchanged, "add archive-mode-check=n"},
		{"a corrected command continues", unchanged, func(c *spec.Cluster) { c.Postgres.Parameters["archive_command"] += " " }, ""},
		{"a new repository takes nothing away", func(c *spec.Cluster) { c.Archive.CopyTo = nil }, unchanged, ""},
		{"a repository is removed", unchanged, func(c *spec.Cluster) { c.Archive.CopyTo = nil }, "repository offsite gets no more WAL"},
		{"the command is removed", unchanged, func(c *spec.Cluster) { c.Postgres.Parameters = nil }, "archive_command gets no more WAL"},
		{"PostgreSQL runs the command again", unchanged, noArchive, "archive_command gets its backlog from the previous archive"},
		{"PostgreSQL does not run it without archive_mode", unchanged, func(c *spec.Cluster) {
			c.Archive = nil
			delete(c.Postgres.Parameters, "archive_mode")
		}, "because archive_mode is off"},
		{"a major upgrade", unchanged, func(c *spec.Cluster) { c.Postgres.Version++ }, "pgbackrest stanza-upgrade"},
		{"the archive moves", unchanged, func(c *spec.Cluster) { c.Repositories[0].URL += "2" }, "repository offsite gets its backlog"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			newSpec := func(change func(*spec.Cluster)) *spec.Cluster {
				c := reconciletest.MustSpec(t, "a b c")
				c.Repositories = []spec.Repository{{Name: "main", URL: "file:///main"}, {Name: "offsite", URL: "file:///offsite"}}
				c.Archive = &spec.Archive{Repository: "main", CopyTo: []string{"offsite"}}
				c.Postgres.Parameters = map[string]string{"archive_mode": "on", "archive_command": pgBackRestCommand}
				change(c)
				return c
			}
			w := reconciletest.ConvergedWorld(t, "a b c")
			rec := *w.Record
			rec.Spec = newSpec(rule.before)
			got := strings.Join(planner.Diff(newSpec(rule.next), &rec, w.Observed()).Warnings, "\n")
			if !strings.Contains(got, rule.want) || rule.want == "" && (strings.Contains(got, "WAL") || strings.Contains(got, "pgBackRest")) {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestAReleaseWarnsThatADestinationGetsNoMoreWAL(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; archive; archive_command=true")
	rec, before, archive := *w.Record, *w.Record.Spec, *w.Record.Spec.Archive
	before.Repositories = append(slices.Clone(before.Repositories), spec.Repository{Name: "offsite", URL: "file:///offsite"})
	archive.CopyTo = []string{"offsite"}
	before.Archive, rec.Spec = &archive, &before
	next := before
	next.ReleaseTo = spec.ReleaseToService
	plan := planner.Diff(&next, &rec, w.Observed())
	for _, want := range []string{"archive_command gets no more WAL after the release", "repository offsite gets no more WAL"} {
		if !strings.Contains(strings.Join(plan.Warnings, "\n"), want) {
			t.Errorf("want %q; warnings: %q; blocked: %+v", want, plan.Warnings, plan.Blocked)
		}
	}
}

func TestAdoptionWithAnArchiveBlockKeepsTheCommand(t *testing.T) {
	for _, rule := range []struct {
		name       string
		parameters map[string]string
		rejected   bool
	}{
		{"a spec without the command is rejected", nil, true},
		{"the imported parameters keep it", map[string]string{"archive_mode": "on", "archive_command": pgBackRestCommand}, false},
		{"an operator may stop it", map[string]string{"archive_command": ""}, false},
	} {
		t.Run(rule.name, func(t *testing.T) {
			c := newAdoption(t)
			desired := *c.rec.Spec
			desired.Repositories = []spec.Repository{{Name: "main", URL: "file:///main"}}
			desired.Archive, desired.Postgres.Parameters = &spec.Archive{Repository: "main"}, rule.parameters
			c.obs.HostChecks = map[string]state.HostCheck{"a": {Existing: &pg.ExistingServer{
				Settings: []pg.RunningSetting{{Name: "archive_command", Value: pgBackRestCommand}, {Name: "archive_mode", Value: "on"}},
			}}}
			plan := planner.Diff(&desired, c.rec, c.obs)
			leavesGap := func(b planner.Blocker) bool { return b.Rejected && strings.Contains(b.Reason, "leave a gap") }
			if got := slices.ContainsFunc(plan.Blocked, leavesGap); got != rule.rejected {
				t.Errorf("rejected: %t, %+v", got, plan.Blocked)
			}
		})
	}
}

func TestPostgreSQLDoesNotRunTheCommandOfACopy(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; archive_mode=on; archive_command=true")
	rec := *w.Record
	rec.UnconfirmedCopy = true
	steps := planner.Diff(rec.Spec, &rec, w.Observed()).Steps
	if text := fmt.Sprint(steps); !strings.Contains(text, "archive_command") {
		t.Errorf("no step replaces the command: %s", text)
	}
}
