package adoption

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// checkRunsWithoutRamd checks that an unmanaged server keeps running when "ramd stop --postgres" shuts its node down,
// as on package removal. It then restarts ramd.
func checkRunsWithoutRamd(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	before := c.Postmaster(node)
	r := c.StopPostgres(node)
	if r.Code != 0 || c.Postmaster(node) != before || !strings.Contains(r.Stdout, "PostgreSQL keeps running") {
		t.Errorf("ramd stopped a server that it does not manage: %s", r)
	}
	c.Start(node)
	c.AwaitUnmanaged()
}

func TestAdoptionRestoresOriginalConfigurationIfStartFails(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.New(t, one.WithDefaults().String())
	c.InitUnmanaged("a")
	spec := existing(c, one, "a")
	c.SetSpec(spec)
	c.Start("a")
	c.AwaitUnmanaged()
	writer := workload.StartWriter(t, c, "a")

	c.Part("a data directory with another system identifier is rejected", func(t *testing.T) {
		r := c.TryApply(strings.Replace(spec, c.SystemID("a"), "7301122334455667788", 1))
		if r.Code != 1 || !strings.Contains(r.Stdout, "Rejected:") || !strings.Contains(r.Stdout, "7301122334455667788") {
			t.Errorf("apply: %s", r)
		}
	})
	c.Part("a server that Patroni manages is rejected", func(t *testing.T) {
		process, end := startFakePatroni(t, c, "a")
		r := c.TryApply(spec)
		end()
		if r.Code != 1 || !strings.Contains(r.Stdout, fmt.Sprintf("Patroni (process %d)", process.Process.Pid)) {
			t.Errorf("apply: %s", r)
		}
	})
	c.Part("the server is restarted with its original configuration", func(t *testing.T) {
		// Only starting the server reveals the lack of memory.
		c.Apply(strings.Replace(spec, `"16MB"`, `"900GB"`, 1), "--detach")
		c.Await("the reason is reported", cluster.Blocked("node a", "runs as it did before", "memory"))
		got := c.ReadData("a", "postgresql.auto.conf")
		if !strings.Contains(got, "7MB") || c.ReadData("a", "ram.conf") != "" {
			t.Errorf("the configuration was not restored: %q", got)
		}
		checkRunsWithoutRamd(t, c, "a")
	})
	c.Part("the server is adopted although ramd is killed repeatedly", func(*testing.T) {
		c.Apply(spec, "--detach")
		for pause := range 8 {
			time.Sleep(time.Duration(pause) * 40 * time.Millisecond)
			c.Kill9("a")
			c.Start("a")
			c.AwaitToken("a")
		}
		c.CheckHealthy()
	})
	writer.End()
	writer.CheckLedger(t, c, "a")
}

func TestLargeWALSegments(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
	c.InitUnmanaged("a")
	c.PgCtl("a", "stop", "-w", "-m", "fast")
	c.SetSegmentSize("a", 64)
	c.Append("a", "postgresql.auto.conf", "min_wal_size = '128MB'\n")
	c.StartUnmanaged("a")
	_, url := cluster.EmptyRepository(t)
	spec := existing(c, cluster.ThreeNodes.WithFailover().WithBackups(cluster.RepositoryAt(url)), "a")
	spec = strings.Replace(spec, `min_wal_size = "32MB"`, `min_wal_size = "128MB"`, 1)
	c.SetSpec(spec)
	c.Start(cluster.ABC...)
	c.AwaitUnmanaged()
	c.Apply(spec)
	c.CheckHealthy()

	c.Part("a backup is verified", func(*testing.T) { c.CtlOK("backup", "verify", c.BackUp()) })
	c.Part("a failover keeps a commit that follows a segment switch and was never replayed", func(t *testing.T) {
		c.Exec("b", "SELECT pg_wal_replay_pause()::text")
		c.Exec("c", "SELECT pg_wal_replay_pause()::text")
		c.Write()
		c.Exec("a", "SELECT pg_switch_wal()::text")
		c.Exec("a", "CREATE TABLE switched AS SELECT 'kept' AS state")
		c.KillTree(cluster.ABC...)
		c.Start("b", "c")
		if got := c.Query(c.AwaitNewPrimary("a"), "SELECT state FROM switched"); len(got) != 1 {
			t.Errorf("the new primary has the rows %q", got)
		}
	})
}

// startFakePatroni starts a process that ramd identifies as the node's Patroni.
func startFakePatroni(t *testing.T, c *cluster.Cluster, node string) (process *exec.Cmd, end func()) {
	t.Helper()
	sleep, err := os.ReadFile("/bin/sleep")
	if err != nil {
		t.Fatal(err)
	}
	patroni, mark := filepath.Join(t.TempDir(), "patroni"), filepath.Join(c.DataDir(node), "patroni.dynamic.json")
	if err := errors.Join(testenv.WriteProgram(patroni, sleep), os.WriteFile(mark, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.ChownToOwner(node, mark)
	process = exec.Command(patroni, "600")
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	return process, func() {
		_ = process.Process.Kill()
		_ = process.Wait()
		if err := os.Remove(mark); err != nil {
			t.Error(err)
		}
	}
}

// Another process binds the node's port while PostgreSQL is stopping. The test prolongs the shutdown by blocking
// archive_command.
func TestAdoptionRestartsServerIfPortIsInUse(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.New(t, one.WithDefaults().String())
	c.InitUnmanaged("a")
	stops, taken := filepath.Join(c.Dir("a"), "outside", "stops"), filepath.Join(c.Dir("a"), "outside", "taken")
	archive := fmt.Sprintf("touch %s; until test -e %s; do sleep 0.01; done", stops, taken)
	c.Append("a", "postgresql.auto.conf", fmt.Sprintf("archive_mode = on\narchive_command = '%s'\n", archive))
	c.LeaveNetwork("a")
	one.Parameters = fmt.Sprintf("      archive_mode = \"on\"\n      archive_command = %q\n", archive)
	spec := existing(c, one, "a")
	c.SetSpec(spec)
	c.Start("a")
	c.AwaitUnmanaged()
	port := c.Host("a") + ":5432"
	take := func() net.Listener {
		listener, err := net.Listen("tcp", port)
		if err != nil {
			t.Fatal(err)
		}
		return listener
	}

	other := take()
	before := c.Postmaster("a")
	if r := c.TryApply(spec); r.Code != 1 || !strings.Contains(r.Stdout, port) || c.Postmaster("a") != before {
		t.Errorf("apply: %s", r)
	}
	other.Close()
	awaitStop := func() {
		c.Await("PostgreSQL stops", func(status.Status) error {
			_, err := os.Stat(stops)
			return err
		})
	}
	c.Apply(spec, "--detach")
	awaitStop()
	other = take()
	// A new ramd continues the adoption from here.
	c.Kill9("a")
	c.Start("a")
	c.AwaitFormed()
	if err := os.WriteFile(taken, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	c.Await("the reason is reported", cluster.Blocked("node a", "runs as it did before", port))
	c.SQLUnmanaged("a", "postgres", "CREATE TABLE written ()")
	other.Close()
	c.Part("a pause does not leave the server down", func(t *testing.T) {
		if err := errors.Join(os.Remove(stops), os.Remove(taken)); err != nil {
			t.Fatal(err)
		}
		c.Apply(spec, "--detach")
		awaitStop()
		c.CtlOK("pause")
		time.Sleep(200 * time.Millisecond) // the agent gives an action some time to finish
		if err := os.WriteFile(taken, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		c.Until("the server runs again", func() bool {
			conn, err := pgx.Connect(t.Context(), workload.Conninfo(c.Host("a"), "5432"))
			if err == nil {
				conn.Close(t.Context())
			}
			return err == nil
		})
		c.CtlOK("resume")
	})
	c.CheckHealthy()
}
