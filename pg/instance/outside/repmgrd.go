package outside

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// findRepmgrd returns the repmgrd process that manages dataDir or, failing that, one whose data directory cannot be
// determined.
func findRepmgrd(as sysuser.User, dataDir string) (found, unknown Manager) {
	all := processes()
	for _, p := range all {
		if p.name != repmgrd {
			continue
		}
		// A child of another repmgrd is a fork that is about to execute a command.
		isFork := slices.ContainsFunc(all, func(other process) bool { return other.pid == p.parent && other.name == repmgrd })
		if isFork {
			continue
		}
		m := Manager{Name: repmgrd, PID: p.pid}
		file := configOfRepmgrd(as, p.pid)
		conf := readRepmgrConf(as, file)
		switch managed := conf["data_directory"]; {
		case managed == "":
			unknown = m
		case isSameDir(as, managed, dataDir):
			m.Unit = unitOf(p.pid)
			m.ConfigFile = file
			return m, Manager{}
		}
	}
	return Manager{}, unknown
}

// configOfRepmgrd returns the configuration file on the command line of a repmgrd process, or else the default one.
func configOfRepmgrd(as sysuser.User, pid int) string {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return ""
	}
	args, _ := proc.CmdLine()
	startedIn, set := lookupEnv(proc, "PWD") // its working directory has changed since it started
	if !set {
		startedIn = "/"
	}
	if file := configOption(args); file != "" {
		if !filepath.IsAbs(file) {
			file = filepath.Join(startedIn, file)
		}
		return file
	}
	for _, file := range []string{filepath.Join(startedIn, "repmgr.conf"), "/etc/repmgr.conf"} {
		if _, err := as.Lstat(file); err == nil {
			return file
		}
	}
	return ""
}

// configOption returns the file that a command line of repmgrd names, or an empty string.
func configOption(args []string) (file string) {
	for i, arg := range args {
		value, attached := strings.CutPrefix(arg, "--config-file")
		if !attached {
			value, attached = strings.CutPrefix(arg, "-f")
		}
		switch {
		case !attached:
		case value == "" && i+1 < len(args):
			file = args[i+1]
		default:
			file = strings.TrimPrefix(value, "=")
		}
	}
	return file
}

// readRepmgrConf returns the settings in a repmgr configuration file, which has the syntax of postgresql.conf.
func readRepmgrConf(as sysuser.User, file string) map[string]string {
	if file == "" {
		return nil
	}
	text, _, _ := as.ReadFile(file)
	entries, _ := pg.ParseConf(string(text))
	return pg.EffectiveConf(entries)
}

// repmgrdDefaults is the file that controls whether Debian's init script starts repmgrd.
const repmgrdDefaults = "/etc/default/repmgrd"

func readRepmgrdDefaults() string {
	text, _ := os.ReadFile(repmgrdDefaults) // without this file, the script starts nothing
	return string(text)
}

var startsRepmgrd = regexp.MustCompile(`(?m)^\s*REPMGRD_ENABLED=["']?[Yy]`)

// startedByDebian returns the configuration file with which Debian's init script starts repmgrd, given the content of
// repmgrdDefaults. It returns an empty string if repmgrd is disabled.
func startedByDebian(text string) (configFile string) {
	if !startsRepmgrd.MatchString(text) {
		return ""
	}
	for line := range strings.Lines(text) {
		if value, is := strings.CutPrefix(strings.TrimSpace(line), "REPMGRD_CONF="); is {
			configFile = strings.Trim(value, `"'`)
		}
	}
	return configFile
}

const disableRepmgrd = "sed -i 's/^REPMGRD_ENABLED=.*/REPMGRD_ENABLED=no/' " + repmgrdDefaults

// preloadsRepmgr reports whether a server preloads the repmgr library, without which repmgrd exits.
func preloadsRepmgr(found pg.ExistingServer) bool {
	return slices.Contains(pg.SplitList(found.Setting("shared_preload_libraries")), "repmgr")
}

// stoppedRepmgrdBlocker returns the adoption blocker for a repmgrd that is not running but would start at the next
// boot, or an empty string.
func stoppedRepmgrdBlocker(ctx context.Context, as sysuser.User, dataDir string, found pg.ExistingServer) string {
	if !preloadsRepmgr(found) {
		return ""
	}
	if file := startedByDebian(readRepmgrdDefaults()); file != "" && isSameDir(as, readRepmgrConf(as, file)["data_directory"], dataDir) {
		return fmt.Sprintf("%s would start repmgrd again at the next boot, which would promote another server: "+
			"run %s, and plan again", repmgrdDefaults, disableRepmgrd)
	}
	return enabledUnitBlocker(repmgrd, enabledUnit(ctx, "repmgr*.service"))
}
