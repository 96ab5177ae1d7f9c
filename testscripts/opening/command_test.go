package opening

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

const (
	countOrders = "SELECT count(*) || ' orders' FROM orders"
	allOrders   = "20000 orders"
)

func TestOpenCommand(t *testing.T) {
	t.Parallel()
	o := newOrigin(t, testenv.BinDir(t))
	o.sql("postgres", "CREATE TABLE orders AS SELECT n, repeat(md5(n::text), 9) FROM generate_series(1, 20000) n",
		"VACUUM orders", // hint bits would put every page into the WAL
		"CREATE SUBSCRIPTION feed CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false)")
	id := o.backUp()
	// survivesStore fails if the replay of these changes downloads the table.
	o.sql("postgres", "UPDATE orders SET n = n WHERE n % 500 < 3")
	o.sql("postgres", "CREATE TABLE later ()", "SELECT pg_create_restore_point('point')", "DROP TABLE later")
	o.archive()

	o.part("the program has its exit code and no other server", func(o *origin) {
		cmd := o.open(flags("--to-point", "point", "--set", "work_mem=77MB", "--", "sh", "-c",
			"psql -Xc 'TABLE later; SHOW work_mem' && exit 7"))
		cmd.Env = append(cmd.Env, "PGHOSTADDR=127.0.0.1", "PGSERVICE=production")
		o.checkFails(cmd, 7, "Opening backup "+id, "the last commit was at 20", "77MB")
	})
	o.part("errors name the next action", func(o *origin) {
		o.checkFails(o.open(flags("--repository-key=")), 1, "--repository-key")
		o.checkFails(o.open(flags("--repository", "."+o.path("pg"))), 1, "check the URL")
		o.checkFails(o.open(flags("--keep", o.primary)), 1, "choose a directory that does not exist")
		o.checkFails(o.open(flags("--to-time", "2099-01-01 00:00:00")), 1, "choose an earlier target",
			"run ramctrl backup point NAME, and try again")
		o.checkFails(o.open(flags("--to-point", "misspelled")), 1, "no restore point of that name")
		o.checkFails(o.open(flags("--backup", "misspelled")), 1, "the newest are "+id)
		o.checkFails(o.open(flags(id)), 2, "--backup")
		for _, flag := range []string{"--to-time", "--backup", "--keep"} {
			o.checkFails(o.open(flags(flag, "")), 2, flag+" is empty")
		}
	})
	o.part("an empty directory is replaced only by a complete copy", func(o *origin) {
		kept := o.path("kept")
		o.must(os.Mkdir(kept, 0o750))
		before, err := os.Stat(kept)
		o.must(err)
		o.checkFails(o.open(flags("--keep", kept, "--to-time", "2099-01-01 00:00:00")), 1, "choose an earlier target")
		if after, err := os.Stat(kept); err != nil || !os.SameFile(before, after) {
			o.t.Errorf("the failed command has removed or replaced %s: %v", kept, err)
		}
		o.output(o.open(flags("--keep", kept, "--to-backup-end", "--", "true")))
		_, err = os.Stat(filepath.Join(kept, "PG_VERSION"))
		o.must(err)
	})
	o.part("nothing is kept if the program fills the directory", func(o *origin) {
		kept := o.path("pg/filled")
		cmd := o.open(flags("--keep", kept, "--to-backup-end", "--", "mkdir", "-p", kept+"/log"))
		o.checkFails(cmd, 1, "directory not empty")
		o.checkAbsent(kept + ".tablespaces")
	})
	o.part("nothing is kept if Ctrl-C makes the program fail", func(o *origin) {
		kept := o.path("pg/interrupted")
		s := o.begin(o.open(flags("--keep", kept, "--to-backup-end", "--", "sh", "-c",
			"trap 'exit 3' INT; echo ready; while sleep 0.1; do :; done")))
		s.await("ready")
		s.end(syscall.SIGINT, 3)
		o.checkAbsent(kept)
	})
	o.part("nothing is kept if a signal ends the program", func(o *origin) {
		kept := o.path("pg/signaled")
		o.checkFails(o.open(flags("--keep", kept, "--to-backup-end", "--", "sh", "-c", "kill -KILL $$")), 128+9)
		o.checkAbsent(kept)
	})
	o.part("the umask does not lock PostgreSQL out of new parents", func(o *origin) {
		cmd := o.open(flags("--keep", o.path("new/parents/kept"), "--to-backup-end", "--", "true"))
		strict := exec.Command("sh", append(flags("-c", `umask 077 && exec "$@"`, "-"), cmd.Args...)...)
		strict.Dir, strict.Env = cmd.Dir, cmd.Env
		o.output(strict)
	})
	o.part("TMPDIR lacks the sticky bit", func(o *origin) {
		o.must(os.Chmod(o.path("tmp"), 0o777))
		defer func() { o.must(os.Chmod(o.path("tmp"), os.ModeSticky|0o777)) }()
		o.output(o.open(psql("SELECT 1")))
	})
	o.part("a copy cannot use the slots of the original", func(o *origin) {
		o.output(o.open(psql("DROP SUBSCRIPTION feed"))) // fails if it connects to the publisher
		cmd := o.open(flags("--keep", o.path("staging")), psql("SELECT count(subslotname) || ' slots' FROM pg_subscription"))
		o.checkFails(cmd, 0, "0 slots", "feed in database postgres")
	})
	o.part("Ctrl-C belongs to the program", func(o *origin) {
		s := o.begin(o.open(flags("--", "sh", "-c", `trap 'psql -XAtc "$0"' INT; echo ready; while sleep 0.1; do :; done`,
			countOrders)))
		s.await("ready")
		o.must(s.cmd.Process.Signal(syscall.SIGINT))
		s.await(allOrders)
		s.end(syscall.SIGTERM, 143)
	})
	o.part("the next run cleans up after a kill, but not after a running one", cleansUp)
	o.part("the store fails", survivesStore)
	o.part("a user without root and with a read-only repository", func(o *origin) {
		cluster.NeedPrograms(o.t, "fusermount3")
		o.output(exec.Command("chown", "-R", "postgres", o.path("repository"), o.path("key")))
		// The first run is killed, and the second one must unmount its file system.
		const killFirst = `setpriv --reuid=postgres --regid=postgres --clear-groups "$@" -c '\! kill -9 $(cut -d" " -f4 /proc/$PPID/stat)' \
			>/dev/null || grep -c "$TMPDIR.* fuse.ram" /proc/mounts`
		mounted := psql(countOrders, `\! grep fuse.ram /proc/mounts`)
		o.checkFails(o.withoutRoot("666", killFirst, o.open(mounted)), 0, allOrders, fmt.Sprint("user_id=", o.user.UID))
		o.checkFails(o.withoutRoot("600", "", o.open(psql(countOrders))), 0, allOrders, "FUSE is not available")
		o.checkFails(o.withoutRoot("600", `mount -t tmpfs -o size=20m tmpfs "$TMPDIR"`, o.open()), 1, "free some space")
		fill := psql("CREATE TABLE large AS SELECT repeat('x', 1000) FROM generate_series(1, 1e9)")
		o.checkFails(o.withoutRoot("666", `mount -t tmpfs -o size=60m tmpfs "$TMPDIR"`, o.open(fill)), 1, "nearly full")
		o.output(exec.Command("chown", "-R", "root", o.path("repository"), o.path("key")))
	})
	o.part("replay does not use the location of a new tablespace", func(o *origin) {
		location := o.path("pg/new")
		o.must(o.user.MakeDir(location))
		o.sql("postgres", "CREATE TABLESPACE new LOCATION '"+location+"'", "ALTER TABLE orders SET TABLESPACE new")
		o.archive()
		o.checkFails(o.open(), 1, "a tablespace was created after the backup began")
		cluster.CheckContains(o.t, o.sql("postgres", countOrders), allOrders)
		o.must(os.RemoveAll(location))
		o.checkFails(o.open(), 1, "a tablespace was created after the backup began")
	})
}

func TestOpenWithDamagedWAL(t *testing.T) {
	t.Parallel()
	o := newOrigin(t, testenv.BinDir(t))
	drop := func(table string) {
		o.sql("postgres", "CREATE TABLE "+table+" ()", "DROP TABLE "+table)
		o.archive()
	}
	o.backUp()
	drop("before")
	drop("lost")
	segments, _ := filepath.Glob(o.path("repository/wal/0*/*/0*"))
	damaged := slices.Max(segments)
	drop("unreachable")
	o.must(os.Truncate(damaged, 300))
	o.part("the recovery fails without retries", func(o *origin) {
		o.checkFails(o.open(), 1, filepath.Base(damaged), "the recovery needs this WAL")
	})
	o.backUp()
	drop("later")
	o.part("the search for drops continues at the next backup", func(o *origin) {
		search := func(cause string) {
			cmd := o.open()
			cmd.Args[2] = "drops"
			o.checkFails(cmd, 1, "dropped public.before", "dropped public.later", "the list is incomplete", cause)
		}
		search("damaged")
		o.must(os.Remove(damaged))
		search("lacks WAL file")
	})
}

// withoutRoot wraps a command in a mount namespace, in which /dev/fuse has a mode and the repository is read-only. setup
// is a further shell command for root. The command runs as postgres, because the ramds of concurrent tests delete no
// tablespace while the host has a server whose files they cannot read.
func (o *origin) withoutRoot(mode, setup string, cmd *exec.Cmd) *exec.Cmd {
	script := fmt.Sprintf(`mount -t tmpfs -o dev tmpfs %[1]s
		mknod -m %[2]s %[1]s/fuse c 10 229
		mount --bind %[1]s/fuse /dev/fuse
		mount --bind -o ro %[3]s %[3]s
		%[4]s
		exec setpriv --reuid=postgres --regid=postgres --clear-groups "$@"`, o.path("pg"), mode, o.path("repository"), setup)
	wrapped := exec.Command("unshare", append(flags("--mount", "sh", "-ec", script, "-"), cmd.Args...)...)
	wrapped.Dir, wrapped.Env = cmd.Dir, cmd.Env
	return wrapped
}

// session is a running command.
type session struct {
	*origin
	cmd *exec.Cmd
	in  io.Writer
	out *bufio.Scanner
}

func (o *origin) begin(cmd *exec.Cmd) session {
	in, err := cmd.StdinPipe()
	o.must(err)
	out, err := cmd.StdoutPipe()
	o.must(err)
	o.must(out.(*os.File).SetReadDeadline(time.Now().Add(3 * cluster.Timeout)))
	cmd.Stderr = cmd.Stdout
	o.must(cmd.Start())
	o.t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
	})
	return session{o, cmd, in, bufio.NewScanner(out)}
}

// await returns the output up to the next line that contains a text.
func (s session) await(text string) (output string) {
	s.t.Helper()
	for !strings.Contains(output, text) {
		if !s.out.Scan() {
			s.t.Fatalf("the output lacks %q:\n%s", text, output)
		}
		output += s.out.Text() + "\n"
	}
	return output
}

// query sends a statement to psql, and checks its output.
func (s session) query(statement string, want ...string) {
	s.t.Helper()
	fmt.Fprintf(s.in, "%s;\n\\echo end of output\n", statement)
	cluster.CheckContains(s.t, s.await("end of output"), want...)
}

func (s session) end(signal syscall.Signal, code int) {
	s.t.Helper()
	s.must(s.cmd.Process.Signal(signal))
	if err := s.cmd.Wait(); s.cmd.ProcessState.ExitCode() != code {
		s.t.Errorf("after %s: %v, want exit code %d", signal, err, code)
	}
}

func cleansUp(o *origin) {
	running := o.begin(o.open())
	running.query("SELECT")
	// The next run is not given the directory of the second.
	killed := []session{o.begin(o.open()), o.begin(o.open(flags("--keep", o.path("pg/killed"))))}
	for _, s := range killed {
		s.query("SELECT")
	}
	for _, s := range killed {
		s.end(syscall.SIGKILL, -1)
	}
	o.output(o.open(flags("--to-backup-end", "--", "true")))
	running.query(countOrders, allOrders)
	running.end(syscall.SIGTERM, 143)
}

// survivesStore opens the repository through S3, and fails the requests for packs.
func survivesStore(o *origin) {
	const works, hangs = 0, 1 // any other fault is an HTTP status
	var fault, hanging atomic.Int32
	store := s3server.Start(o.t)
	o.must(os.CopyFS(filepath.Join(store.Dir, s3server.Bucket, "shop"), os.DirFS(o.path("repository"))))
	endpoint, err := url.Parse(store.Endpoint)
	o.must(err)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch status := fault.Load(); {
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			o.t.Errorf("the request %s %s changes the repository", r.Method, r.URL)
		case status == works || !strings.Contains(r.URL.Path, ".pack"):
			httputil.NewSingleHostReverseProxy(endpoint).ServeHTTP(w, r)
		case status == hangs:
			hanging.Add(1)
			<-r.Context().Done()
		default:
			w.WriteHeader(int(status))
		}
	}))
	o.t.Cleanup(proxy.Close)
	store.Endpoint = proxy.URL
	begin := func(first int32, args ...string) session {
		fault.Store(first)
		hanging.Store(0)
		cmd := o.open(flags("--repository", store.URL("shop")), args)
		for name, value := range s3server.Env() {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
		return o.begin(cmd)
	}
	awaitHang := func() { pgtest.WaitFor(o.t, "a request", func() bool { return hanging.Load() > 0 }) }

	s := begin(works)
	s.query("SELECT FROM orders LIMIT 1", "1 row")
	for _, status := range []int32{http.StatusNotFound, http.StatusForbidden, http.StatusOK} {
		fault.Store(status)
		s.query(countOrders, "Input/output error", "from the backup")
	}
	fault.Store(http.StatusServiceUnavailable)
	fmt.Fprintln(s.in, countOrders+";")
	s.await("retrying")
	fault.Store(works)
	s.await(allOrders)
	s.end(syscall.SIGTERM, 143)

	for signal, code := range map[syscall.Signal]int{syscall.SIGTERM: 143, syscall.SIGKILL: -1} {
		s = begin(works)
		s.query("SELECT")
		fault.Store(hangs)
		fmt.Fprintln(s.in, countOrders+";")
		awaitHang()
		s.end(signal, code)
	}

	// Ctrl-C ends a query that waits for the store. The shell keeps the signal from psql, which would exit.
	s = begin(works, "--", "sh", "-c", "trap : INT; psql -X")
	s.query("SELECT FROM orders LIMIT 1", "1 row")
	s.query("SELECT count(*) || ' orders' FROM orders WHERE false", "0 orders") // reads the catalogs
	fault.Store(hangs)
	fmt.Fprintln(s.in, countOrders+";")
	awaitHang()
	o.must(s.cmd.Process.Signal(syscall.SIGINT))
	s.query("SELECT", "has not responded yet", "Input/output error", "1 row")
	s.end(syscall.SIGTERM, 143)

	s = begin(hangs)
	awaitHang()
	s.end(syscall.SIGINT, 130)
}
