package outside

import (
	"strings"
	"testing"
)

func TestSupervisorsBlockAdoption(t *testing.T) {
	for _, c := range []struct{ name, got, want string }{
		{"a service that an administrator has enabled", unitBlocker("pg.service", map[string]string{"UnitFileState": "enabled", "Restart": "no"}), "systemctl disable pg.service"},
		{"a service that restarts it", unitBlocker("pg.service", map[string]string{"Restart": "on-failure"}), "/run/systemd/system/pg.service.d/ram.conf"},
		{"a service whose ExecStop would stop the next server", unitBlocker("pg.service", map[string]string{"Restart": "no", "ExecStop": "{ path=/usr/bin/pg_ctlcluster }"}), "ExecStop="},
		{"a stopped Patroni that starts at the next boot", enabledUnitBlocker(patroni, "patroni.service"), "systemctl disable patroni.service"},
		{"no blocker without a service", enabledUnitBlocker(patroni, ""), ""},
		{"no blocker for an inert service", unitBlocker("pg.service", map[string]string{"Restart": "no", "UnitFileState": "disabled"}), ""},
		{"no blocker for an unknown service", unitBlocker("pg.service", nil), ""},
	} {
		if c.want == "" && c.got != "" || !strings.Contains(c.got, c.want) {
			t.Errorf("%s: %q does not contain %q", c.name, c.got, c.want)
		}
	}
}

func TestServiceOfAProcess(t *testing.T) {
	for text, want := range map[string]string{
		"/system.slice/system-postgresql.slice/postgresql@15-main.service": "postgresql@15-main.service",
		"/ /system.slice/patroni.service /":                                "patroni.service",
		"/user.slice/user-0.slice/session-4.scope":                         "",
	} {
		if got := serviceIn(strings.Fields(text)); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}
