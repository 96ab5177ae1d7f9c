package instance_test

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestStartErrorReportsCause(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, test := range map[string]struct {
		settings  []string
		args      map[string]string
		prepare   func(t *testing.T, n *pgtest.Node)
		reason    error
		parameter string
		message   string
	}{
		"unknown parameter in a file":           {settings: []string{"nonsense = 1"}, reason: serverlog.ErrConfiguration, parameter: "nonsense", message: "ram.conf"},
		"invalid value in a file":               {settings: []string{"work_mem = 'much'"}, reason: serverlog.ErrConfiguration, parameter: "work_mem", message: "much"},
		"value out of range":                    {settings: []string{"max_connections = 99999999"}, reason: serverlog.ErrConfiguration, parameter: "max_connections"},
		"unknown parameter on the command line": {args: map[string]string{"nonsense": "1"}, reason: serverlog.ErrConfiguration, parameter: "nonsense"},
		"conflicting settings":                  {settings: []string{"wal_level = minimal", "max_wal_senders = 5"}, reason: serverlog.ErrConfiguration, message: "WAL streaming"},
		"invalid pg_hba.conf": {prepare: func(t *testing.T, n *pgtest.Node) {
			f := pgtest.Files()
			f.HBA = "local all nonsense\n"
			if err := n.Data.Conf.Write(f); err != nil {
				t.Fatal(err)
			}
		}, reason: serverlog.ErrConfiguration, message: "pg_hba.conf"},
		"syntax error":                                    {settings: []string{"this is not it"}, reason: serverlog.ErrConfiguration, message: "syntax error"},
		"an address that the host does not have":          {settings: []string{"listen_addresses = '192.0.2.1'"}, reason: serverlog.ErrPortInUse, message: "could not"},
		"too much memory":                                 {settings: []string{"shared_buffers = '8000GB'"}, reason: serverlog.ErrMemory},
		"world-writable data directory":                   {prepare: func(t *testing.T, n *pgtest.Node) { chmod(t, n.DataDir(), 0o777) }, reason: serverlog.ErrPermissions, message: "0750"},
		"a history that forks before the end of the data": {prepare: forkedHistory(), reason: serverlog.ErrHistory, message: "not a child"},
		"lock file of another postmaster": {prepare: func(t *testing.T, n *pgtest.Node) {
			// The lock file names a running process that is not a server.
			lock := n.ServerSocket() + ".lock"
			if err := n.PrepareStateDir(); err != nil {
				t.Fatal(err)
			}
			pid := pgtest.OrdinaryProcess(t, n)
			if err := os.WriteFile(lock, []byte(strconv.Itoa(pid)+"\n/x\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}, reason: serverlog.ErrLockFile, message: "lock file"},
	} {
		t.Run(name, func(t *testing.T) {
			n := pgtest.NewPrimary(t, test.settings...)
			if test.prepare != nil {
				test.prepare(t, n)
			}
			err := n.Process.Start(t.Context(), instance.StartOptions{Args: test.args})
			pgtest.WantError(t, err, test.reason, test.message, n.LogFile())
			var failure *instance.StartError
			if !errors.As(err, &failure) || failure.Parameter != test.parameter {
				t.Errorf("%+v; want parameter %q", failure, test.parameter)
			}
			if got := pgtest.Probe(t, n).State; got != pg.ServerStopped {
				t.Errorf("afterwards the server is %s", got)
			}
		})
	}
}

// forkedHistory returns a function that makes a node a standby whose latest timeline forks before the end of its data.
func forkedHistory(settings ...string) func(*testing.T, *pgtest.Node) {
	return func(t *testing.T, n *pgtest.Node) {
		f := pgtest.Files(settings...)
		f.Standby = true
		user, path := n.Programs.User, history.Path(n.DataDir(), 2)
		// Without a segment on timeline 2, Start would remove the history file.
		segment := filepath.Join(filepath.Dir(path), "0000000200000000000000F0")
		if err := errors.Join(n.Data.Conf.Write(f), user.WriteFile(path, []byte("1\t0/100\tnone\n")),
			user.WriteFile(segment, nil)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestStartErrorHasItsCauseWhereverTheServerLogs(t *testing.T) {
	const collector = "logging_collector = on"
	for name, test := range map[string]struct {
		settings []string
		readable bool
	}{
		"collector": {[]string{collector, "log_filename = 'same.log'"}, true},
		"csvlog":    {[]string{collector, "log_destination = csvlog"}, true},
		"nowhere":   {[]string{"log_min_messages = panic"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := pgtest.NewPrimary(t)
			forkedHistory(test.settings...)(t, n)
			pgtest.WantError(t, n.Process.Start(t.Context(), instance.StartOptions{}), serverlog.ErrHistory)

			// Without that history, another failure must not lead to a clone.
			f := pgtest.Files(test.settings...)
			f.Standby = true
			f.HBA = "local all nonsense\n"
			if err := errors.Join(n.Data.Conf.Write(f), os.Remove(history.Path(n.DataDir(), 2))); err != nil {
				t.Fatal(err)
			}
			err := n.Process.Start(t.Context(), instance.StartOptions{})
			if err == nil || errors.Is(err, serverlog.ErrHistory) || strings.Contains(err.Error(), "not a child") {
				t.Errorf("got %v, want a failure without the earlier cause", err)
			}
			if test.readable {
				pgtest.WantError(t, err, serverlog.ErrConfiguration, "pg_hba.conf", filepath.Join(n.DataDir(), "log"))
			}
		})
	}
}

func TestStartErrorHasItsCauseInAnotherLanguage(t *testing.T) {
	// The name of a locale selects the translation, so a copy of any locale suffices.
	locales := testenv.TempDir(t)
	if err := os.CopyFS(filepath.Join(locales, "de_DE.utf8"), os.DirFS("/usr/lib/locale/C.utf8")); err != nil {
		t.Skipf("no locale to copy: %v", err)
	}
	const german = "lc_messages = 'de_DE.utf8'"
	n := pgtest.NewPrimary(t, german, "work_mem = 'much'")
	n.Config.Env = append(n.Config.Env, "LOCPATH="+locales)
	n.Instance = pgtest.Open(t, n.Config)
	err := n.Process.Start(t.Context(), instance.StartOptions{})
	t.Log(err)
	pgtest.WantError(t, err, serverlog.ErrConfiguration, "(parameter work_mem)")
	forkedHistory(german)(t, n)
	err = n.Process.Start(t.Context(), instance.StartOptions{})
	t.Log(err)
	pgtest.WantError(t, err, serverlog.ErrHistory)
}

func chmod(t *testing.T, path string, mode os.FileMode) {
	t.Helper()
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}

func TestStartErrorOmitsEarlierFailures(t *testing.T) {
	n := pgtest.NewPrimary(t, "nonsense = 1")
	if err := n.Process.Start(t.Context(), instance.StartOptions{}); err == nil {
		t.Fatal("the server started")
	}
	if err := n.Data.Conf.Write(pgtest.Files("work_mem = 'much'")); err != nil {
		t.Fatal(err)
	}
	err := n.Process.Start(t.Context(), instance.StartOptions{})
	pgtest.WantError(t, err, serverlog.ErrConfiguration, "work_mem")
	if strings.Contains(err.Error(), "nonsense") {
		t.Errorf("got %v, want no mention of the earlier failure", err)
	}
}

func TestOccupiedPortIsFoundBeforeTheStart(t *testing.T) {
	n := pgtest.NewPrimary(t)
	l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(n.Config.Port))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	err = n.Process.Start(t.Context(), instance.StartOptions{})
	pgtest.WantError(t, err, serverlog.ErrPortInUse, l.Addr().String(), "process "+strconv.Itoa(os.Getpid())+", ", "ports.postgres")
}

func TestStartWithoutDataDirectory(t *testing.T) {
	pgtest.WantError(t, pgtest.New(t, "a").Process.Start(t.Context(), instance.StartOptions{}), nil, "there is no data directory")
}

func TestSlowStartContinuesAfterTimeout(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b").MustClone(t, a)
	a.MustStop(t)
	// The standby has no source and needs more WAL than it has, so it does not become
	// consistent.
	segments, _ := filepath.Glob(filepath.Join(b.DataDir(), "pg_wal", "0000*"))
	for _, segment := range segments {
		if err := os.Remove(segment); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	for timeout := time.Second; timeout < time.Minute; timeout *= 2 {
		begun := time.Now()
		err = b.Process.Start(t.Context(), instance.StartOptions{Timeout: timeout})
		if errors.Is(err, instance.ErrStillStarting) || time.Since(begun) < timeout {
			break
		}
		t.Logf("the guard did not start within %s: %v", timeout, err)
		pgtest.WaitFor(t, "the late guard", func() bool { return pgtest.Probe(t, b).Guarded })
		pgtest.Crash(t, b)
	}
	pgtest.WantError(t, err, instance.ErrStillStarting, b.LogFile())
	pgtest.WaitFor(t, "a guarded server that is starting", func() bool {
		got := pgtest.Probe(t, b)
		return got.State == pg.ServerStarting && got.Guarded
	})
	pgtest.WaitFor(t, "the server to report the WAL that it needs", func() bool {
		awaited, checkpoint := pgtest.Probe(t, b).AwaitedWAL, pgtest.Inspect(t, b).Checkpoint
		return awaited != 0 && awaited <= checkpoint && checkpoint-awaited < 16<<20
	})
	b.MustStop(t)
	err = b.Process.Start(t.Context(), instance.StartOptions{Timeout: 10 * time.Minute, ReturnOnWALWait: true})
	pgtest.WantError(t, err, instance.ErrStillStarting, "it is waiting for WAL")
	b.MustStop(t)
}

func TestStopAndExitStatus(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	exited := n.Process.Exited()
	pgtest.WantError(t, n.Process.Start(t.Context(), instance.StartOptions{}), datadir.ErrRunning)
	n.MustStop(t)
	pgtest.WaitClosed(t, "the exit event", exited)
	if exit, err := n.Process.Exit(); err != nil || !exit.Clean() {
		t.Errorf("Exit returned %+v, %v; want a clean exit", exit, err)
	}
	if got := pgtest.Inspect(t, n).ControlState; got != "shut down" {
		t.Errorf("the control state is %q, want shut down", got)
	}
	t.Run("a stopped server can be stopped", func(t *testing.T) {
		n.MustStop(t)
		if err := n.Process.KillTree(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Run("another ramd reads the exit status", func(t *testing.T) {
		if exit, err := pgtest.Open(t, n.Config).Process.Exit(); err != nil || !exit.Clean() {
			t.Errorf("Exit returned %+v, %v; want a clean exit", exit, err)
		}
	})
	t.Run("killed", func(t *testing.T) {
		n.MustStart(t)
		pgtest.Probe(t, n)
		if err := n.Process.KillTree(t.Context()); err != nil {
			t.Fatal(err)
		}
		if left := pgtest.Processes(t, n); left != 0 {
			t.Errorf("%d processes are left", left)
		}
		if got := pgtest.Probe(t, n).State; got != pg.ServerStopped {
			t.Errorf("the server is %s, want stopped", got)
		}
		if got := pgtest.Inspect(t, n).ControlState; got != "in production" {
			t.Errorf("the control state is %q, want in production", got)
		}
	})
}

// A server that stops writes its control file several times within the resolution of file
// timestamps.
func TestControlFileIsNotCachedByModTime(t *testing.T) {
	n := pgtest.NewPrimary(t)
	path := filepath.Join(n.DataDir(), "global", "pg_control")
	before := pgtest.Inspect(t, n)
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	n.MustStart(t)
	if err := os.Chtimes(path, info.ModTime(), info.ModTime()); err != nil {
		t.Fatal(err)
	}
	if now := pgtest.Inspect(t, n); before.ControlState != "shut down" || now.ControlState != "in production" {
		t.Errorf("the control state was %q, and is now reported as %q", before.ControlState, now.ControlState)
	}
}

func TestDeathOfPostmasterIsReported(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	pgtest.Kill(t, pgtest.Probe(t, n).PID, syscall.SIGKILL)
	pgtest.WaitClosed(t, "the exit event", n.Process.Exited())
	if exit, err := n.Process.Exit(); err != nil || exit.Signal != "killed" || exit.Requested != "" {
		t.Errorf("Exit returned %+v, %v; want an unrequested kill", exit, err)
	}
	n.MustStart(t)
	if got := pgtest.Probe(t, n).State; got != pg.ServerRunning {
		t.Errorf("the server is %s, want running", got)
	}
}

func TestServerOutlivesRamdAndIsFoundAgain(t *testing.T) {
	n := pgtest.NewPrimary(t)
	cmd := pgtest.StartRamd(t, pgtest.RamdTask{Config: n.Plain(), Start: true})
	pgtest.WaitFor(t, "a server", func() bool { return pgtest.Probe(t, n).State == pg.ServerRunning })
	pid := pgtest.Probe(t, n).PID
	pgtest.Kill(t, cmd.Process.Pid, syscall.SIGKILL)
	_ = cmd.Wait()

	next := &pgtest.Node{Instance: pgtest.Open(t, n.Config), Dir: n.Dir}
	if err := next.Process.Attach(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Probe(t, next); got.State != pg.ServerRunning || got.PID != pid || !got.Guarded {
		t.Errorf("%s, process %d, guarded %v; want process %d", got.State, got.PID, got.Guarded, pid)
	}
	next.MustStop(t)
	pgtest.WaitClosed(t, "the first instance to see the exit", n.Process.Exited())
}

func TestLostGuard(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	pgtest.Kill(t, n.Guard().Last().GuardPID, syscall.SIGKILL)
	pgtest.WaitClosed(t, "the exit event", n.Process.Exited())
	if _, err := n.Process.Exit(); !errors.Is(err, guard.ErrLost) {
		t.Errorf("%v, want ErrLost", err)
	}
	pgtest.WaitFor(t, "the server to exit", func() bool { return pgtest.Probe(t, n).State == pg.ServerStopped })
	n.MustStart(t)
}

func TestOrphansOfDeadPostmasterAreKilled(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	n.SQL(t, "CREATE TABLE public.marks (n int)")
	busy := make(chan struct{})
	go func() {
		defer close(busy)
		conn, err := n.Session().Connect(context.Background())
		if err == nil {
			_, _ = conn.Exec(context.Background(), "DO $$ BEGIN LOOP INSERT INTO public.marks VALUES (1); COMMIT; END LOOP; END $$")
		}
	}()
	pgtest.WaitFor(t, "a busy session", func() bool { return n.SQL(t, "SELECT count(*) > 10 FROM public.marks") == "true" })
	status := n.Guard().Last()
	pgtest.Kill(t, status.PID, syscall.SIGSTOP) // so that it does not stop its children when the guard dies
	pgtest.Kill(t, status.GuardPID, syscall.SIGKILL)
	pgtest.Kill(t, status.PID, syscall.SIGKILL)
	pgtest.WaitClosed(t, "the guard to exit", n.Process.Exited())
	if pgtest.Processes(t, n) == 0 {
		t.Fatal("no orphaned processes remain, so the test is inconclusive")
	}
	pgtest.WaitFor(t, "a stopped server", func() bool { return pgtest.Probe(t, n).State == pg.ServerStopped })
	if left := pgtest.Processes(t, n); left != 0 {
		t.Errorf("%d processes are left", left)
	}
	pgtest.WaitClosed(t, "the busy session to end", busy)
}

func TestServerWithoutAGuard(t *testing.T) {
	n := pgtest.NewPrimary(t)
	if err := n.PrepareStateDir(); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(n.Programs.Binaries.Path("postgres"), "-D", n.DataDir(),
		"-c", "unix_socket_directories="+n.SocketDir(), "-c", "port="+strconv.Itoa(n.Config.Port))
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: n.Programs.User.Credential()}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait()
	}()
	pgtest.WaitFor(t, "the server", func() bool { return pgtest.Probe(t, n).State == pg.ServerRunning })
	if got := pgtest.Probe(t, n); got.Guarded || got.PID != cmd.Process.Pid {
		t.Errorf("guarded %v, process %d; want %d", got.Guarded, got.PID, cmd.Process.Pid)
	}
	if n.Process.Exited() != nil {
		t.Error("Exited returned a channel")
	}
	pgtest.WantError(t, n.Process.Start(t.Context(), instance.StartOptions{}), datadir.ErrRunning, strconv.Itoa(cmd.Process.Pid))
	if err := n.Process.Reload(); err != nil {
		t.Error(err)
	}
	marker := filepath.Join(n.DataDir(), datadir.MarkerFile)
	if err := os.Rename(marker, marker+".away"); err != nil {
		t.Fatal(err)
	}
	// Without the marker, ram cannot identify the server as its own.
	pgtest.WantError(t, n.Process.Stop(t.Context(), guard.Fast, time.Minute), instance.ErrNotAdopted, strconv.Itoa(cmd.Process.Pid))
	pgtest.WantError(t, n.Process.KillTree(t.Context()), instance.ErrNotAdopted, strconv.Itoa(cmd.Process.Pid))
	if err := os.Rename(marker+".away", marker); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Probe(t, n); got.State != pg.ServerRunning || got.PID != cmd.Process.Pid {
		t.Errorf("%s, process %d, want %d", got.State, got.PID, cmd.Process.Pid)
	}
	n.MustStop(t)
	pgtest.WaitClosed(t, "the server to exit", ended)
	if !cmd.ProcessState.Success() {
		t.Errorf("the server exited with %s, want success", cmd.ProcessState)
	}
}

func TestStopEscalates(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	conn, err := n.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	if err := n.Process.Stop(t.Context(), guard.Smart, 50*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	if exit, err := n.Process.Exit(); err != nil || exit.Requested != string(guard.Immediate) {
		t.Errorf("Exit returned %+v, %v; want an immediate shutdown", exit, err)
	}
}

// Clients of an adopted server expect its socket in the usual directory. The server must also start without that
// directory, because /run is cleared at boot.
func TestAdditionalSocketDirs(t *testing.T) {
	n := pgtest.NewPrimary(t)
	dir := filepath.Join(n.Dir, "for, clients")
	if err := errors.Join(os.Mkdir(dir, 0o755), os.Chown(dir, int(n.Programs.User.UID), int(n.Programs.User.GID))); err != nil {
		t.Fatal(err)
	}
	absent := filepath.Join(dir, "absent")
	if got := n.UnusableSocketDirs([]string{dir, absent, "@abstract"}); len(got) != 1 || got[0] != absent {
		t.Errorf("UnusableSocketDirs returned %q, want only the absent directory", got)
	}
	if err := n.Process.Start(t.Context(), instance.StartOptions{SocketDirs: []string{dir}}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, filepath.Base(n.ServerSocket()))); err != nil {
		t.Error(err)
	}
	if got := pgtest.Probe(t, n).State; got != pg.ServerRunning {
		t.Errorf("ramd does not find the server at its socket: %s", got)
	}
}

func TestSocketOfAnotherServerIsNotTaken(t *testing.T) {
	n := pgtest.NewPrimary(t)
	dir := filepath.Join(n.Dir, "sockets")
	if n.CanCreateSocket(dir) {
		t.Error("a missing directory is usable")
	}
	if err := n.SystemUser().MakeDir(dir); err != nil {
		t.Fatal(err)
	}
	const unusedPID = 1 << 23 // above the kernel's limit
	for _, c := range []struct {
		holder, dataDir string
		pid             int
		want            bool
	}{
		{"another server", "/other", os.Getpid(), false},
		{"a server that has exited", "/other", unusedPID, true},
		{"this server before a reboot", n.DataDir(), os.Getpid(), true},
	} {
		lock := strconv.Itoa(c.pid) + "\n" + c.dataDir + "\n1\n5432\n" + dir + "\n"
		if err := n.SystemUser().WriteFile(filepath.Join(dir, filepath.Base(n.ServerSocket())+".lock"), []byte(lock)); err != nil {
			t.Fatal(err)
		}
		if got := n.CanCreateSocket(dir); got != c.want {
			t.Errorf("with the lock file of %s, CanCreateSocket returns %t, want %t", c.holder, got, c.want)
		}
	}
}

func TestOnlyAStandbyLosesTheConflictSlot(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	if pgtest.Major(t) >= pg.ConflictSlotVersion {
		t.Skip("optional: this version reserves the name of the slot; see TestSwitchoverWithRetainedDeadTuples")
	}
	n := pgtest.StartPrimary(t)
	n.SQL(t, "SELECT pg_create_physical_replication_slot('pg_conflict_detection')::text")
	for _, step := range []struct {
		rule  string
		files pg.ConfigFiles
		major int
		want  string
	}{
		{"a primary keeps it", pgtest.Files(), 19, "pg_conflict_detection ram_b"},
		{"before version 19 it is a user's slot", pgtest.DetachedFiles(), 18, "pg_conflict_detection ram_b"},
		{"a standby loses it", pgtest.DetachedFiles(), 19, "ram_b"},
		{"it may be absent", pgtest.DetachedFiles(), 19, "ram_b"},
	} {
		n.MustStop(t)
		n.Write(t, step.files)
		if err := n.DropConflictSlotAs(step.major); err != nil {
			t.Fatalf("%s: %v", step.rule, err)
		}
		const slots = "SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots"
		if got := n.MustStart(t).SQL(t, slots); got != step.want {
			t.Errorf("%s: got the slots %q, want %q", step.rule, got, step.want)
		}
	}
}

func TestRestartByPgCtlDiffersFromAStartByRam(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	n := pgtest.NewPrimary(t)
	if err := n.Process.Start(t.Context(), instance.StartOptions{Args: map[string]string{"ram.started": "1"}}); err != nil {
		t.Fatal(err)
	}
	n.MustStop(t)
	if !n.Data.LastStartKeptQuotes() {
		t.Errorf("LastStartKeptQuotes is false after ram's start with %s", n.Data.LastCommandLine())
	}

	for _, mode := range []string{"restart", "stop"} {
		args := []string{mode, "--pgdata", n.DataDir(), "--log", filepath.Join(n.DataDir(), "pg_ctl.log")}
		if err := n.Data.Run(t.Context(), program.Command{Program: "pg_ctl", Args: args, LeavesProcesses: true}); err != nil {
			t.Fatal(err)
		}
	}
	line := n.Data.LastCommandLine()
	if !strings.Contains(line, "ram.started=1") {
		t.Errorf("pg_ctl has not repeated ram's options: %s", line)
	}
	if n.Data.LastStartKeptQuotes() {
		t.Errorf("LastStartKeptQuotes is true after pg_ctl's start with %s", line)
	}
}
