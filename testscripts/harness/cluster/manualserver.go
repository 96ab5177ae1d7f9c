package cluster

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// ManualServer runs PostgreSQL's programs without ram, as the baseline of a benchmark. Its data directories are
// subdirectories of Dir. Its methods fail the benchmark on error.
type ManualServer struct {
	b        *testing.B
	Bin, Dir string               // the directories of the programs and of the data
	Attr     *syscall.SysProcAttr // runs a process as PostgreSQL's user
}

// Run runs one of PostgreSQL's programs as PostgreSQL's user.
func (h ManualServer) Run(program string, args ...string) {
	cmd := exec.Command(filepath.Join(h.Bin, program), args...)
	cmd.SysProcAttr, cmd.Dir = h.Attr, h.Dir
	if out, err := cmd.CombinedOutput(); err != nil {
		h.b.Errorf("%s: %s\n%s", program, err, out)
	}
}

// Start starts the server of the data directory name, and waits until it accepts connections.
func (h ManualServer) Start(name string) {
	h.Run("pg_ctl", "-D", filepath.Join(h.Dir, name), "-w", "-s", "-l", filepath.Join(h.Dir, name+".log"), "start")
}

// NewManualServer returns a ManualServer with an empty directory, which is removed when the benchmark ends.
func NewManualServer(b *testing.B) ManualServer {
	installed, err := pgtest.Installed()
	if err != nil {
		b.Fatal(err)
	}
	h := ManualServer{b: b, Dir: testenv.TempDir(b), Bin: installed.Dir}
	as, err := sysuser.LookUp("")
	if err := errors.Join(err, os.Chown(h.Dir, int(as.UID), int(as.GID))); err != nil {
		b.Fatal(err)
	}
	h.Attr = &syscall.SysProcAttr{Credential: as.Credential()}
	return h
}

// FreePorts returns n different TCP ports that are currently unused on 127.0.0.1.
func FreePorts(b *testing.B, n int) []int {
	ports := make([]int, n)
	for i := range ports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		defer l.Close()
		ports[i] = l.Addr().(*net.TCPAddr).Port
	}
	return ports
}
