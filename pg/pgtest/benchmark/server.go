package benchmark

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Account returns the user that runs PostgreSQL, which cannot run as root. It returns nil for the user of this process.
func Account(b testing.TB) *syscall.Credential {
	b.Helper()
	u, err := sysuser.LookUp("")
	if err != nil {
		b.Fatal(err)
	}
	return u.Credential()
}

// Program returns a command that runs one of PostgreSQL's programs as PostgreSQL's user.
func Program(b *testing.B, name string, args ...string) *exec.Cmd {
	b.Helper()
	return CommandAsPostgres(b, filepath.Join(testenv.BinDir(b), name), args...)
}

// CommandAsPostgres returns a command that runs as PostgreSQL's user.
func CommandAsPostgres(b testing.TB, name string, args ...string) *exec.Cmd {
	b.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: Account(b)}
	return cmd
}

// MustRun runs a command and fails the benchmark if the command fails.
func MustRun(b *testing.B, cmd *exec.Cmd) {
	b.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// Address is the address on which a Server listens for backups. It uses TCP, as nodes do, because the small buffer of a
// Unix socket makes a backup take 20% longer.
const Address = "127.0.0.61"

// Server is a PostgreSQL server with the tables of pgbench. It listens on a Unix socket in Dir and on Address.
type Server struct {
	Dir string
	pid int
}

// StartServer starts a server with page checksums and the pgbench tables, which take 15 MB per unit of scale. The data
// is stored on disk. The server is stopped after the benchmark.
func StartServer(b *testing.B, scale int, settings ...string) *Server {
	b.Helper()
	s := &Server{Dir: TempDir(b)}
	MustRun(b, Program(b, "initdb", "-D", s.Data(), "-N", "-k", "-U", "postgres", "--locale=C", "--encoding=UTF8", "-A", "trust"))
	options := "-k " + s.Dir + " -c listen_addresses=" + Address + " -c max_wal_size=8GB -c fsync=off"
	for _, setting := range settings {
		options += " -c " + setting
	}
	MustRun(b, s.control(b, "start", "-l", filepath.Join(s.Dir, "log"), "-o", options))
	b.Cleanup(func() { _ = s.control(b, "stop", "-m", "immediate").Run() })
	text, err := os.ReadFile(filepath.Join(s.Data(), "postmaster.pid"))
	if err != nil {
		b.Fatal(err)
	}
	if _, err := fmt.Sscan(string(text), &s.pid); err != nil {
		b.Fatal(err)
	}
	s.Pgbench(b, "-i", "-q", "-s", strconv.Itoa(scale))
	for _, statement := range []string{"CHECKPOINT", "SELECT pg_switch_wal()", "CHECKPOINT"} {
		MustRun(b, Program(b, "psql", "-h", s.Dir, "-U", "postgres", "-qc", statement, "postgres"))
	}
	MustRun(b, exec.Command("sync"))
	return s
}

func (s *Server) control(b *testing.B, verb string, args ...string) *exec.Cmd {
	return Program(b, "pg_ctl", append([]string{verb, "-w", "-D", s.Data()}, args...)...)
}

// Stop stops the server, so that all its data is on disk.
func (s *Server) Stop(b *testing.B) {
	b.Helper()
	MustRun(b, s.control(b, "stop", "-m", "fast"))
}

// Pgbench runs pgbench on the server.
func (s *Server) Pgbench(b *testing.B, args ...string) {
	b.Helper()
	MustRun(b, Program(b, "pgbench", append(args, "-h", s.Dir, "-U", "postgres", "postgres")...))
}

// Data returns the data directory.
func (s *Server) Data() string { return filepath.Join(s.Dir, "data") }

// Size returns the size of the data directory in bytes, excluding WAL. A backup must contain at least that much.
func (s *Server) Size(b *testing.B) int64 {
	return DirSize(s.Data()) - DirSize(filepath.Join(s.Data(), "pg_wal"))
}

// SystemID returns the system identifier as a decimal number.
func (s *Server) SystemID(b *testing.B) string {
	b.Helper()
	out, err := Program(b, "pg_controldata", "-D", s.Data()).Output()
	if err != nil {
		b.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(out), "Database system identifier:")
	id, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(id)
}

// hasWalsender reports whether the server has a walsender, or an exited child whose CPU time is not yet counted. An
// exited child has no process title.
func (s *Server) hasWalsender() bool {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", s.pid))
	return slices.ContainsFunc(strings.Fields(string(children)), func(pid string) bool {
		title, _ := os.ReadFile("/proc/" + pid + "/cmdline")
		return len(title) == 0 || strings.Contains(string(title), "walsender")
	})
}

// CPU returns the CPU time used by the server and its exited children. It waits until all walsenders have exited.
func (s *Server) CPU(b *testing.B) time.Duration {
	b.Helper()
	for s.hasWalsender() {
		time.Sleep(time.Millisecond)
	}
	proc, err := procfs.NewProc(s.pid)
	if err != nil {
		b.Fatal(err)
	}
	stat, err := proc.Stat()
	if err != nil {
		b.Fatal(err)
	}
	ticks := int(stat.UTime+stat.STime) + stat.CUTime + stat.CSTime
	return time.Duration(ticks) * time.Second / 100
}
