package opening

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }

// origin is a server without ram, whose backups and WAL the test stores in an encrypted repository.
type origin struct {
	t           *testing.T
	dir, binDir string
	user        sysuser.User
	primary     string // its data directory, which also has its socket
	system      pg.SystemID
	repository  *backup.Repository
	latest      *backup.Entry
	serial      int // makes names unique
}

func newOrigin(t *testing.T, binDir string) *origin {
	if testing.Short() {
		t.Skip("integration test")
	}
	cluster.NeedRoot(t)
	if _, err := os.Stat("/dev/fuse"); err != nil {
		t.Skip("missing: the kernel has no FUSE")
	}
	user, err := sysuser.LookUp("")
	o := &origin{t: t, dir: testenv.TempDir(t), binDir: binDir, user: user}
	o.must(err)
	t.Cleanup(func() { cluster.UnmountBelow(o.dir) })
	for _, name := range []string{"pg", "pg/archive", "pg/first-tablespace"} {
		o.must(user.MakeDir(o.path(name)))
	}
	o.must(errors.Join(os.Mkdir(o.path("tmp"), 0), os.Chmod(o.path("tmp"), os.ModeSticky|0o777)))
	o.primary = o.path("pg/first")
	o.run("initdb", "--no-sync", "--data-checksums", "--wal-segsize=1", "--no-locale", "-U", "postgres", o.primary)
	cluster.WriteFile(t, o.primary+"/postgresql.auto.conf", "fsync = off\nautovacuum = off\nmax_prepared_transactions = 2\n"+
		"wal_keep_size = 64MB\narchive_mode = on\narchive_command = 'cp %p "+o.path("pg/archive")+"/%f'\n")
	o.start(o.primary)
	o.sql("postgres", "CREATE TABLESPACE fast LOCATION '"+o.primary+"-tablespace'")

	key, err := ident.GenerateKey()
	o.must(errors.Join(err, os.WriteFile(o.path("key"), []byte(key), 0o600), os.Mkdir(o.path("repository"), 0o700)))
	o.repository, err = backup.Open(t.Context(), backup.Config{URL: "file://" + o.path("repository"), KeyFile: o.path("key")})
	o.must(err)
	t.Cleanup(func() { o.repository.Close() })
	o.system, err = pg.ParseSystemID(o.sql("postgres", "SELECT system_identifier FROM pg_control_system()"))
	o.must(err)
	o.must(o.repository.Claim(t.Context(), backup.Owner{Cluster: "shop", ClusterID: "1", SystemID: o.system}))
	return o
}

func (o *origin) path(name string) string { return filepath.Join(o.dir, name) }

func (o *origin) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// output returns the standard output of a command that must succeed.
func (o *origin) output(cmd *exec.Cmd) string {
	o.t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		o.t.Fatalf("%s: %v\n%.2000s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// command returns a command of PostgreSQL's user that connects to the primary.
func (o *origin) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(o.binDir, program), args...)
	cmd.Dir, cmd.Env = "/", cluster.Environment("PGHOST="+o.primary, "PGUSER=postgres")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: o.user.Credential()}
	return cmd
}

func (o *origin) run(program string, args ...string) string {
	o.t.Helper()
	return o.output(o.command(program, args...))
}

func (o *origin) sql(database string, statements ...string) string {
	o.t.Helper()
	return o.run("psql", append(psql(statements...)[2:], database)...)
}

// psql returns the arguments with which ramd open runs statements.
func psql(statements ...string) []string {
	args := []string{"--", "psql", "-XAtq", "-v", "ON_ERROR_STOP=1"}
	for _, statement := range statements {
		args = append(args, "-c", statement)
	}
	return args
}

func (o *origin) start(dir string) {
	o.must(os.RemoveAll(dir + "/.s.PGSQL.5432.lock")) // a backup has that of its source
	testenv.Start(o.t, o.command("postgres", "-D", dir, "-k", dir, "-h", ""))
	o.t.Cleanup(func() { o.crash(dir) })
	pgtest.WaitFor(o.t, "the server", func() bool { return o.command("pg_isready", "-h", dir).Run() == nil })
}

func (o *origin) crash(dir string) {
	_ = o.command("pg_ctl", "stop", "-m", "immediate", "-D", dir).Run()
}

func (o *origin) newName(prefix string) string {
	o.serial++
	return fmt.Sprint(prefix, o.serial)
}

// failOver promotes a new standby. The old primary then archives a change that the standby lacks.
func (o *origin) failOver() {
	next := o.path(o.newName("pg/standby"))
	o.run("pg_basebackup", "-D", next, "-R", "-c", "fast", "--no-sync", "-T", o.primary+"-tablespace="+next+"-tablespace")
	o.start(next)
	o.run("pg_ctl", "promote", "-D", next)
	o.sql("postgres", "CREATE TABLE lost ()")
	o.archive()
	o.crash(o.primary)
	o.primary = next
}

// backUp takes a backup, which is incremental unless it is the first, and returns its ID.
func (o *origin) backUp() string {
	id, err := ident.NewID(time.Now(), o.newName("test"))
	o.must(err)
	entry, err := take.Take(o.t.Context(), take.Options{
		Repository: o.repository, ID: id,
		Connect: func(ctx context.Context) (*pgx.Conn, error) {
			return pgx.Connect(ctx, pg.Conninfo{"host": o.primary, "port": "5432", "user": "postgres"}.String())
		},
		Cluster: "shop", SystemID: o.system, Parent: o.latest, PackSize: 4 * pg.MB, Workers: 2,
	})
	o.must(err)
	o.latest = &entry
	return id
}

// archive stores all WAL that the primary has written.
func (o *origin) archive() {
	o.sql("postgres", "SELECT txid_current()", "SELECT pg_switch_wal()")
	pgtest.WaitFor(o.t, "the archiver", func() bool {
		ready, _ := filepath.Glob(o.primary + "/pg_wal/archive_status/*.ready")
		return len(ready) == 0
	})
	files, _ := filepath.Glob(o.path("pg/archive/*"))
	for _, file := range files {
		if extension := filepath.Ext(file); extension != "" && extension != ".history" {
			continue
		}
		name, err := backup.WALName(filepath.Base(file))
		o.must(err)
		content, err := os.ReadFile(file)
		o.must(err)
		_, err = o.repository.Write(o.t.Context(), name, content, backup.CreateOptions{})
		o.must(errors.Join(err, os.Remove(file)))
	}
}

// open returns the command that opens the repository. Later flags replace earlier ones.
func (o *origin) open(args ...[]string) *exec.Cmd {
	programs, err := cluster.Programs()
	o.must(err)
	cmd := exec.Command(filepath.Join(programs, "ramctrl"), append([]string{
		"backup", "open", "--repository", o.path("repository"), "--repository-key", o.path("key"), "--bin-dir", o.binDir,
	}, slices.Concat(args...)...)...)
	cmd.Dir, cmd.Env = "/", cluster.Environment("TMPDIR="+o.path("tmp"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd
}

func flags(args ...string) []string { return args }

// checkFails checks the exit code and the output of a command.
func (o *origin) checkFails(cmd *exec.Cmd, code int, parts ...string) {
	o.t.Helper()
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != code {
		o.t.Errorf("exit code %d, want %d: %s", got, code, out)
	}
	cluster.CheckContains(o.t, string(out), parts...)
}

func (o *origin) checkAbsent(path string) {
	o.t.Helper()
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		o.t.Errorf("%s should not exist: %v", path, err)
	}
}

// leftovers returns the temporary directories, which a mount would keep in place, and the processes that use them.
func (o *origin) leftovers() []string {
	found, _ := filepath.Glob(o.path("*/ram-open-*"))
	beside, _ := filepath.Glob(o.path("ram-open-*"))
	found = append(found, beside...)
	commands, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range commands {
		if command, _ := os.ReadFile(path); bytes.Contains(command, []byte(o.path("tmp/ram-open-"))) {
			found = append(found, string(command))
		}
	}
	return found
}

// part runs a subtest, which must leave nothing behind.
func (o *origin) part(name string, test func(o *origin)) {
	o.t.Run(name, func(t *testing.T) {
		inPart := *o
		inPart.t = t
		test(&inPart)
		if left := o.leftovers(); len(left) > 0 {
			t.Errorf("left behind: %q", left)
		}
	})
}
