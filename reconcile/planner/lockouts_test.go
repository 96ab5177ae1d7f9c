package planner_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestLockoutsOfRecentClients(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, applied, next := *w.Record, *w.Record.Spec, *w.Record.Spec
	applied.Postgres.HBA = []string{"host all app 10.0.0.0/16 scram-sha-256"}
	next.Postgres.HBA = []string{"host all app 10.0.9.0/24 scram-sha-256"}
	rec.Spec = &applied
	client := func(address string, sessions int) state.SeenClient {
		kind := state.ClientKind{Client: hba.Client{Role: "app", Database: "orders", Address: address}}
		return state.SeenClient{Kind: kind, Sessions: sessions, Ago: 5 * time.Hour}
	}
	planWith := func(b state.HostCheck, clients ...state.SeenClient) planner.Plan {
		obs := w.Observed()
		obs.Now = rec.History[0].At.Add(24 * time.Hour)
		a := state.HostCheck{Clients: &state.SeenClients{Clients: clients, Period: 9 * time.Hour}}
		a.Logins = &state.LoginChange{Before: state.LoginRights{
			Roles:     map[string]state.RoleRights{"app": {Login: true}},
			Databases: map[string]state.DatabaseRights{"orders": {Connect: []string{spec.Public}}},
		}}
		obs.HostChecks = map[string]state.HostCheck{"a": a, "b": b}
		return planner.Diff(&next, &rec, obs)
	}
	idle := state.HostCheck{Clients: &state.SeenClients{Period: 7 * time.Hour}}
	reviewed := planWith(idle, client("10.0.3.7", 14), client("10.0.3.8", 0))
	approved := approval.Effects(&rec, &next, reviewed)

	if cleared := planWith(idle); cleared.Base.Covers(planWith(state.HostCheck{}).Base) {
		t.Error("a plan without affected clients stays valid although a node can no longer be checked")
	}

	const (
		declared = "can lock out clients that pg_hba.conf admits now"
		reason   = "; no line of pg_hba.conf admits it)"
	)
	for name, c := range map[string]struct {
		plan planner.Plan
		want []string
		// needsApproval applies without an approval, and isCovered to the reviewed plan and its approval.
		needsApproval, isCovered bool
	}{
		"affected clients are named": {reviewed, []string{
			declared + " ()",
			"locks out app from 10.0.3.7 on orders (14 sessions now" + reason,
			"locks out app from 10.0.3.8 on orders (last seen 5h ago" + reason,
		}, true, true},
		"a count changes, a kind ages out, and an unaffected one appears": {
			planWith(idle, client("10.0.3.7", 1), client("10.0.9.1", 3)),
			[]string{declared + " ()", "locks out app from 10.0.3.7 on orders (1 session now" + reason},
			true, true,
		},
		"no client is affected": {
			planWith(idle, client("10.0.9.1", 3)), []string{declared + " (but none that was seen in the last 7h)"}, false, true,
		},
		"another kind is affected": {
			planWith(idle, client("10.0.3.9", 1)),
			[]string{declared + " ()", "locks out app from 10.0.3.9 on orders (1 session now" + reason},
			true, false,
		},
		"a ramd has just started": {
			planWith(state.HostCheck{Clients: &state.SeenClients{Period: 7 * time.Second}}),
			[]string{declared + " (the check of recent clients did not finish: a node has samples of only the last 7s)"},
			true, true,
		},
		"a node is not checked": {
			planWith(state.HostCheck{}),
			[]string{declared + " (the check of recent clients did not finish: node b: its ramd does not respond)"},
			true, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, e := range c.plan.Effects {
				got = append(got, fmt.Sprintf("%s (%s)", e.Text, e.Detail))
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Error(diff)
			}
			effects := approval.Effects(&rec, &next, c.plan)
			if needed := len(effects) > 0; needed != c.needsApproval {
				t.Errorf("the effects %q need an approval", effects)
			}
			isApproved := !slices.ContainsFunc(effects, func(e state.Effect) bool { return !slices.Contains(approved, e) })
			if isCurrent := reviewed.Base.Covers(c.plan.Base); isCurrent != c.isCovered || isApproved != c.isCovered {
				t.Errorf("the reviewed plan is current: %t, its approval applies: %t; want %t", isCurrent, isApproved, c.isCovered)
			}
		})
	}
}

func TestAReleaseLocksOutOnlyPooledClients(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	applied := *w.Record.Spec
	applied.Pooler = new(spec.NewPooler())
	applied.Postgres.HBA = []string{"host all all 10.0.0.0/16 scram-sha-256"}
	if err := errors.Join(w.Accept(&applied), w.Converge(200)); err != nil {
		t.Fatal(err)
	}
	next := applied
	next.ReleaseTo = spec.ReleaseToService
	client := func(address string, route state.Route) state.SeenClient {
		kind := state.ClientKind{Client: hba.Client{Role: "app", Database: "orders", Address: address}, Route: route}
		return state.SeenClient{Kind: kind, Sessions: 1}
	}
	clients := []state.SeenClient{client("10.0.3.7", state.ViaPooler), client("10.0.3.8", "")}
	obs := w.Observed()
	obs.HostChecks = map[string]state.HostCheck{
		"a": {Clients: &state.SeenClients{Clients: clients, Period: time.Hour}},
		"b": {Clients: &state.SeenClients{Period: time.Hour}},
	}
	plan := planner.Diff(&next, w.Record, obs)
	var got []string
	for _, e := range plan.Effects {
		if e.Kind == state.EffectLockout {
			got = append(got, e.Text)
		}
	}
	if diff := cmp.Diff([]string{"locks out app from 10.0.3.7 on orders through the pooler"}, got); diff != "" {
		t.Errorf("the plan has the blockers %+v, and the lockouts (-want +got):\n%s", plan.Blocked, diff)
	}
}

func TestPoolersOfAnEarlierReleaseBeginToEnforceHBAWithAPlan(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, applied := *w.Record, *w.Record.Spec
	applied.Pooler = new(spec.NewPooler())
	applied.Postgres.HBA = []string{"host all all 10.0.9.0/24 scram-sha-256", "host all all .example.org md5"}
	rec.Spec = &applied
	next := applied
	next.Postgres.Parameters = map[string]string{"work_mem": "9MB"}
	planWith := func(address string) planner.Plan {
		kind := state.ClientKind{Client: hba.Client{Role: "app", Database: "orders", Address: address}, Route: state.ViaPooler}
		obs := w.Observed()
		obs.HostChecks = map[string]state.HostCheck{
			"a": {Clients: &state.SeenClients{Clients: []state.SeenClient{{Kind: kind, Sessions: 1}}, Period: time.Hour}},
			"b": {Clients: &state.SeenClients{Period: time.Hour}},
		}
		return planner.Diff(&next, &rec, obs)
	}
	plan := planWith("10.0.3.7")
	want := []string{
		"can lock out clients that hba does not admit, because the poolers begin to enforce it",
		"locks out app from 10.0.3.7 on orders through the pooler",
	}
	if diff := cmp.Diff(want, approval.Effects(&rec, &next, plan).Texts()); diff != "" {
		t.Error(diff)
	}
	if !strings.Contains(strings.Join(plan.Warnings, "\n"), "hba[1] has a host name") {
		t.Errorf("the warnings are %q", plan.Warnings)
	}
	if effects := approval.Effects(&rec, &next, planWith("10.0.9.7")); len(effects) > 0 {
		t.Errorf("an approval is needed for %q, although hba admits the only client", effects)
	}

	accept := func(c *spec.Cluster) state.PoolerAdmission {
		accepted, err := state.Transition(&rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: c, Base: rec.Revision}})
		if err != nil {
			t.Fatal(err)
		}
		return accepted.PoolerAdmission
	}
	got := []state.PoolerAdmission{accept(&applied), accept(&next)}
	if diff := cmp.Diff([]state.PoolerAdmission{state.AdmitAny, state.AdmitByHBA}, got); diff != "" {
		t.Error(diff)
	}
}

func TestAWiderHBAIsShownWithoutAClientThatNeedsIt(t *testing.T) {
	const (
		office   = "host all app 10.1.0.0/16 scram-sha-256"
		company  = "host all app 10.0.0.0/8 scram-sha-256"
		guests   = "host all all 10.1.9.0/24 reject"
		trusting = "host all app 10.1.0.0/16 trust"
	)
	w := reconciletest.ConvergedWorld(t, "a b")
	for _, c := range []struct {
		rule, before, after string
		// through has the lines that the effect names.
		through string
		weakens bool
	}{
		{"a wider network", office, company, "hba[0]", false},
		{"a further role", office, "# the reports;" + office + ";host all bi all md5", "hba[2]", false},
		{"a rejection is removed", guests + ";" + office, office, "hba[0]", false},
		{"a narrower network", company, office, "", false},
		{"a rejection is added", office, guests + ";" + office, "", false},
		{"a line that adds nothing", company, company + ";" + office, "", false},
		{"a password is required", trusting, office, "", false},
		{"no password is required", office, trusting, "hba[0]", true},
		{"a trusting line is uncovered", guests + ";" + trusting, trusting, "hba[0]", true},
		{"a trusting line is narrowed", trusting, "host all app 10.1.2.0/24 trust", "", false},
	} {
		rec, before, after := *w.Record, *w.Record.Spec, *w.Record.Spec
		before.Postgres.HBA = strings.Split(c.before, ";")
		after.Postgres.HBA = strings.Split(c.after, ";")
		rec.Spec = &before
		plan := planner.Diff(&after, &rec, w.Observed())
		through := ""
		for _, e := range plan.Effects {
			if lines, isWidening := strings.CutPrefix(e.Text, "can admit further clients, through "); isWidening && e.Cleared {
				through = lines
			}
		}
		if through != c.through || plan.Has(spec.ImpactWeaken) != c.weakens {
			t.Errorf("%s: the effects are %+v", c.rule, plan.Effects)
		}
	}
}

func TestPlanWarnsOfAMisspelledDatabaseInHBA(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, applied := *w.Record, *w.Record.Spec
	applied.Databases = []spec.Database{{Name: "orders"}, {Name: "orders2"}}
	applied.Postgres.HBA = []string{"host orders3 app 10.0.0.0/16 scram-sha-256"}
	rec.Spec = &applied
	const warning = "hba[1] names a database that the spec does not declare; did you mean orders?"
	for database, want := range map[string]bool{
		"order": true, "odrers": true, "stock,order": true, "orders2": false, "orders3": false, "stock": false, "all": false,
	} {
		next := applied
		next.Postgres.HBA = append(slices.Clone(applied.Postgres.HBA), "host "+database+" app 10.1.0.0/16 scram-sha-256")
		if got := planner.Diff(&next, &rec, w.Observed()).Warnings; slices.Contains(got, warning) != want {
			t.Errorf("%s: got the warnings %q", database, got)
		}
	}
}
