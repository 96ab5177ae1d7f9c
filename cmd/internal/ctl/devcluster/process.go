package devcluster

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// kind is the type of a dev cluster process.
type kind string

const (
	ramd         kind = "ramd"
	guardProcess kind = "guard"
	// pooler is the process that runs PgBouncer. PgBouncer exits when this process does.
	pooler kind = "pooler"
	// dataDirProgram is a PostgreSQL program that builds a data directory.
	dataDirProgram kind = "program"
)

// process is a process of a dev cluster, as identified through /proc. A ramd or a PostgreSQL program belongs to the
// cluster if the data directory in its arguments is below the cluster's directory. A guard or a pooler belongs to the
// cluster if its log file is below that directory.
type process struct {
	pid  int
	kind kind
	node string
	// args are the command line.
	args []string
}

// processes lists the processes of this dev cluster. It omits zombies, and PostgreSQL servers, which package guard
// finds.
func (p *clusterDir) processes() []process {
	all, _ := procfs.AllProcs()
	var found []process
	for _, proc := range all {
		if q, ok := p.identify(proc.PID); ok {
			found = append(found, q)
		}
	}
	return found
}

// identify returns the process with the given PID, and reports whether it belongs to the dev cluster.
func (p *clusterDir) identify(pid int) (process, bool) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return process{}, false
	}
	args, _ := proc.CmdLine()
	if len(args) == 0 {
		return process{}, false
	}
	q := process{pid: pid, args: args}
	switch {
	case len(args) > 1 && args[1] == "start":
		q.kind, q.node = ramd, p.nodeOf(flagValue(args, "--data-dir"))
		return q, q.node != "" && p.data(q.node) == flagValue(args, "--data-dir")
	// A guard and a pooler are subcommands of ramd. Their standard error is their log file.
	case len(args) == 2 && args[1] == "guard":
		log, err := os.Readlink(procPath(pid, "fd/2"))
		q.kind, q.node = guardProcess, p.nodeOf(log)
		return q, err == nil && q.node != "" && filepath.Base(log) == "guard.log"
	case len(args) > 1 && args[1] == "pooler":
		log, err := os.Readlink(procPath(pid, "fd/2"))
		q.kind, q.node = pooler, p.nodeOf(log)
		return q, err == nil && q.node != "" && strings.HasPrefix(filepath.Base(log), "pgbouncer")
	case slices.Contains(dataDirPrograms, filepath.Base(args[0])):
		for _, arg := range args {
			// The path may follow the name of an option, as in --pgdata=/path.
			if i := strings.IndexByte(arg, '/'); i >= 0 {
				q.kind = dataDirProgram
				q.node = p.nodeOf(arg[i:])
				if q.node != "" {
					return q, true
				}
			}
		}
	}
	return process{}, false
}

// dataDirPrograms are the programs that build data directories. They may run for a moment after their
// ramd was killed.
var dataDirPrograms = []string{"initdb", "pg_basebackup", "pg_rewind"}

// nodeOf returns the node whose directory contains path, or "".
func (p *clusterDir) nodeOf(path string) string {
	rest, below := strings.CutPrefix(filepath.Clean(path), p.dir+"/")
	if !below {
		return ""
	}
	node, _, _ := strings.Cut(rest, "/")
	return node
}

func flagValue(args []string, flag string) string {
	if i := slices.Index(args, flag); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}

func procPath(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// signal sends a signal to q, unless q's PID has been reused. It opens the process handle before checking for reuse, so
// that the signal cannot reach another process with the same PID.
func (p *clusterDir) signal(q process, sig syscall.Signal) error {
	handle, err := os.FindProcess(q.pid)
	if err != nil {
		return err
	}
	defer handle.Release()
	if now, ok := p.identify(q.pid); !ok || now.kind != q.kind || now.node != q.node {
		return nil
	}
	if err := handle.Signal(sig); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// age returns how long a process has been running, or zero if that is unknown.
func age(pid int) time.Duration {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0
	}
	stat, err := proc.Stat()
	var uptime unix.Timespec // ProcStat.StartTime is only accurate to a second
	if err != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime) != nil {
		return 0
	}
	const tick = 10 * time.Millisecond
	return max(0, time.Duration(uptime.Nano())-time.Duration(stat.Starttime)*tick)
}

// ramds returns the running ramds, keyed by node name.
func (p *clusterDir) ramds() map[string]process {
	running := map[string]process{}
	for _, q := range p.processes() {
		if q.kind == ramd && !p.isForkOfRamd(q) {
			running[q.node] = q
		}
	}
	return running
}

// isForkOfRamd reports whether q is a child of its node's ramd, or has exited. A child has the command line of ramd
// until it executes its own program.
func (p *clusterDir) isForkOfRamd(q process) bool {
	proc, err := procfs.NewProc(q.pid)
	if err != nil {
		return true
	}
	stat, err := proc.Stat()
	if err != nil {
		return true
	}
	parent, ok := p.identify(stat.PPID)
	return ok && parent.kind == ramd && parent.node == q.node
}
