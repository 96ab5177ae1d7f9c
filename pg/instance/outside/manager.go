package outside

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
)

// Manager is a running Patroni or repmgrd process, which manages a server and may promote that server or another one.
// The zero value means no manager.
type Manager struct {
	Name string `json:"name"`
	PID  int    `json:"pid"`
	// Unit is the systemd service in which it runs. It is empty if there is none.
	Unit string `json:"unit,omitempty"`
	// Paused is set while the manager does not start, stop or promote servers.
	Paused bool `json:"paused"`
	// ConfigFile and Database are set only for repmgrd.
	ConfigFile string `json:"config_file,omitempty"`
	Database   string `json:"database,omitempty"`

	pauseCommand string
}

const (
	patroni = "Patroni"
	repmgrd = "repmgrd"
)

// FindManager returns the manager of the server on dataDir, and whether there is one.
func FindManager(as sysuser.User, dataDir string) (Manager, bool) {
	found, _ := findManager(as, dataDir)
	return found, found.PID != 0
}

// findManager is like FindManager, but also returns a manager whose data directory cannot be determined.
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

// blocker returns the reason why the manager blocks an adoption, or an empty string. A paused manager allows ramd to
// restart the server. While paused, Patroni still serves load balancer health checks and chooses the synchronous
// standby.
func (m Manager) blocker() string {
	if m.Paused {
		return ""
	}
	does := "start or stop it"
	if m.Name == repmgrd {
		does = "promote another server"
	}
	return fmt.Sprintf("%s manages this server and is not paused, so it would %s: run %s, and plan again", m, does, m.pauseCommand)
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

// Suspend stops a paused manager with SIGSTOP while the primary is restarted. With no standby connected, Patroni would
// otherwise disable synchronous replication and overwrite the new configuration. Patroni's responses to load balancers
// are delayed in the meantime. Suspend returns an error if the process exists and cannot be signaled.
func (m Manager) Suspend() error { return ignoreGone(syscall.Kill(m.PID, syscall.SIGSTOP)) }

// Resume undoes Suspend. It returns an error if the process exists and cannot be signaled.
func (m Manager) Resume() error { return ignoreGone(syscall.Kill(m.PID, syscall.SIGCONT)) }

func ignoreGone(err error) error {
	if errors.Is(err, syscall.ESRCH) {
		return nil
	}
	return err
}

// exitTimeout is how long a manager may take to exit after a signal.
const exitTimeout = 5 * time.Second

// Terminate stops a manager and prevents it from starting at the next boot. PostgreSQL keeps running. An error
// describes the remaining manual steps.
func (m Manager) Terminate(ctx context.Context) error {
	problem := m.Disable(ctx)
	// On SIGTERM, a Patroni that is no longer paused would stop PostgreSQL.
	signal := syscall.SIGKILL
	if m.Paused {
		signal = syscall.SIGTERM
	}
	return errors.Join(problem, m.signal(signal))
}

// signal sends a signal to a manager and waits for it to exit. After exitTimeout, it sends SIGKILL.
func (m Manager) signal(signal syscall.Signal) error {
	for _, signal := range []syscall.Signal{signal, syscall.SIGKILL} {
		// A suspended process handles the signal only once it is resumed.
		if err := cmp.Or(ignoreGone(syscall.Kill(m.PID, signal)), m.Resume()); err != nil {
			return fmt.Errorf("terminate %s: %w: terminate it manually", m, err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), exitTimeout)
		err := guard.AwaitExit(ctx, m.PID)
		timedOut := ctx.Err() != nil
		cancel()
		if err == nil || !timedOut {
			return err
		}
	}
	return fmt.Errorf("%s did not exit", m)
}

// Disable disables the manager's service, so that it is not started again. It does not stop the running process. An
// error includes the command that the operator must run instead.
func (m Manager) Disable(ctx context.Context) error {
	if m.Name == repmgrd {
		if err := disableInDebian(m.ConfigFile); err != nil {
			return err
		}
	}
	return m.disableUnit(ctx)
}

// disableUnit disables and masks the systemd service. It ignores two harmless failures: a unit file installed by an
// administrator cannot be masked, and the unit file may no longer exist. In both cases the service does not start at
// boot.
func (m Manager) disableUnit(ctx context.Context) error {
	if m.Unit == "" {
		return nil
	}
	for _, command := range []string{"disable", "mask"} {
		out, err := systemctl(ctx, command, m.Unit)
		if err != nil && !strings.Contains(out, "already exists") && !strings.Contains(out, "does not exist") {
			return fmt.Errorf("%s would start %s again at the next boot: run systemctl %s %[1]s (%[4]w: %[5]s)", m.Unit,
				m.Name, command, err, strings.TrimSpace(out))
		}
	}
	return nil
}
