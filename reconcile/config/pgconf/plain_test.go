package pgconf_test

import (
	"maps"
	"testing"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestTheSpecOverridesPlainDefaults(t *testing.T) {
	settings := map[string]string{"log_line_prefix": "", "lc_time": "C"}
	pgconf.SetPlainDefaults(settings, spec.Postgres{Version: 14, Locale: "sv_SE.UTF-8"})
	for name, want := range map[string]string{
		"log_line_prefix": "", "lc_time": "C", "lc_numeric": "sv_SE.UTF-8", "lc_messages": "C.UTF-8", "shared_buffers": "128MB",
	} {
		if settings[name] != want {
			t.Errorf("%s is %q, want %q", name, settings[name], want)
		}
	}
}

func TestWantsDefaultSocket(t *testing.T) {
	plain := map[string]string{}
	pgconf.SetPlainDefaults(plain, spec.Postgres{Version: 18})
	none := maps.Clone(plain)
	none["unix_socket_directories"] = ""
	for rule, c := range map[string]struct {
		host     string
		port     int
		settings map[string]string
		want     bool
	}{
		"a new cluster":              {"10.0.0.1", 5432, plain, true},
		"a host name":                {"db1", 5432, plain, true},
		"localhost":                  {"127.0.0.1", 5432, plain, true},
		"a loopback alias":           {"127.0.0.11", 5432, plain, false},
		"an alias with its own port": {"127.0.0.11", 5433, plain, true},
		"an older cluster":           {"10.0.0.1", 5432, nil, false},
		"an empty list in the spec":  {"10.0.0.1", 5432, none, false},
	} {
		var a state.Assignment
		a.Server.Host, a.Server.Port, a.Settings = c.host, c.port, c.settings
		if got := pgconf.WantsDefaultSocket(a, pgconf.HostValues{}); got != c.want {
			t.Errorf("%s: got %t, want %t", rule, got, c.want)
		}
	}
}
