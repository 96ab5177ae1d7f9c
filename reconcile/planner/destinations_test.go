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

func TestPlanWarnsOfTheIsolation(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; archive; archive_command=true")
	restoring := *w.Record.Spec
	restoring.Bootstrap = &spec.Bootstrap{Restore: &spec.Restore{Repository: "main"}}
	for _, rule := range []struct {
		name   string
		change func(*state.Record)
		want   bool
	}{
		{"before the restore", func(r *state.Record) { r.SystemID = 0 }, true},
		{"until the claim", func(r *state.Record) { r.UnconfirmedCopy = true }, true},
		{"not afterwards", func(*state.Record) {}, false},
	} {
		rec := *w.Record
		rule.change(&rec)
		plan := planner.Diff(&restoring, &rec, w.Observed())
		if got := strings.Contains(strings.Join(plan.Warnings, "\n"), "ramctrl backup claim"); got != rule.want {
			t.Errorf("%s, the warnings are %q; blocked: %+v", rule.name, plan.Warnings, plan.Blocked)
		}
	}
}

func TestTheBacklogOfAnEndedArchiveIsKeptUntilItIsSent(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; archive; archive_command=true")
	do := func(rec *state.Record, cmd state.Command) *state.Record {
		next, err := state.Transition(rec, cmd)
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	accept := func(rec *state.Record, change func(*spec.Cluster)) *state.Record {
		next := *rec.Spec
		change(&next)
		return do(rec, state.Command{AcceptSpec: &state.AcceptSpec{Base: rec.Revision, Spec: &next}})
	}
	ended := accept(w.Record, func(c *spec.Cluster) { c.Archive = nil })
	reports := w.Observed()
	primary := reports.Nodes[ended.Primary]
	primary.Report.DrainedArchives = []uint64{w.Record.Revision}
	reports.Nodes[ended.Primary] = primary

	for _, rule := range []struct {
		name    string
		rec     *state.Record
		pending bool
	}{
		{"after the removal", ended, true},
		{"after another revision", accept(ended, func(c *spec.Cluster) { c.Protect = []string{} }), true},
		{"without the destination", accept(ended, func(c *spec.Cluster) { c.Postgres.Parameters = nil }), false},
		{"after the primary's report", do(ended, state.Command{Progress: &state.Progress{
			DrainedArchives: state.DrainedArchives(ended, reports),
		}}), false},
	} {
		if got := rule.rec.DestinationsServedBy(w.Record.Spec.ArchiveURL()); (len(got) > 0) != rule.pending {
			t.Errorf("%s, retention keeps WAL for %v", rule.name, got)
		}
		release := *rule.rec.Spec
		release.ReleaseTo = spec.ReleaseToService
		blocked := fmt.Sprint(planner.Diff(&release, rule.rec, w.Observed()).Blocked)
		if strings.Contains(blocked, "archive_command lacks WAL") != rule.pending {
			t.Errorf("%s, a release has the blockers %s", rule.name, blocked)
		}
	}
	if resumed := accept(ended, func(c *spec.Cluster) { c.Archive = w.Record.Spec.Archive }); len(resumed.EndedArchives) > 0 {
		t.Errorf("an archive that is used again is still drained: %+v", resumed.EndedArchives)
	}
}
