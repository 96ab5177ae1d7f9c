package pgconf_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOnlyRejectedPartsKeepTheirLastValues(t *testing.T) {
	var before state.Assignment
	before.Serial, before.Server.Version, before.HBA = 1, 18, []string{"old"}
	before.Settings = map[string]string{"synchronous_commit": "local", "oauth_validator_libraries": "v", pgconf.SyncNamesSetting: ""}
	a := before
	a.Serial, a.HBA = 2, []string{"new"}
	a.Settings = map[string]string{"synchronous_commit": "on", "timezone": "No/Such", pgconf.SyncNamesSetting: "ANY 1 (b)"}
	last := pgconf.ReloadableOf(before)
	var r *pgconf.RejectedReload
	r = r.With(a, last, []pg.ConfigError{{File: pg.HBAFile}, {File: "ram.conf", Parameter: pgconf.SyncNamesSetting}}, "first")
	r = r.With(a, last, []pg.ConfigError{{File: "ram.conf", Parameter: "timezone"}}, "second")

	a.Serial, a.Settings[pgconf.SyncNamesSetting] = 3, "ANY 1 (c)" // as after a failover
	got := r.Effective(a)
	want := map[string]string{"synchronous_commit": "on", "oauth_validator_libraries": "v", pgconf.SyncNamesSetting: "ANY 1 (c)"}
	if !maps.Equal(got.Settings, want) || !slices.Equal(got.HBA, before.HBA) {
		t.Errorf("got %v and %q, want %v and %q", got.Settings, got.HBA, want, before.HBA)
	}
	if report := r.Report(a); strings.Join(report.Names, " ") != "oauth_validator_libraries pg_hba.conf timezone" || report.Reason != "first; second" {
		t.Errorf("the report is %+v", report)
	}
	a.Serial, a.Settings["oauth_validator_libraries"] = 4, "v"
	if r.AppliesTo(a) {
		t.Error("the same lines are not tried again with a validator")
	}
}

func TestRejectedLinesAreNamedWithoutSecrets(t *testing.T) {
	files := pg.ConfigFiles{HBA: "local all all oauth\nhost all all ::/0 ldap ldapbindpasswd=hidden\n"}
	got := pgconf.DescribeErrors(files, []pg.ConfigError{{File: pg.HBAFile, Line: 1, Message: "x"}, {File: pg.HBAFile, Line: 2, Message: "y"}})
	if want := "PostgreSQL rejects pg_hba.conf line 1 (local all all oauth): x; pg_hba.conf line 2: y"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
