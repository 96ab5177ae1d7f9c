package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

var ignoreTimeAndPID = cmpopts.IgnoreFields(Exit{}, "At", "PID")

func TestFastStopExitsCleanlyAndIsReported(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	status, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got := Postmaster(w.cfg.DataDir); status.PID != got || status.State != Running {
		t.Errorf("Status: PID %d, %s; want PID %d (from the lock file), %s", status.PID, status.State, got, Running)
	}
	if err := c.Stop(t.Context(), Fast, time.Minute); err != nil {
		t.Fatal(err)
	}
	waitDone(t, c)
	exit, err := c.Exit()
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(Exit{Requested: "fast"}, exit, ignoreTimeAndPID); diff != "" || !exit.Clean() {
		t.Errorf("exit, clean %v: %s", exit.Clean(), diff)
	}
	recorded, err := ReadExit(w.cfg.ExitFile)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(exit, recorded, cmpopts.EquateApproxTime(time.Millisecond)); diff != "" {
		t.Errorf("the exit record differs: %s", diff)
	}
	if n := w.processes(t); n != 0 {
		t.Errorf("%d processes are left", n)
	}
	if _, err := os.Stat(w.cfg.Socket); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket is left: %v", err)
	}
	if _, err := Connect(t.Context(), w.cfg.Socket); !errors.Is(err, ErrNoGuard) {
		t.Errorf("Connect after the guard's exit: %v", err)
	}
	if _, err := c.Status(t.Context()); err != nil {
		t.Errorf("Status after the guard's exit: %v", err)
	}
}

func TestNextServerStartsRightAfterExitEvent(t *testing.T) {
	w := newTestServer(t)
	for range 3 {
		c := w.spawn(t)
		if err := c.Stop(t.Context(), Immediate, 0); err != nil {
			t.Fatal(err)
		}
		waitDone(t, c)
	}
}

func TestPostmasterExitIsReportedAndOrphansAreKilled(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(t *testing.T, c *Client)
		want Exit
	}{
		"postmaster killed": {
			func(t *testing.T, c *Client) { kill(t, c.Last().PID, syscall.SIGKILL) },
			Exit{Signal: "killed"},
		},
		"tree killed": {
			func(t *testing.T, c *Client) {
				if err := c.KillTree(t.Context()); err != nil {
					t.Error(err)
				}
			},
			Exit{Signal: "killed", Requested: "kill"},
		},
		"hung postmaster, tree killed": {
			func(t *testing.T, c *Client) {
				kill(t, c.Last().PID, syscall.SIGSTOP)
				if err := c.KillTree(t.Context()); err != nil {
					t.Error(err)
				}
			},
			Exit{Signal: "killed", Requested: "kill"},
		},
		"immediate stop": {
			func(t *testing.T, c *Client) {
				if err := c.Stop(t.Context(), Immediate, 0); err != nil {
					t.Error(err)
				}
			},
			Exit{Requested: "immediate"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestServer(t)
			c := w.spawn(t)
			w.keepBusy(t)
			memory := sharedMemory(t, w.cfg.DataDir, c.Last().PID)
			test.end(t, c)
			waitDone(t, c)
			if left := memory(); len(left) > 0 {
				t.Errorf("shared memory is left: %s", left)
			}
			if _, err := os.Stat(filepath.Join(w.cfg.DataDir, "postmaster.pid")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the lock file is left (%v)", err)
			}
			if n := w.processes(t); n != 0 {
				t.Errorf("%d processes survived", n)
			}
			exit, err := c.Exit()
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(test.want, exit, ignoreTimeAndPID, cmpopts.IgnoreFields(Exit{}, "Cleared")); diff != "" {
				t.Error(diff)
			}
			if exit.Clean() {
				t.Error("the exit is reported as clean")
			}
			if test.want.Requested == "" && exit.Cleared == 0 {
				t.Error("no orphan was killed, so the test is inconclusive")
			}
		})
	}
}

func TestServerOutlivesRamd(t *testing.T) {
	w := newTestServer(t)
	ramd := startRamd(t, w)
	waitFor(t, "a guard", func() bool { return reachable(t, w) })
	postmaster := Postmaster(w.cfg.DataDir)
	kill(t, ramd.Process.Pid, syscall.SIGKILL)
	_ = ramd.Wait()

	c, err := Connect(t.Context(), w.cfg.Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	w.connect(t)
	if status, err := c.Status(t.Context()); err != nil || status.PID != postmaster {
		t.Errorf("status %+v, %v; want postmaster %d", status, err, postmaster)
	}
}

func TestServerQuitsWhenItsGuardIsKilled(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	w.keepCommitting(t)
	kill(t, c.Last().GuardPID, syscall.SIGKILL)
	waitDone(t, c)
	if _, err := c.Exit(); !errors.Is(err, ErrLost) {
		t.Errorf("Exit: %v, want ErrLost", err)
	}
	waitFor(t, "all processes to exit", func() bool { return w.processes(t) == 0 })
	if _, err := ReadExit(w.cfg.ExitFile); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an exit record exists: %v", err)
	}
}

func TestGuardClearsLeftoversOfPreviousServer(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	w.keepBusy(t)
	memory := sharedMemory(t, w.cfg.DataDir, c.Last().PID)
	var session int
	if err := w.connect(t).QueryRow(t.Context(), "SELECT pg_backend_pid()").Scan(&session); err != nil {
		t.Fatal(err)
	}
	kill(t, session, syscall.SIGSTOP)      // even a busy session may notice the exit of the postmaster
	kill(t, c.Last().PID, syscall.SIGSTOP) // so that it does not stop its children when the guard dies
	kill(t, c.Last().GuardPID, syscall.SIGKILL)
	kill(t, c.Last().PID, syscall.SIGKILL)
	waitFor(t, "the postmaster to exit", func() bool { return Postmaster(w.cfg.DataDir) == 0 })
	if w.processes(t) == 0 {
		t.Fatal("no session survived, so the test is inconclusive")
	}
	w.spawn(t)
	if left := memory(); len(left) > 0 {
		t.Errorf("shared memory is left: %s", left)
	}
}

func TestSignaledGuardStopsTheServerFirst(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	w.connect(t)
	kill(t, c.Last().GuardPID, syscall.SIGTERM)
	waitDone(t, c)
	exit, err := c.Exit()
	if err != nil || !exit.Clean() {
		t.Errorf("exit %+v, %v; want a clean one", exit, err)
	}
}

func TestStopBecomesImmediateAfterItsTimeout(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	w.connect(t) // a smart stop waits for this session
	if err := c.Stop(t.Context(), Smart, 50*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	waitDone(t, c)
	exit, err := c.Exit()
	if err != nil || exit.Requested != string(Immediate) {
		t.Errorf("exit %+v, %v; want an immediate one", exit, err)
	}
}

func TestServerThatCannotStart(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Run("no program", func(t *testing.T) {
		w := newTestServer(t)
		w.cfg.Binary = "/nonexistent/postgres"
		wantSpawnError(t, w, "no such file")
	})
	t.Run("no data directory", func(t *testing.T) {
		w := newTestServer(t)
		w.cfg.DataDir = filepath.Join(w.dir, "none")
		wantSpawnError(t, w, "open the data directory")
	})
	t.Run("bad setting", func(t *testing.T) {
		w := newTestServer(t, "-c", "nonsense=1")
		c, err := Spawn(t.Context(), helperCommand("guard"), w.cfg)
		if err != nil {
			if exit, _ := ReadExit(w.cfg.ExitFile); exit.Code == 0 {
				t.Errorf("%v, and the exit record is %+v", err, exit)
			}
			return
		}
		waitDone(t, c)
		if exit, err := c.Exit(); err != nil || exit.Code == 0 || exit.Clean() {
			t.Errorf("exit %+v, %v", exit, err)
		}
	})
}

func TestReload(t *testing.T) {
	w := newTestServer(t)
	w.spawn(t)
	session := w.connect(t)
	conf := filepath.Join(w.cfg.DataDir, "postgresql.auto.conf")
	if err := os.WriteFile(conf, []byte("work_mem = '77MB'\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Reload(w.cfg.DataDir); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the new setting", func() bool {
		var value string
		err := session.QueryRow(t.Context(), "SHOW work_mem").Scan(&value)
		return err == nil && value == "77MB"
	})
}

func TestLogCollectorWritesTheLastLines(t *testing.T) {
	w := newTestServer(t, "-c", "logging_collector=on", "-c", "log_directory=log", "-c", "log_filename=x.log", "-c", "cluster_name=some")
	c := w.spawn(t)
	if err := c.Stop(t.Context(), Fast, 0); err != nil {
		t.Fatal(err)
	}
	waitDone(t, c)
	text, err := os.ReadFile(filepath.Join(w.cfg.DataDir, "log", "x.log"))
	if err != nil || !strings.Contains(string(text), "database system is shut down") {
		t.Errorf("%v, the collected log is:\n%s", err, text)
	}
}

// The logging collector may outlive the postmaster. The test suspends it to force that.
func TestPostmasterExitIsReportedBeforeOrphansExit(t *testing.T) {
	w := newTestServer(t, "-c", "logging_collector=on", "-c", "log_directory=log")
	c := w.spawn(t)
	_, next := listen(t, w)
	next() // the hello event
	waitFor(t, "the log collector to set its title", func() bool {
		return slices.ContainsFunc(childrenOf(c.Last().PID), isLogCollector)
	})
	collectors := 0
	for _, pid := range childrenOf(c.Last().PID) {
		if isLogCollector(pid) {
			collectors++
			kill(t, pid, syscall.SIGSTOP)
		}
	}
	if collectors != 1 {
		t.Fatalf("%d log collectors", collectors)
	}
	kill(t, c.Last().PID, syscall.SIGKILL)
	if m := next(); m.Event != eventClearing || m.Status.State != KillingOrphans || m.Status.Exit.Signal != "killed" {
		t.Errorf("the first event is %+v", m)
	}
	if m := next(); m.Event != eventEnded || m.Status.State != Ended {
		t.Errorf("the exit event is %+v", m)
	}
	waitDone(t, c)
	<-c.PostmasterExited()
}

func kill(t *testing.T, pid int, sig syscall.Signal) {
	t.Helper()
	if pid <= 1 {
		t.Fatalf("no process to signal: %d", pid)
	}
	if err := syscall.Kill(pid, sig); err != nil {
		t.Fatal(err)
	}
}

// suspend sends SIGSTOP to a process and waits until all its threads have stopped, or until it has exited.
func suspend(t *testing.T, pid int) error {
	t.Helper()
	if pid <= 1 {
		t.Fatalf("no process to signal: %d", pid)
	}
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return err
	}
	waitFor(t, "the threads to stop", func() bool {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
		return err == nil && !slices.ContainsFunc(threads, func(path string) bool {
			thread, _ := strconv.Atoi(filepath.Base(path))
			stat, ok := readStat(thread)
			return ok && stat.state != 'T' && stat.state != 'Z'
		})
	})
	return nil
}

// startRamd starts a process that spawns a guard and keeps running.
func startRamd(t *testing.T, w *testServer) *exec.Cmd {
	t.Helper()
	text, err := json.Marshal(w.cfg)
	if err != nil {
		t.Fatal(err)
	}
	command := helperCommand("ramd")
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(string(text))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd
}

// fakeRamd is the main function of the process that startRamd starts.
func fakeRamd() int {
	cfg, err := readConfig(os.Stdin)
	if err != nil {
		return 1
	}
	if _, err := Spawn(context.Background(), helperCommand("guard"), cfg); err != nil {
		return 1
	}
	time.Sleep(time.Minute)
	return 0
}

// sharedMemory records the shared memory of a server. The returned function lists the segments that remain.
func sharedMemory(t *testing.T, dataDir string, postmaster int) func() []string {
	t.Helper()
	block, exists := blockOf(dataDir)
	maps, err := os.ReadFile("/proc/" + strconv.Itoa(postmaster) + "/maps")
	segments := regexp.MustCompile(sharedMemoryDir+`/PostgreSQL\.\d+`).FindAllString(string(maps), -1)
	if !exists || err != nil || len(segments) == 0 {
		t.Fatalf("the server has block %d (%t) and segments %s: %v", block, exists, segments, err)
	}
	return func() (left []string) {
		var info unix.SysvShmDesc
		if _, err := unix.SysvShmCtl(block, unix.IPC_STAT, &info); err == nil {
			left = append(left, fmt.Sprintf("block %d", block))
		}
		for _, path := range segments {
			if _, err := os.Lstat(path); err == nil {
				left = append(left, path)
			}
		}
		return left
	}
}

func TestSignalOnAKernelWithoutPidfds(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	otherDir := t.TempDir()
	testenv.WithFailingSyscall(t, unix.SYS_PIDFD_OPEN, unix.ENOSYS, func() {
		if Signal(otherDir, c.Last().PID, syscall.SIGKILL) {
			t.Error("the server of another data directory was signaled")
		}
		if !Signal(w.cfg.DataDir, c.Last().PID, syscall.SIGINT) {
			t.Error("the postmaster was not signaled")
		}
	})
	waitDone(t, c)
}

func TestOnlyBackgroundProcessesAreSuspended(t *testing.T) {
	w := newTestServer(t)
	w.spawn(t)
	conn := w.connect(t)
	checkpoint := func() {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
			t.Fatal(err)
		}
	}
	checkpoint() // the checkpointer has then set its title
	var checkpointer int
	row := conn.QueryRow(t.Context(), "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
	if err := row.Scan(&checkpointer); err != nil {
		t.Fatal(err)
	}
	isSuspended := func(pid int) bool {
		stat, _ := readStat(pid)
		return stat.state == 'T'
	}

	resume := SuspendBackground(w.cfg.DataDir)
	waitFor(t, "the checkpointer to stop", func() bool { return isSuspended(checkpointer) })
	if isSuspended(Postmaster(w.cfg.DataDir)) || isSuspended(int(conn.PgConn().PID())) {
		t.Error("the postmaster or a session is suspended")
	}
	resume()
	checkpoint()
}
