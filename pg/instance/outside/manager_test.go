package outside

import (
	"strings"
	"testing"
)

func TestTheCommandThatStopsAManager(t *testing.T) {
	const defaults = "REPMGRD_ENABLED=yes\nREPMGRD_CONF=/etc/repmgr.conf\n"
	paused := func(unit string) Manager { return Manager{Name: patroni, PID: 7, Unit: unit, Paused: true} }
	for _, c := range []struct {
		rule              string
		manager           Manager
		mainPID, killMode string
		want              string
	}{
		{"Patroni is paused first", Manager{Name: patroni, PID: 7}, "", "", "patronictl pause --wait"},
		{"no service", paused(""), "", "", "kill 7"},
		{"its own service", paused("ha.service"), "7", "process", "systemctl disable --now ha.service"},
		{"another service keeps running", paused("ssh.service"), "1", "process", "kill 7"},
		{
			"the service must not kill PostgreSQL", paused("ha.service"), "7", "control-group",
			`mkdir -p /run/systemd/system/ha.service.d && printf '[Service]\nKillMode=process\n' > ` +
				"/run/systemd/system/ha.service.d/ram.conf && systemctl daemon-reload && systemctl disable --now ha.service",
		},
		{
			"Debian's repmgrd",
			Manager{Name: repmgrd, PID: 7, Unit: "repmgrd.service", ConfigFile: "/etc/repmgr.conf"},
			"0", "process", "systemctl disable --now repmgrd.service && " + disableRepmgrd,
		},
		{"another repmgrd", Manager{Name: repmgrd, PID: 7, ConfigFile: "/srv/repmgr.conf"}, "", "", "kill 7"},
	} {
		got := c.manager.blocker(map[string]string{"MainPID": c.mainPID, "KillMode": c.killMode}, defaults)
		if !strings.HasSuffix(got, ": run "+c.want+", and plan again") {
			t.Errorf("%s: got %q, want the command %q", c.rule, got, c.want)
		}
	}
}

func TestAStoppedServiceBlocksOnlyIfItIsEnabled(t *testing.T) {
	for state, blocks := range map[string]bool{"enabled": true, "disabled": false} {
		unit := map[string]string{"ActiveState": "inactive", "Restart": "on-failure", "UnitFileState": state}
		if got := unitBlocker("patroni.service", unit); (got != "") != blocks {
			t.Errorf("%s: got %q, want a blocker: %t", state, got, blocks)
		}
	}
}
