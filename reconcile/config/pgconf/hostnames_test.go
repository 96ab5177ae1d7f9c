package pgconf_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

func TestFilesHaveAddressesOfHostNames(t *testing.T) {
	a := state.Assignment{
		Serial: 1, Node: "b",
		Duty: state.Follow{Upstream: state.UpstreamOf("b", "a", "db-a", 5432)}.Duty(),
		Config: state.Config{
			Settings: map[string]string{pgconf.ListenSetting: "localhost,db-b"},
			HBA:      []string{"host all postgres db-a scram-sha-256", "host all postgres db-c scram-sha-256"},
		},
	}
	host := pgconf.HostValues{
		Addresses: pgconf.Addresses{"db-a": {netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")}},
		Listen:    pgconf.ListenFallback{Host: "db-b", Address: "10.0.0.2"},
	}
	files := pgconf.FilesFor(a, host)
	for _, want := range []string{
		"host=db-a,db-a hostaddr=10.0.0.1,fd00::1 ", "localhost,10.0.0.2",
		"postgres 10.0.0.1/32 scram", "postgres fd00::1/128 scram", "postgres db-c scram",
	} {
		if !strings.Contains(files.Managed+files.HBA, want) {
			t.Errorf("the files lack %q:\n%s%s", want, files.Managed, files.HBA)
		}
	}
	if got := host.Listen.Restore("localhost,10.0.0.2"); got != a.Settings[pgconf.ListenSetting] {
		t.Errorf("listen_addresses is reported as %q", got)
	}
	if pgconf.Outdated(a, host, files) {
		t.Error("the files are outdated although nothing has changed")
	}
	host.Addresses = pgconf.Addresses{"db-a": {netip.MustParseAddr("10.0.0.9")}}
	if drift, _ := pgconf.FindDrift(a, host, files); len(drift) > 0 || !pgconf.Outdated(a, host, files) {
		t.Errorf("files with an earlier address must be outdated, and not drift: %v", drift)
	}
}
