package pgconf_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/spec"
)

func TestRoleSettingsAreRevertedOrReported(t *testing.T) {
	const quorum, async, policy = "a b c; work_mem=8MB", "a b c; async", "a b c; work_mem=8MB; jit=off"
	for _, c := range []struct{ spec, role, database, name, value, want string }{
		{quorum, "", "", "work_mem", "55MB", "reverted"},
		{quorum, "", "", "work_mem", "8192kB", "ignored"},
		{quorum, "", "", "statement_timeout", "5s", "reported"},
		{quorum, "", "", "synchronous_commit", "false", "reverted"},
		{quorum, "", "", "zero_damaged_pages", "on", "reverted"},
		{quorum, "", "", "default_transaction_read_only", "on", "reported"},
		{quorum, "app", "", "work_mem", "55MB", "reported"},
		{quorum, "app", "", "synchronous_commit", "local", "reported"},
		{quorum, "app", "", "synchronous_commit", "remote_apply", "ignored"},
		{quorum, "app", "", "default_transaction_read_only", "on", "ignored"},
		{quorum, "", "shop", "default_transaction_read_only", "on", "reported"},
		{quorum, "", "shop", "synchronous_commit", "off", "reported"},
		{policy, "", "", "work_mem", "55MB", "kept"},
		{policy, "", "", "jit", "on", "ignored"},
		{policy, "app", "", "jit", "on", "ignored"},
		{policy, "", "", "synchronous_commit", "off", "reverted"},
		{policy, "app", "", "synchronous_commit", "off", "reported"},
		{policy, "", "", "default_transaction_read_only", "on", "reported"},
		{policy, "ram_pooler", "", "jit", "on", "reverted"},
		{async, "", "shop", "synchronous_commit", "off", "ignored"},
		{quorum, "ram_pooler", "", "statement_timeout", "1ms", "reverted"},
		{quorum, "ram_superuser", "", "role", "postgres", "ignored"},
		{quorum, "ram_superuser", "postgres", "role", "app", "reverted"},
	} {
		s := pg.RoleSetting{Role: c.role, Database: c.database, Name: c.name, Value: c.value}
		cluster, got := reconciletest.MustSpec(t, c.spec), "ignored"
		if c.spec == policy {
			cluster.Drift = &spec.Drift{Report: []string{"postgres.parameters.work_mem"}, Ignore: []string{"postgres.*"}}
		}
		for _, o := range pgconf.Overrides(cluster, []pg.RoleSetting{s}) {
			switch got = "reported"; {
			case o.Revert:
				got = "reverted"
			case o.Kept:
				got = "kept"
			}
		}
		if got != c.want {
			t.Errorf("%+v is %s", c, got)
		}
	}
}

func TestSubscriptionsAreReportedOnlyInQuorumMode(t *testing.T) {
	settings := []pg.RoleSetting{
		{Database: "shop", Scope: "ALTER SUBSCRIPTION orders", Name: "synchronous_commit", Value: "off", Subscription: true},
	}
	const remedy = "in database shop, run ALTER SUBSCRIPTION orders SET (synchronous_commit = on)"
	got := pgconf.Overrides(reconciletest.MustSpec(t, "a b c"), settings)
	if len(got) != 1 || got[0].Unsafe == "" || got[0].Revert || !strings.HasSuffix(got[0].Describe(), remedy) {
		t.Errorf("got %+v, want one unsafe override with the remedy %q", got, remedy)
	}
	if got := pgconf.Overrides(reconciletest.MustSpec(t, "a b c; async; synchronous_commit=on"), settings); len(got) > 0 {
		t.Errorf("in async mode: got %+v, want no overrides", got)
	}
}
