package instance_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestProbeOfAPrimaryAndItsStandby(t *testing.T) {
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b").MustClone(t, a).MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1")
	names := []string{"max_connections", "hot_standby", "shared_buffers", "no_such_setting"}
	var primary, standby pg.Server
	pgtest.WaitFor(t, "the standby to catch up", func() bool {
		primary, standby = pgtest.Probe(t, a, names...), pgtest.Probe(t, b, names...)
		return primary.LSN == standby.ReplayLSN && len(primary.Senders) == 1 && primary.Senders[0].ReplayLSN == primary.LSN &&
			pgtest.Probe(t, a).LSN == primary.LSN // an idle server writes WAL too
	})

	end := primary.LSN
	settings := map[string]string{"max_connections": "100", "hot_standby": "on", "shared_buffers": "128MB"}
	volatile := cmp.Options{
		cmpopts.IgnoreFields(pg.Server{}, "PID", "StartedAt", "Version", "ReplayedAt", "Size", "DatabaseSizes",
			"OldestWAL", "Transactions", "Binaries"),
		cmpopts.IgnoreFields(pg.Slot{}, "RestartLSN"),
		cmpopts.IgnoreFields(pg.WALSender{}, "ReplayLag"),
	}
	t.Run("primary", func(t *testing.T) {
		want := pg.Server{
			State: pg.ServerRunning, Guarded: true, Timeline: 1, LSN: end, Settings: settings, PendingRestart: []string{},
			Defaults: pg.DefaultStandbyMinimum(a.Config.Major),
			Senders: []pg.WALSender{{
				Application: "b", State: "streaming", SyncState: "async",
				SentLSN: end, FlushLSN: end, ReplayLSN: end,
			}},
			Slots: []pg.Slot{{Name: "ram_b", Active: true, WALStatus: "reserved"}},
		}
		if diff := cmp.Diff(want, primary, volatile); diff != "" {
			t.Error(diff)
		}
	})
	t.Run("standby", func(t *testing.T) {
		want := pg.Server{
			State: pg.ServerRunning, Guarded: true, Recovery: true, Timeline: 1, LSN: end, AllWALRead: true, ReplayLSN: end, Settings: settings, PendingRestart: []string{},
			Defaults: pg.DefaultStandbyMinimum(a.Config.Major),
			Receiver: &pg.WALReceiver{Status: "streaming", Host: "127.0.0.1", Port: a.Config.Port, Slot: "ram_b", Timeline: 1},
			Senders:  []pg.WALSender{}, Slots: []pg.Slot{},
		}
		if diff := cmp.Diff(want, standby, volatile, cmpopts.IgnoreFields(pg.WALReceiver{}, "Blocked")); diff != "" {
			t.Error(diff)
		}
	})
	t.Run("other properties", func(t *testing.T) {
		var got pg.Server
		pgtest.WaitFor(t, "the sizes (the query can time out on a busy server)", func() bool {
			got = pgtest.Probe(t, a)
			return got.Size != 0
		})
		if databases := got.DatabaseSizes; len(databases) != 3 ||
			databases["postgres"]+databases["template0"]+databases["template1"] != got.Size {
			t.Errorf("database sizes %v, total %s", databases, got.Size)
		}
		if got.Size < 5*pg.MB || got.StartedAt.IsZero() || got.PID != a.Guard().Last().PID {
			t.Errorf("size %s, started %s, process %d", got.Size, got.StartedAt, got.PID)
		}
		if got.OldestWAL == 0 || got.OldestWAL > got.LSN || got.OldestWAL%(4<<20) != 0 {
			t.Errorf("the oldest WAL is at %s, want the start of a segment up to %s", got.OldestWAL, got.LSN)
		}
		if replayed := pgtest.Probe(t, b).ReplayedAt; got.Version/10000 != a.Config.Major || !got.ReplayedAt.IsZero() ||
			replayed.Before(got.StartedAt) {
			t.Errorf("version %d, the standby last replayed a commit at %s", got.Version, replayed)
		}
	})
	t.Run("statistics, even after their session has ended", func(t *testing.T) {
		for range 2 {
			statistics, err := a.Monitor.Statistics(t.Context())
			pgtest.WaitFor(t, "statistics (the query can time out on a busy server)", func() bool {
				if err != nil {
					statistics, err = a.Monitor.Statistics(t.Context())
				}
				return err == nil
			})
			seen := map[string]float64{}
			for _, s := range statistics {
				for name, value := range s.Values {
					seen[s.View+" "+s.Database+" "+name] = value
				}
			}
			if seen["pg_stat_database postgres numbackends"] == 0 || seen["pg_settings  max_connections"] != 100 ||
				seen["pg_settings  shared_buffers_bytes"] != 128<<20 {
				t.Errorf("got %v, want backends, max_connections = 100 and shared_buffers = 128MB", seen)
			}
			for _, name := range []string{
				"pg_stat_bgwriter  checkpoints_timed", "pg_stat_checkpointer  num_timed", "pg_stat_bgwriter  buffers_alloc", "pg_database_wraparound postgres age_datfrozenxid",
			} {
				if _, ok := seen[name]; !ok {
					t.Errorf("%s is missing", name)
				}
			}
			a.SQL(t, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE query LIKE '%pg_stat_bgwriter%' AND pid <> pg_backend_pid()")
			time.Sleep(time.Second) // statistics are cached for a second
		}
	})
	t.Run("paused replay", func(t *testing.T) {
		b.SQL(t, "SELECT pg_wal_replay_pause()")
		pgtest.WaitFor(t, "the pause to be reported", func() bool { return pgtest.Probe(t, b).ReplayPaused })
		b.SQL(t, "SELECT pg_wal_replay_resume()")
	})
	t.Run("promotion", func(t *testing.T) {
		b.SQL(t, "SELECT pg_promote()")
		if got := pgtest.Probe(t, b); got.Recovery || got.Timeline != 2 || got.Receiver != nil || got.LSN < end {
			t.Errorf("got %+v, want a primary on timeline 2", got)
		}
	})
}

func TestProbeListsTheSettingsOfLibrariesThatNeedARestart(t *testing.T) {
	n := pgtest.NewPrimary(t)
	if err := n.Data.Conf.Write(pgtest.Files("shared_preload_libraries = 'pg_stat_statements'", "other.placeholder = 1")); err != nil {
		t.Fatal(err)
	}
	n.MustStart(t)
	if diff := cmp.Diff([]string{"pg_stat_statements.max"}, pgtest.Probe(t, n).LibraryStartSettings); diff != "" {
		t.Error(diff)
	}
}

func TestProbeSeesChangedSettings(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	names := []string{"work_mem", "max_connections"}
	pgtest.Probe(t, n, names...)
	if err := n.Data.Conf.Write(pgtest.Files("work_mem = '7MB'", "max_connections = 55")); err != nil {
		t.Fatal(err)
	}
	if err := n.Process.Reload(); err != nil {
		t.Fatal(err)
	}
	pgtest.WaitFor(t, "the new value", func() bool { return pgtest.Probe(t, n, names...).Settings["work_mem"] == "7MB" })
	got := pgtest.Probe(t, n, names...)
	if diff := cmp.Diff([]string{"max_connections"}, got.PendingRestart); diff != "" || got.Settings["max_connections"] != "100" {
		t.Errorf("max_connections is %s, want 100; pending restart (-want +got):\n%s", got.Settings["max_connections"], diff)
	}
	if got := pgtest.Probe(t, n, "port").Settings; got["port"] != strconv.Itoa(n.Config.Port) || len(got) != 1 {
		t.Errorf("got settings %v, want only the port", got)
	}
}

func TestProbeSeesOpenTransactions(t *testing.T) {
	n := pgtest.NewPrimary(t, "max_prepared_transactions = 2").MustStart(t)
	config, err := n.Session().ConnConfig(pg.Superuser, pg.Database)
	if err != nil {
		t.Fatal(err)
	}
	config.RuntimeParams = nil
	var sessions [3]*pgx.Conn
	for i := range sessions {
		if sessions[i], err = pgx.ConnectConfig(t.Context(), config); err != nil {
			t.Fatal(err)
		}
		defer sessions[i].Close(context.Background())
		if _, err := sessions[i].Exec(t.Context(), "BEGIN"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := sessions[2].Exec(t.Context(), "PREPARE TRANSACTION 'kept'"); err != nil {
		t.Fatal(err)
	}
	// Transactions are reread when the caller requests other settings.
	got := pgtest.Probe(t, n, "work_mem").Transactions
	if got.PID != int(sessions[0].PgConn().PID()) || got.User != "postgres" || got.Age <= 0 || got.Age > time.Minute {
		t.Errorf("the oldest transaction is not that of process %d: %+v", sessions[0].PgConn().PID(), got)
	}
	if got.Prepared != 1 || got.PreparedBy != "postgres" || got.PreparedAge <= 0 {
		t.Errorf("got %+v, want one prepared transaction of postgres", got)
	}
	for _, s := range sessions {
		s.Close(t.Context())
	}
	n.SQL(t, "ROLLBACK PREPARED 'kept'")
	pgtest.WaitFor(t, "all transactions to end", func() bool {
		n.ForgetSettings()
		return pgtest.Probe(t, n, "work_mem").Transactions == pg.Transactions{}
	})
}

func TestProbeSurvivesTheServersRestart(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	first := pgtest.Probe(t, n)
	n.MustStop(t)
	if got := pgtest.Probe(t, n); got.State != pg.ServerStopped || got.PID != 0 {
		t.Errorf("the server is %s with PID %d, want stopped", got.State, got.PID)
	}
	n.MustStart(t)
	if got := pgtest.Probe(t, n); got.State != pg.ServerRunning || got.PID == first.PID {
		t.Errorf("the server is %s with PID %d, want running with a new PID", got.State, got.PID)
	}
	n.SQL(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'ramd' AND pid <> pg_backend_pid()")
	if got := pgtest.Probe(t, n); got.State != pg.ServerRunning {
		t.Errorf("after the probe's session was terminated: %s", got.State)
	}
}

func TestProbeSurvivesTheTerminationOfANewSession(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	blocker, err := n.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer blocker.Close(context.Background())
	if _, err := blocker.Exec(t.Context(), "BEGIN; LOCK pg_stat_wal_receiver"); err != nil {
		t.Fatal(err)
	}
	probed := make(chan pg.ServerState, 1)
	go func() {
		server, _ := n.Monitor.Probe(t.Context(), nil)
		probed <- server.State
	}()
	pgtest.WaitFor(t, "the probe to wait for the lock", func() bool {
		return n.SQL(t, "SELECT count(pg_terminate_backend(pid)) FROM pg_locks WHERE NOT granted") == "1"
	})
	if _, err := blocker.Exec(t.Context(), "COMMIT"); err != nil {
		t.Fatal(err)
	}
	if got := <-probed; got != pg.ServerRunning {
		t.Errorf("the server is %s, want running", got)
	}
}

func TestHungServerIsDetectedAtTheDeadline(t *testing.T) {
	for name, observe := range map[string]func(t *testing.T, n *pgtest.Node){
		"with the cached session": func(t *testing.T, n *pgtest.Node) { pgtest.Probe(t, n) },
		"with a new session":      func(*testing.T, *pgtest.Node) {},
	} {
		t.Run(name, func(t *testing.T) {
			n := pgtest.NewPrimary(t).MustStart(t)
			observe(t, n)
			for _, pid := range serverProcesses(t, n) {
				pgtest.Kill(t, pid, syscall.SIGSTOP)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			got, err := n.Monitor.Probe(ctx, nil)
			if err != nil || got.State != pg.ServerUnresponsive || got.PID == 0 {
				t.Errorf("the server is %s with PID %d, %v; want hung", got.State, got.PID, err)
			}
			for _, pid := range serverProcesses(t, n) {
				pgtest.Kill(t, pid, syscall.SIGCONT)
			}
			pgtest.WaitFor(t, "the server to resume", func() bool { return pgtest.Probe(t, n).State == pg.ServerRunning })
		})
	}
}

func serverProcesses(t *testing.T, n *pgtest.Node) (pids []int) {
	t.Helper()
	found, err := guard.Processes(n.DataDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range found {
		pids = append(pids, p.PID)
	}
	return pids
}

func TestRejectedProbeReportsCause(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	cfg := n.Config
	cfg.SuperuserPassword = "another"
	got, err := pgtest.Open(t, cfg).Monitor.Probe(t.Context(), nil)
	pgtest.WantError(t, err, nil, "password authentication failed")
	if got.State != pg.ServerRunning || got.PID == 0 {
		t.Errorf("the server is %s with PID %d, want running", got.State, got.PID)
	}
}

func TestProbeDuringShutdownReportsStopping(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	conn, err := n.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	if err := n.Guard().Stop(t.Context(), guard.Smart, 0); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Probe(t, n); got.State != pg.ServerStopping {
		t.Errorf("the server is %s, want stopping", got.State)
	}
}

// An operator may repair a data directory in single-user mode while ramd is paused.
func TestSingleUserServerIsNotKilled(t *testing.T) {
	n := pgtest.NewPrimary(t)
	cmd := exec.Command(n.Programs.Binaries.Path("postgres"), "--single", "-D", n.Config.DataDir, "postgres")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: n.Programs.User.Credential(), Pdeathsig: syscall.SIGKILL}
	cmd.Dir = "/"
	commands, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	pgtest.WaitFor(t, "the single-user server", func() bool { return n.PostmasterPID().Standalone })
	if got := pgtest.Probe(t, n); got.State == pg.ServerStopped || got.PID != cmd.Process.Pid {
		t.Errorf("%s, process %d, want %d", got.State, got.PID, cmd.Process.Pid)
	}
	// The single-user server also survives if it starts right after Probe has found no postmaster.
	if got, err := n.ProbeStopped(t.Context()); err != nil || got.State != pg.ServerStopping {
		t.Errorf("ProbeStopped returned %s, %v; want stopping", got.State, err)
	}
	commands.Close()
	if err := cmd.Wait(); err != nil {
		t.Errorf("the single-user server: %v", err)
	}
	if got := pgtest.Probe(t, n); got.State != pg.ServerStopped {
		t.Errorf("the server is %s after it exited", got.State)
	}
}

func TestProbeSizesWithMissingDatabaseFiles(t *testing.T) {
	n := pgtest.NewPrimary(t).MustStart(t)
	n.SQL(t, "CREATE DATABASE gone")
	n.SQL(t, "CHECKPOINT")
	// This is the state after an interrupted DROP DATABASE.
	if err := os.RemoveAll(filepath.Join(n.DataDir(), "base",
		n.SQL(t, "SELECT oid::text FROM pg_database WHERE datname = 'gone'"))); err != nil {
		t.Fatal(err)
	}
	pgtest.WaitFor(t, "the sizes of the databases", func() bool {
		s := pgtest.Probe(t, n)
		size, known := s.DatabaseSizes["gone"]
		return known && size == 0 && s.Size > 5*pg.MB
	})
}

// The spec's pg_hba.conf may admit only PostgreSQL's system user, and ramd's own role does not exist at first.
func TestRamdLogsInAsPostgreSQLsSystemUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, so that PostgreSQL runs as a different user")
	}
	n := pgtest.NewPrimary(t)
	files := pgtest.Files()
	files.HBA = "local all all peer\n"
	if err := n.Data.Conf.Write(files); err != nil {
		t.Fatal(err)
	}
	n.MustStart(t)
	if got := pgtest.Probe(t, n); got.State != pg.ServerRunning {
		t.Errorf("got %+v, want a running server", got)
	}
}
