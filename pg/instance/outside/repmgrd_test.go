package outside

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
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

// A clone inherits the state file of its source.
func TestRepmgrdPauseStateMustMatchNodeID(t *testing.T) {
	as, err := sysuser.LookUp("")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "pg_stat"), 0o700); err != nil {
		t.Fatal(err)
	}
	for content, want := range map[string]bool{"2:1\x00": true, "2:0\x00": false, "1:1\x00": false, "": false} {
		if err := os.WriteFile(filepath.Join(dir, "pg_stat", "repmgrd_state.txt"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := isRepmgrdPaused(as, dir, "2"); got != want {
			t.Errorf("%q: paused is %t", content, got)
		}
	}
}

func TestDebianRepmgrdIsDisabled(t *testing.T) {
	const enabled = "# yes/no\n#REPMGRD_ENABLED=no\nREPMGRD_ENABLED=yes\nREPMGRD_CONF=\"/etc/repmgr.conf\"\n"
	if got := startedByDebian(enabled); got != "/etc/repmgr.conf" {
		t.Errorf("repmgrd is started with %q, want /etc/repmgr.conf", got)
	}
	disabled := startsRepmgrd.ReplaceAllString(enabled, "${1}no")
	if want := strings.Replace(enabled, "=yes", "=no", 1); disabled != want || startedByDebian(disabled) != "" {
		t.Errorf("got this file, want only REPMGRD_ENABLED changed to no:\n%s", disabled)
	}
}
