package outside

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/pg/sysuser"
)

// findRepmgrd returns the repmgrd that manages the server on a data directory, or one of which nobody knows what it manages.
func findRepmgrd(as sysuser.User, dataDir string) (found, unknown Manager) {
	all := processes()
	for _, p := range all {
		// One below another is about to run a command for it.
		if p.name != repmgrd || slices.ContainsFunc(all, func(other process) bool { return other.pid == p.parent && other.name == repmgrd }) {
			continue
		}
		m := Manager{Name: repmgrd, PID: p.pid}
		file := configOfRepmgrd(as, p.pid)
		conf := readRepmgrConf(as, file)
		switch managed := conf["data_directory"]; {
		case managed == "":
			unknown = m
		case isSameDir(as, managed, dataDir):
			m.Unit, m.ConfigFile, m.Database = unitOf(p.pid), file, databaseIn(conf["conninfo"])
			m.Paused = isRepmgrdPaused(as, dataDir, conf["node_id"])
			m.pauseCommand = pauseCommand(as, p.pid, file)
			return m, Manager{}
		}
	}
	return Manager{}, unknown
}

// pauseCommand returns what pauses the repmgrd of all nodes. repmgr is beside repmgrd, and refuses to run as root.
func pauseCommand(as sysuser.User, pid int, file string) string {
	program, _ := os.Readlink(filepath.Join("/proc", strconv.Itoa(pid), "exe"))
	return fmt.Sprintf("runuser -u %s -- %s -f %s service pause", as.Name, filepath.Join(filepath.Dir(program), "repmgr"), file)
}

// configOfRepmgrd returns the configuration file that a repmgrd was started with, or else the one that it finds by itself.
func configOfRepmgrd(as sysuser.User, pid int) string {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return ""
	}
	args, _ := proc.CmdLine()
	env, _ := proc.Environ()
	startedIn := "/" // its working directory is another one by now
	for _, variable := range env {
		if dir, is := strings.CutPrefix(variable, "PWD="); is {
			startedIn = dir
		}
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

// readRepmgrConf returns the settings in a configuration file of repmgr, which is written like that of PostgreSQL.
func readRepmgrConf(as sysuser.User, file string) map[string]string {
	if file == "" {
		return nil
	}
	text, _, _ := as.ReadFile(file)
	entries, _ := pg.ParseConf(string(text))
	return pg.EffectiveConf(entries)
}

func databaseIn(conninfo string) string {
	info, _ := pg.ParseConninfo(conninfo)
	return cmp.Or(info["dbname"], info["user"], pg.Database)
}

// isRepmgrdPaused reports whether a server has noted that its repmgrd is paused. The number of the node is noted as well, because
// copies of the data have the file too.
func isRepmgrdPaused(as sysuser.User, dataDir, nodeID string) bool {
	text, _, err := as.ReadFile(filepath.Join(dataDir, "pg_stat", "repmgrd_state.txt"))
	return err == nil && strings.TrimRight(string(text), "\x00\n") == nodeID+":1"
}

const (
	noticeTimeout  = 20 * time.Second
	noticeInterval = 50 * time.Millisecond
)

// AwaitPaused is called after the restart of a standby. Until a paused repmgrd has connected again, it takes itself for one that is
// not paused, and would promote the standby if the primary did not answer (findings/paused-repmgrd-promotes.sh shows it).
func (m Manager) AwaitPaused(ctx context.Context, connect func(ctx context.Context, database string) (*pgx.Conn, error)) error {
	if m.Name != repmgrd || !m.Paused {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()
	conn, err := connect(ctx, m.Database)
	if err != nil {
		return fmt.Errorf("connect to the database of repmgr: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for {
		var paused bool
		if err := conn.QueryRow(ctx, "SELECT coalesce(repmgr.repmgrd_is_paused(), false)").Scan(&paused); err != nil || paused {
			return err
		}
		if !clock.Sleep(ctx, noticeInterval) {
			return fmt.Errorf("%s has yet to notice that PostgreSQL was restarted, and might promote this standby: see its log, or end it", m)
		}
	}
}

// What Debian's init script reads, and what starts repmgrd there.
const repmgrdDefaults = "/etc/default/repmgrd"

func readRepmgrdDefaults() string {
	text, _ := os.ReadFile(repmgrdDefaults) // without this file, the script starts nothing
	return string(text)
}

var startsRepmgrd = regexp.MustCompile(`(?m)^(\s*REPMGRD_ENABLED=)["']?[Yy].*$`)

// startedByDebian returns the configuration file with which Debian's init script starts repmgrd, by the text of repmgrdDefaults. It
// is empty if the script does not start it.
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

// disableInDebian keeps Debian's init script from starting repmgrd with a configuration file.
func disableInDebian(configFile string) error {
	text := readRepmgrdDefaults()
	if configFile == "" || startedByDebian(text) != configFile {
		return nil
	}
	if err := os.WriteFile(repmgrdDefaults, []byte(startsRepmgrd.ReplaceAllString(text, "${1}no")), 0o644); err != nil {
		return fmt.Errorf("repmgrd would start again at the next boot: run %s (%w)", disableRepmgrd, err)
	}
	return nil
}

// letsRepmgrdRun reports whether a server has the library without which its repmgrd ends.
func letsRepmgrdRun(found pg.ExistingServer) bool {
	return slices.Contains(pg.SplitList(found.Setting("shared_preload_libraries")), "repmgr")
}

// formerRepmgrd returns why a repmgrd that does not run at the moment would be in the way after the next boot, or an empty string.
func formerRepmgrd(ctx context.Context, as sysuser.User, dataDir string, found pg.ExistingServer) string {
	if !letsRepmgrdRun(found) {
		return ""
	}
	if file := startedByDebian(readRepmgrdDefaults()); file != "" && isSameDir(as, readRepmgrConf(as, file)["data_directory"], dataDir) {
		return fmt.Sprintf("%s would start repmgrd again at the next boot, which would make another server the primary: run %s, and plan again", repmgrdDefaults, disableRepmgrd)
	}
	return comesBack(repmgrd, enabledUnit(ctx, "repmgr*.service"))
}
