package outside

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Blockers returns the adoption blockers caused by other software that would start or stop the server, or promote
// another one. Each message includes the action that the operator must take. settings are the server's current
// settings.
func Blockers(ctx context.Context, as sysuser.User, s Server, dataDir string, settings pg.ExistingServer) []string {
	var found []string
	add := func(text string) {
		if text != "" {
			found = append(found, text)
		}
	}
	// A manager is a running Patroni or repmgrd. unknown is one whose data directory cannot be determined.
	manager, unknown := findManager(as, dataDir)
	switch {
	case manager.PID != 0:
		add(manager.blocker(showUnit(ctx, manager.Unit), readRepmgrdDefaults()))
	case unknown.PID != 0 && (unknown.Name != repmgrd || preloadsRepmgr(settings)):
		// repmgrd cannot manage a server that does not preload its library.
		add(fmt.Sprintf("%s may manage this server, and ramd cannot read its configuration: pause it, "+
			"stop it on every host, disable it at boot, and plan again", unknown))
	default:
		// No manager is running for this server, but one may be enabled at boot.
		add(stoppedPatroniBlocker(ctx, as, dataDir))
		add(stoppedRepmgrdBlocker(ctx, as, dataDir, settings))
	}
	all := processes()
	parent := 0
	if i := slices.IndexFunc(all, func(p process) bool { return p.pid == s.PID }); i >= 0 {
		parent = all[i].parent
	}
	for _, p := range all {
		if p.pid == parent && slices.Contains(supervisors, p.name) {
			add(fmt.Sprintf("%s (process %d) would start the server again: configure it not to manage PostgreSQL, "+
				"start PostgreSQL with pg_ctl, and plan again", p.name, p.pid))
		}
	}
	// The manager's own service is stopped with the manager.
	if unit := unitOf(s.PID); unit != "" && unit != manager.Unit {
		add(unitBlocker(unit, showUnit(ctx, unit)))
	}
	return found
}

// process is a live process on this host. Its name is truncated to 15 characters. For a Python interpreter, it is the
// name of the script.
type process struct {
	pid, parent int
	name        string
}

func processes() (found []process) {
	all, _ := procfs.AllProcs()
	for _, proc := range all {
		stat, err := proc.Stat()
		if err != nil || stat.State == "Z" {
			continue // it has exited
		}
		p := process{stat.PID, stat.PPID, stat.Comm}
		if strings.HasPrefix(p.name, "python") {
			p.name = scriptOf(proc)
		}
		found = append(found, p)
	}
	return found
}

// lookupEnv is like os.LookupEnv for another process.
func lookupEnv(proc procfs.Proc, name string) (value string, set bool) {
	env, _ := proc.Environ()
	for _, variable := range env {
		if value, set := strings.CutPrefix(variable, name+"="); set {
			return value, true
		}
	}
	return "", false
}

// scriptOf returns the name of the script that an interpreter runs: its first non-option argument.
func scriptOf(proc procfs.Proc) string {
	args, _ := proc.CmdLine()
	for i, arg := range args {
		if i > 0 && !strings.HasPrefix(arg, "-") {
			return filepath.Base(arg)
		}
	}
	return ""
}

// supervisors are the programs that restart a postmaster that is their child process.
var supervisors = []string{"pg_autoctl", "supervisord", "runsv", "s6-supervise"}

// unitOf returns the systemd service in which a process runs. It returns an empty string if there is none, or if ramd
// runs in the same service.
func unitOf(pid int) string {
	groups := controlGroups(pid)
	if slices.Equal(groups, controlGroups(os.Getpid())) {
		return ""
	}
	return serviceIn(groups)
}

// controlGroups returns the paths of the control groups of a process, or nil if they cannot be read.
func controlGroups(pid int) (paths []string) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return nil
	}
	groups, _ := proc.Cgroups()
	for _, group := range groups {
		paths = append(paths, group.Path)
	}
	return paths
}

// serviceIn returns the service that the paths of control groups name, or an empty string.
func serviceIn(groups []string) string {
	for _, group := range groups {
		if name := filepath.Base(group); strings.HasSuffix(name, ".service") {
			return name
		}
	}
	return ""
}

const systemctlTimeout = 5 * time.Second

func systemctl(ctx context.Context, args ...string) (output string, err error) {
	ctx, cancel := context.WithTimeout(ctx, systemctlTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput()
	return string(out), err
}

// showUnit returns the relevant properties of a unit, or nil if its name is empty or systemctl fails.
func showUnit(ctx context.Context, unit string) map[string]string {
	if unit == "" {
		return nil
	}
	text, err := systemctl(ctx, "show", "--property=ActiveState,ExecStop,KillMode,MainPID,Restart,UnitFileState", unit)
	if err != nil {
		return nil
	}
	properties := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		properties[name] = value
	}
	return properties
}

// unitBlocker returns the reason why the server's systemd service blocks an adoption, or an empty string. When the
// server exits, systemd runs ExecStop, which typically locates the server by its data directory and would therefore
// stop the server that ramd has just started.
func unitBlocker(unit string, properties map[string]string) string {
	restarts := properties["Restart"] != "" && properties["Restart"] != "no"
	switch {
	case properties["UnitFileState"] == "enabled":
		return fmt.Sprintf("the service %s would start the server again at the next boot, outside of ram: "+
			"run systemctl disable %[1]s, and plan again", unit)
	case properties["ActiveState"] == "inactive":
		return "" // the server has outlived its service, as after a stop of Patroni
	case properties["ExecStop"] != "" || restarts:
		file := dropIn(unit)
		return fmt.Sprintf(`the service %s would stop or start the server while ram restarts it: `+
			`run mkdir -p %s && printf '[Service]\nExecStop=\nRestart=no\n' > %s && systemctl daemon-reload, and plan again`,
			unit, filepath.Dir(file), file)
	}
	return ""
}

// dropIn returns the path of the drop-in file that prevents systemd from stopping or restarting a unit's server while
// ram manages it.
func dropIn(unit string) string { return filepath.Join("/run/systemd/system", unit+".d", "ram.conf") }
