package outside

import (
	"strings"
	"testing"
)

func TestConfigurationFileOfRepmgrd(t *testing.T) {
	for line, want := range map[string]string{
		"repmgrd -f /etc/a.conf --daemonize=true": "/etc/a.conf",
		"repmgrd -f/etc/a.conf":                   "/etc/a.conf",
		"repmgrd --config-file /etc/a.conf -v":    "/etc/a.conf",
		"repmgrd -d --config-file=a.conf":         "a.conf",
		"repmgrd -p /run/repmgrd.pid -d":          "",
		"repmgrd -f":                              "",
	} {
		if got := configOption(strings.Fields(line)); got != want {
			t.Errorf("%s: %q", line, got)
		}
	}
}

func TestWhetherDebianStartsRepmgrd(t *testing.T) {
	const enabled = "# yes/no\n#REPMGRD_ENABLED=no\nREPMGRD_ENABLED=yes\nREPMGRD_CONF=\"/etc/repmgr.conf\"\n"
	if got := startedByDebian(enabled); got != "/etc/repmgr.conf" {
		t.Errorf("repmgrd is started with %q, want /etc/repmgr.conf", got)
	}
	if got := startedByDebian(strings.Replace(enabled, "=yes", "=no", 1)); got != "" {
		t.Errorf("a disabled repmgrd is started with %q", got)
	}
}
