package outside

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// Manager is a running Patroni or repmgrd process, which manages a server and may promote that server or another one.
// The zero value means no manager. ram 0.2 has stored it, so it must keep its fields.
type Manager struct {
	Name string `json:"name"`
	PID  int    `json:"pid"`
	// Unit is the systemd service in which it runs. It is empty if there is none.
	Unit string `json:"unit,omitempty"`
	// Paused is set while Patroni does not start, stop or promote servers.
	Paused bool `json:"paused"`
	// ConfigFile is set only for repmgrd.
	ConfigFile string `json:"config_file,omitempty"`
	// Database was set only by ram 0.2.
	Database string `json:"database,omitempty"`
}

const (
	patroni = "Patroni"
	repmgrd = "repmgrd"
)

// findManager returns the manager of the server on dataDir or, failing that, one whose data directory cannot be
// determined.
func findManager(as sysuser.User, dataDir string) (found, unknown Manager) {
	for _, find := range []func(sysuser.User, string) (found, unknown Manager){findPatroni, findRepmgrd} {
		m, other := find(as, dataDir)
		if m.PID != 0 {
			return m, Manager{}
		}
		if other.PID != 0 {
			unknown = other
		}
	}
	return Manager{}, unknown
}

func isSameDir(as sysuser.User, a, b string) bool {
	if filepath.Clean(a) == filepath.Clean(b) {
		return true
	}
	infoA, errA := as.Lstat(filepath.Join(a, "PG_VERSION"))
	infoB, errB := as.Lstat(filepath.Join(b, "PG_VERSION"))
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// String returns the name and process ID of the manager.
func (m Manager) String() string { return fmt.Sprintf("%s (process %d)", m.Name, m.PID) }

// blocker returns the reason why the manager blocks an adoption, with the operator's next command. unit has the
// properties of its service, and debianDefaults is the content of repmgrdDefaults.
func (m Manager) blocker(unit map[string]string, debianDefaults string) string {
	stop := m.stopCommand(unit)
	if m.Name == repmgrd {
		if startedByDebian(debianDefaults) == m.ConfigFile {
			stop += " && " + disableRepmgrd // last, because the init script does not stop a disabled repmgrd
		}
		return fmt.Sprintf("%s manages this server, and would promote another one: run %s, and plan again", m, stop)
	}
	if !m.Paused {
		// Unless it is paused, Patroni stops PostgreSQL when it exits.
		return fmt.Sprintf("%s manages this server, and must be paused before it is stopped: "+
			"run patronictl pause --wait, and plan again", m)
	}
	// See findings/paused-patroni-ends-synchronous-replication.sh for the order.
	return fmt.Sprintf("%s must be stopped on every host, first on the primary's so that commits stay synchronous; "+
		"suspend any load balancer's checks of its port until the adoption has ended: run %s, and plan again", m, stop)
}

// stopCommand returns the shell command that stops the manager for good, and leaves PostgreSQL running.
func (m Manager) stopCommand(unit map[string]string) string {
	// A process that was started manually can be in any service, such as that of SSH.
	isOwnService := unit["MainPID"] == strconv.Itoa(m.PID) || strings.HasPrefix(m.Unit, "patroni") ||
		strings.HasPrefix(m.Unit, "repmgr")
	if !isOwnService {
		return fmt.Sprintf("kill %d", m.PID)
	}
	stop := "systemctl disable --now " + m.Unit
	if unit["KillMode"] == "process" {
		return stop
	}
	// systemd would also kill a server that the manager has started.
	file := dropIn(m.Unit)
	return fmt.Sprintf(`mkdir -p %s && printf '[Service]\nKillMode=process\n' > %s && systemctl daemon-reload && %s`,
		filepath.Dir(file), file, stop)
}

// enabledUnitBlocker returns the adoption blocker for a unit that would restart a manager at boot, or an empty string
// if unit is empty.
func enabledUnitBlocker(name, unit string) string {
	if unit == "" {
		return ""
	}
	return fmt.Sprintf("%s would start %s again at the next boot, which would act on this server: "+
		"run systemctl disable %[1]s, then systemctl mask %[1]s, and plan again", unit, name)
}

// enabledUnit returns a service that systemd starts at boot and whose name matches a pattern, or an empty string.
func enabledUnit(ctx context.Context, pattern string) string {
	out, err := systemctl(ctx, "list-unit-files", "--state=enabled", "--plain", "--no-legend", pattern)
	if err != nil {
		return "" // there is no systemd
	}
	unit, _, _ := strings.Cut(strings.TrimSpace(out), " ")
	return unit
}
