package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
)

// changeLines formats changes with one line for each attribute: ~ updated, + created, - destroyed.
func changeLines(changes []planner.Change) string {
	signs := map[planner.Action]string{
		planner.ActionCreate: "+", planner.ActionUpdate: "~", planner.ActionDestroy: "-",
	}
	var lines []string
	for _, c := range changes {
		for _, a := range c.Attributes {
			line := fmt.Sprintf("%s%s %s: %s -> %s", signs[c.Action], signs[a.Action], c.Object+" "+a.Name, a.Old, a.New)
			if a.Derived {
				line += " (derived)"
			}
			if a.Forces != "" {
				line += " # " + a.Forces
			}
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return strings.Join(lines, "\n")
}

// hbaLines returns the notation for one line of hba for each of some databases.
func hbaLines(databases string) string {
	return "hba local " + strings.ReplaceAll(databases, " ", " all md5; hba local ") + " all md5"
}

func TestChangesShowTheirDisruption(t *testing.T) {
	for _, rule := range []struct{ name, before, after, want string }{
		{"nothing", "a b", "a b", ""},
		{"a reload", "a b; work_mem=1MB", "a b; work_mem=2MB", "~~ postgres parameters.work_mem: 1MB -> 2MB # reload"},
		{"a restart", "a b", "a b; shared_buffers=1GB", "~+ postgres parameters.shared_buffers:  -> 1GB # restart"},
		{"a restart in any spelling", "a b", "a b; Max_Connections=50", "~+ postgres parameters.Max_Connections:  -> 50 # restart"},
		{"back to the default", "a b; max_connections=50", "a b", "~- postgres parameters.max_connections: 50 ->  # restart"},
		{"a value that ramd sets anyway", "a b", "a b; wal_log_hints=true", "~+ postgres parameters.wal_log_hints:  -> true"},
		{"a repeated default", "a b", "a b; huge_pages=try", "~+ postgres parameters.huge_pages:  -> try # reload"},
		{"a repeated default of a limit", "a b", "a b; max_connections=100", "~+ postgres parameters.max_connections:  -> 100 # reload"},
		{
			"another spelling", "a b; shared_buffers=1GB", "a b; shared_buffers=1024MB",
			"~~ postgres parameters.shared_buffers: 1GB -> 1024MB # reload",
		},
		{"one node", "a b", "a(shared_buffers=1GB) b", "~+ node a parameters.shared_buffers:  -> 1GB # restart"},
		{"the port", "a b", "a b(port=6000)", "~~ node b ports.postgres: 5432 -> 6000 # restart"},
		{"a line of pg_hba.conf", "a b", "a b; hba host all all 10.0.0.0/8 md5", "~+ postgres hba[0]:  -> host all all 10.0.0.0/8 md5 # reload"},
		{"a deleted line", "a b; " + hbaLines("x y z"), "a b; " + hbaLines("x z"), "~- postgres hba[1]: local y all md5 ->  # reload"},
		{"an inserted line", "a b; " + hbaLines("x z"), "a b; " + hbaLines("y x z"), "~+ postgres hba[0]:  -> local y all md5 # reload"},
		{"one of two equal lines", "a b; " + hbaLines("x y x z"), "a b; " + hbaLines("y x z"), "~- postgres hba[0]: local x all md5 ->  # reload"},
		{"a changed line", "a b; " + hbaLines("x y z"), "a b; " + hbaLines("x w z"), "~~ postgres hba[1]: local y all md5 -> local w all md5 # reload"},
		{
			"a moved line", "a b; " + hbaLines("x y z"), "a b; " + hbaLines("y z x"),
			"~- postgres hba[0]: local x all md5 ->  # reload\n~+ postgres hba[2]:  -> local x all md5 # reload",
		},
		{"a priority", "a b", "a b(priority=1)", "~~ node b priority: 100 -> 1"},
		{"the number of synchronous standbys", "a b c", "a b c; k=2", "~~ replication sync_standbys: 1 -> 2"},
		{"a parameter with a password", "a b; my.password=one", "a b; my.password=two", "~~ postgres parameters.my.password: (sensitive) -> (sensitive) # reload"},
		{"a line of pg_hba.conf with a password", "a b", "a b; hba host all all all ldap ldapbindpasswd=x", "~+ postgres hba[0]:  -> (sensitive) # reload"},
		{"a connection string with a password", "a b; my.dsn=password=x", "a b", "~- postgres parameters.my.dsn: (sensitive) ->  # reload"},
		{"password_encryption is not sensitive", "a b", "a b; password_encryption=md5", "~+ postgres parameters.password_encryption:  -> md5 # reload"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, rule.before)
			plan := planner.Diff(reconciletest.MustSpec(t, rule.after), w.Record, w.Observed())
			if diff := cmp.Diff(rule.want, changeLines(plan.Changes)); diff != "" {
				t.Error(diff)
			}
			for _, c := range plan.Changes {
				for _, a := range c.Attributes {
					if a.Sensitive != strings.Contains(a.Old+a.New, "(sensitive)") {
						t.Errorf("%s: sensitive %v, shown %q -> %q", a.Name, a.Sensitive, a.Old, a.New)
					}
				}
			}
		})
	}
}

func TestANewObjectListsOnlyNonDefaultAttributes(t *testing.T) {
	w := sim.New(1, reconciletest.MustSpec(t, "a b"))
	plan := planner.Diff(reconciletest.MustSpec(t, "a b(priority=50)"), w.Record, w.Observed())
	want := []string{
		"postgres.version", "node a.host", "node a.id", "node b.host", "node b.id", "node b.priority",
	}
	var got []string
	for _, c := range plan.Changes {
		for _, a := range c.Attributes {
			if !strings.HasPrefix(a.Name, "parameters.") && !strings.HasPrefix(a.Name, "hba[") {
				got = append(got, c.Object+"."+a.Name)
			}
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestObjectsAreListedClusterFirstThenNodesByID(t *testing.T) {
	w := sim.New(1, reconciletest.MustSpec(t, "b(id=2) a(id=1)"))
	want := reconciletest.MustSpec(t, "b(id=2) a(id=1)")
	want.Protect, want.Replication.MaxLag, want.Failover.Automatic = []string{"none"}, 0, false
	plan := planner.Diff(want, w.Record, w.Observed())
	var objects []string
	for _, c := range plan.Changes {
		objects = append(objects, c.Object)
	}
	if diff := cmp.Diff([]string{"cluster", "postgres", "replication", "failover", "node a", "node b"}, objects); diff != "" {
		t.Error(diff)
	}
	w = reconciletest.ConvergedWorld(t, "a b c")
	plan = planner.Diff(reconciletest.MustSpec(t, "a b"), w.Record, w.Observed())
	if len(plan.Changes) != 1 || plan.Changes[0].Object != "node c" || plan.Changes[0].Action != planner.ActionDestroy {
		t.Errorf("removing a node: %+v", plan.Changes)
	}
	if !plan.Summary.Destructive || plan.Summary.Destroy != 1 {
		t.Errorf("summary %+v", plan.Summary)
	}
}

func TestRemovingANodeDoesNotChangeTheOthers(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c d")
	next := *w.Record.Spec
	next.Nodes = slices.Clone(next.Nodes)
	next.Nodes = slices.Delete(next.Nodes, 2, 3)
	next.Nodes[2].ID = 3 // the position of d in the new file
	for _, c := range planner.Diff(&next, w.Record, w.Observed()).Changes {
		if c.Object != "node c" {
			t.Errorf("got change %+v, want only a change of node c", c)
		}
	}
	next.Nodes[0].ID, next.Nodes[1].ID = 2, 1
	if got := changeLines(planner.Diff(&next, w.Record, w.Observed()).Changes); !strings.Contains(got, "~~ node a id: 1 -> 2") {
		t.Errorf("the reordering is not shown: %s", got)
	}
}

func TestLinesOfPgHBAKeepTheirOrder(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	desired := reconciletest.MustSpec(t, "a b")
	for i := range 12 {
		desired.Postgres.HBA = append(desired.Postgres.HBA, fmt.Sprintf("host all all 10.0.%d.0/24 md5", i))
	}
	var shown []string
	for _, a := range planner.Diff(desired, w.Record, w.Observed()).Changes[0].Attributes {
		shown = append(shown, a.New)
	}
	if diff := cmp.Diff(desired.Postgres.HBA, shown); diff != "" {
		t.Error(diff)
	}
}

func TestAPlanMasksMarkedValues(t *testing.T) {
	const key, rule = "postgres.parameters.my.key", "; hba host all MARKER all reject"
	for _, c := range []struct{ name, before, oldMark, after, newMark, want string }{
		{"added", "", "", "; my.key=MARKER", key, "~+ postgres parameters.my.key:  -> (sensitive) # reload"},
		{"removed", "; my.key=MARKER", key, "", "", "~- postgres parameters.my.key: (sensitive) ->  # reload"},
		{
			"only the mark is new", "; my.key=MARKER", "", "; my.key=MARKER", key,
			"~~ postgres parameters.my.key: (sensitive) -> (sensitive)",
		},
		{
			"a rule before a sensitive one is shown", rule, "postgres.hba[0]", "; hba local all all trust" + rule, "postgres.hba[1]",
			"~+ postgres hba[0]:  -> local all all trust # reload",
		},
		{
			"a sensitive rule that moves", rule + "; " + hbaLines("x y"), "postgres.hba[0]", "; " + hbaLines("x y") + rule, "postgres.hba[2]",
			"~- postgres hba[0]: (sensitive) ->  # reload\n~+ postgres hba[2]:  -> (sensitive) # reload",
		},
		{
			"a rule that moves and gets a mark", "; hba local all all trust" + rule, "", rule, "postgres.hba[0]",
			"~- postgres hba[0]: local all all trust ->  # reload\n~+ postgres hba[0]:  -> (sensitive) # reload\n" +
				"~- postgres hba[1]: (sensitive) ->  # reload",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b"+c.before)
			rec, before, after := *w.Record, *w.Record.Spec, reconciletest.MustSpec(t, "a b"+c.after)
			rec.Spec, before.Sensitive, after.Sensitive = &before, strings.Fields(c.oldMark), strings.Fields(c.newMark)
			plan := planner.Diff(after, &rec, w.Observed())
			if diff := cmp.Diff(c.want, changeLines(plan.Changes)); diff != "" {
				t.Error(diff)
			}
		})
	}
}
