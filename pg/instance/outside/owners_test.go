package outside

import (
	"errors"
	"os/exec"
	"strings"
	"testing"
)

func TestSupervisorsBlockAdoption(t *testing.T) {
	for _, c := range []struct{ name, got, want string }{
		{"a service that an administrator has enabled", unitBlocker("pg.service", map[string]string{"UnitFileState": "enabled", "Restart": "no"}), "systemctl disable pg.service"},
		{"a service that restarts it", unitBlocker("pg.service", map[string]string{"Restart": "on-failure"}), "/run/systemd/system/pg.service.d/ram.conf"},
		{"a service whose ExecStop would stop the next server", unitBlocker("pg.service", map[string]string{"Restart": "no", "ExecStop": "{ path=/usr/bin/pg_ctlcluster }"}), "ExecStop="},
		{"a Patroni that is not paused", Manager{Name: patroni, PID: 7, pauseCommand: "patronictl pause --wait"}.blocker(), "patronictl pause --wait"},
		{"a stopped Patroni that starts at the next boot", enabledUnitBlocker(patroni, "patroni.service"), "systemctl disable patroni.service"},
		{"no blocker without a service", enabledUnitBlocker(patroni, ""), ""},
		{"no blocker for a paused Patroni", Manager{Name: patroni, PID: 7, Paused: true}.blocker(), ""},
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

func TestSuspendedManagerIsTerminated(t *testing.T) {
	cmd := exec.Command("sleep", "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	m := Manager{Name: patroni, PID: cmd.Process.Pid, Paused: true}
	if err := errors.Join(m.Suspend(), m.Terminate(t.Context())); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err == nil || !strings.Contains(err.Error(), "terminated") {
		t.Errorf("the manager exited with %v, want SIGTERM", err)
	}
}
