package adoption

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// pgBackRest is a stanza whose files are in one directory.
type pgBackRest struct{ dir string }

const pgBackRestConfig = `[global]
repo1-path=%[1]s/repository
repo1-retention-full=9
lock-path=%[1]s
spool-path=%[1]s/spool
log-level-file=off
compress-type=lz4
start-fast=y
`

// configure replaces the configuration file with pgBackRestConfig and more lines.
func (p pgBackRest) configure(more string) error {
	name := filepath.Join(p.dir, "pgbackrest.conf")
	return errors.Join(os.WriteFile(name+".new", fmt.Appendf(nil, pgBackRestConfig+more, p.dir), 0o644), os.Rename(name+".new", name))
}

func (p pgBackRest) commandLine() string {
	return "pgbackrest --config=" + filepath.Join(p.dir, "pgbackrest.conf") + " --stanza=main"
}

// run runs pgBackRest as PostgreSQL's user. The error includes its output.
func (p pgBackRest) run(dataDir string, args ...string) error {
	as, err := sysuser.LookUp("")
	if err != nil {
		return err
	}
	cmd := exec.Command("pgbackrest", slices.Concat(strings.Fields(p.commandLine())[1:], []string{"--pg1-path=" + dataDir}, args)...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = "/", cluster.Environment("HOME=/"), &syscall.SysProcAttr{Credential: as.Credential()}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}

// offsiteBlocks are the blocks for ram's own backups, given the URLs of two repositories.
const offsiteBlocks = `repository "main" { url = %q }
repository "offsite" { url = %q }
archive {
  repository = "main"
  copy_to    = ["offsite"]
}
backup "nightly" {
  repository = "main"
  schedule   = %[3]q
  keep { last = 1 }
}
backup "remote" {
  repository = "offsite"
  schedule   = %[3]q
}
`

// pgBackRest restores a backup from before the adoption, so it needs every WAL file since then: those of the adoption,
// and those that retention would have deleted while pgBackRest was cut off and the primary was lost.
func TestPgBackRestKeepsWorkingAfterAnAdoption(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t)
	cluster.NeedPrograms(t, "pgbackrest")
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.With("x").WithDefaults().String())
	c.CreateHomes("x")
	must := func(err error) {
		c.T().Helper()
		if err != nil {
			c.T().Fatal(err)
		}
	}
	old := pgBackRest{c.Home("x")}
	must(old.configure(""))
	command := old.commandLine() + " --pg1-path=$PGDATA archive-push %p"
	c.InitUnmanaged("a")
	c.Append("a", "postgresql.auto.conf", fmt.Sprintf("archive_mode = on\narchive_command = '%s'\n", command))
	c.PgCtl("a", "stop", "-w", "-m", "fast")
	c.StartUnmanaged("a")
	socket := "--pg1-socket-path=" + c.SQLUnmanaged("a", "postgres", "SHOW unix_socket_directories")[0]
	must(old.run(c.DataDir("a"), socket, "stanza-create"))
	must(old.run(c.DataDir("a"), socket, "backup"))

	_, mainURL := cluster.EmptyRepository(t)
	_, offsiteURL := cluster.EmptyRepository(t)
	s := cluster.ThreeNodes.WithFailover()
	s.Parameters = fmt.Sprintf("archive_mode = \"on\"\narchive_command = %q\ntrack_commit_timestamp = \"on\"\n", command)
	s.Cluster = fmt.Sprintf(offsiteBlocks, mainURL, offsiteURL, cluster.Never)
	spec := existing(c, s, "a")
	c.SetSpec(spec)
	c.Start(s.Nodes...)
	c.AwaitUnmanaged()
	cluster.CheckContains(t, c.CtlOK("plan", c.SpecFile("a")), "archive-mode-check=n", "keeps receiving all WAL")
	c.Apply(spec)
	c.CheckHealthy()

	c.Part("the option that the plan names is necessary and sufficient", func(t *testing.T) {
		dir, _, _ := strings.Cut(c.Query("a", "SHOW unix_socket_directories")[0], ",")
		socket := "--pg1-socket-path=" + strings.Trim(dir, `"`)
		if err := old.run(c.DataDir("a"), socket, "check"); err == nil || !strings.Contains(err.Error(), "archive_mode=always") {
			t.Errorf("pgbackrest check: %v", err)
		}
		must(old.run(c.DataDir("a"), socket, "--archive-mode-check=n", "check"))
	})
	var first string
	c.Part("status shows when ram's backups cover the retention period", func(t *testing.T) {
		first = c.BackUp("--schedule", "nightly")
		cluster.CheckContains(t, c.CtlOK("status"), "do not cover the retention period yet: backup nightly has not been verified")
		c.CtlOK("backup", "verify", "--repository", "main")
		c.Until("the period is covered", func() bool { return strings.Contains(c.CtlOK("status"), "verified backups cover") })
	})
	c.BackUp("--schedule", "remote")

	writer := workload.StartWriter(t, c, s.Nodes...)
	// finishSegment waits for some commits, and returns the name of their segment.
	finishSegment := func(primary string) string {
		rows := c.Query(primary, "SELECT count(*)::text FROM acknowledged")[0]
		c.Until("the client writes", func() bool {
			return c.Query(primary, "SELECT (count(*) > $1::text::int + 20)::text FROM acknowledged", rows)[0] == "true"
		})
		return c.Query(primary, "SELECT pg_walfile_name(pg_switch_wal())")[0]
	}
	repository := filepath.Join(old.dir, "repository")
	c.Part("a destination that is cut off holds back neither pg_wal nor the other destination", func(t *testing.T) {
		must(os.Rename(repository, repository+".away"))
		finishSegment("a")
		segment := finishSegment("a")
		awaitDestination(c, "offsite", func(d state.DestinationReport) bool { return d.Last >= segment })
		awaitDestination(c, "archive_command", func(d state.DestinationReport) bool { return d.Backlog >= 2 && d.Failure != "" })
		c.Until("PostgreSQL may remove the segment", func() bool {
			_, err := os.Stat(filepath.Join(c.DataDir("a"), "pg_wal/archive_status", segment+".ready"))
			return errors.Is(err, os.ErrNotExist)
		})
		cluster.CheckContains(t, c.CtlOK("status"), "files waiting", "unable to find a valid repository")
	})
	c.Part("retention keeps the WAL that it lacks", func(*testing.T) {
		seq := c.LastEvent()
		c.BackUp("--schedule", "nightly")
		c.CtlOK("backup", "verify", "--repository", "main")
		c.CtlOK("backup", "delete", first, "--repository", "main", "--auto-approve")
		c.AwaitEvent(seq, "a further destination lacks that WAL")
	})

	c.KillTree("a")
	primary := c.AwaitNewPrimary("a")
	finishSegment(primary)
	target := c.Query(primary, "SELECT clock_timestamp()::text")[0]
	segment := finishSegment(primary)
	writer.End()
	writer.CheckLedger(t, c, primary)
	const rows = "SELECT count(*) || ',' || max(id) FROM acknowledged"
	want := c.Query(primary, rows+" WHERE pg_xact_commit_timestamp(xmin) <= $1::text::timestamptz", target)
	if now := c.Query(primary, rows); slices.Equal(now, want) {
		t.Fatalf("no row was written after the target: %s", now)
	}
	c.Part("the new primary sends the backlog, also in pgBackRest's asynchronous mode", func(*testing.T) {
		awaitDestination(c, "archive_command", func(d state.DestinationReport) bool { return d.Backlog >= 4 && d.Failure != "" })
		must(old.configure("[global:archive-push]\narchive-async=y\n"))
		must(os.Rename(repository+".away", repository))
		for _, name := range []string{"archive_command", "offsite"} {
			awaitDestination(c, name, func(d state.DestinationReport) bool { return d.Last >= segment && d.Backlog == 0 })
		}
	})
	c.Part("pgBackRest restores the moment", func(t *testing.T) {
		must(old.run(c.DataDir("x"), "--type=time", "--target="+target, "--target-action=promote", "--archive-mode=off", "restore"))
		c.Append("x", "postgresql.auto.conf", "hot_standby = off\n") // ram has raised the limits that it requires
		c.StartUnmanaged("x")
		c.Until("the recovery has ended", func() bool { return strings.Contains(c.ReadData("x", "postmaster.pid"), "\nready") })
		if got := c.SQLUnmanaged("x", "postgres", rows); !slices.Equal(got, want) {
			t.Errorf("the count and the last of the rows are %s, want %s", got, want)
		}
		c.PgCtl("x", "stop", "-w", "-m", "fast")
	})
	c.Part("ram restores the moment from its second repository", func(t *testing.T) {
		c.Start("a")
		c.Restore("--repository", "offsite", "--to-time", target)
		if got := c.Query(c.Primary(), rows); !slices.Equal(got, want) {
			t.Errorf("the count and the last of the rows are %s, want %s", got, want)
		}
	})
	c.Part("both destinations receive the timeline of the restore", func(*testing.T) {
		c.Query(c.Primary(), "SELECT pg_create_restore_point('restored')::text")
		segment := c.Query(c.Primary(), "SELECT pg_walfile_name(pg_switch_wal())")[0]
		for _, name := range []string{"archive_command", "offsite"} {
			awaitDestination(c, name, func(d state.DestinationReport) bool { return d.Last >= segment && d.Backlog == 0 })
		}
		must(old.run(c.DataDir("x"), "archive-get", segment[:8]+".history", filepath.Join(old.dir, "history")))
	})
}

func awaitDestination(c *cluster.Cluster, name string, condition func(state.DestinationReport) bool) {
	c.T().Helper()
	c.Await("the state of destination "+name, func(s status.Status) error {
		if s.Backups == nil || s.Backups.Archive == nil {
			return errors.New("the status has no archive")
		}
		all := s.Backups.Archive.Destinations
		if !slices.ContainsFunc(all, func(d state.DestinationReport) bool { return d.Name == name && condition(d) }) {
			return fmt.Errorf("the destinations are %+v", all)
		}
		return nil
	})
}
