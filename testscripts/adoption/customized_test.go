package adoption

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// The cluster is heavily customized. Node c replicates from b, and commits wait for x, a standby that is not in the
// spec. Other tools use slots and archive WAL. The primary came from a point-in-time recovery.
func TestCustomizedClusterIsAdoptedAndReleased(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t) // so that PostgreSQL runs as a separate user
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.With("x").WithDefaults().String())
	nodes := cluster.ThreeNodes.Nodes
	c.CreateHomes("a", "b", "c", "x")
	archive := c.Home("x")
	c.InitCustomized("a", fmt.Sprintf(`shared_buffers = 16MB
wal_level = logical
shared_preload_libraries = pg_stat_statements
archive_mode = on
archive_command = 'cp %%p %s/%%f'
`, archive))
	c.Append("a", "postgresql.auto.conf",
		"work_mem = '5MB'\nwork_mem = '7MB'\napp.region = 'north'\ntcp_keepalives_idle = 77\n")
	restore := fmt.Sprintf("restore_command = 'cp %s/%%f %%p'\n", archive)
	c.CloneCustomized("a", "b", restore)
	c.CloneCustomized("b", "c", "")
	c.CloneCustomized("a", "x", "")
	c.Append("a", "postgresql.conf", "recovery_target_name = 'before the mistake'\nrecovery_target_timeline = 'current'\n")
	c.Append("a", "postgresql.auto.conf",
		"recovery_target_action = 'promote'\nprimary_conninfo = 'host=gone'\nsynchronous_standby_names = 'x'\n")
	c.PgCtl("a", "stop", "-w", "-m", "fast")
	c.StartUnmanaged("a")
	c.SQLUnmanaged("a", "postgres", "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
	stopReceiving := c.ReceiveWALUnmanaged("a", "barman")
	c.Until("all receivers stream", func() bool { return len(receiversOf(c, "a")) == 3 })
	c.SQLUnmanaged("a", "postgres", "CREATE EXTENSION pg_stat_statements; ALTER ROLE app SET default_tablespace = disk")
	before := map[string][]string{}
	for _, name := range nodes {
		before[name] = customizationsOf(t, c, name)
	}
	checkCustomizations := func(t *testing.T) {
		t.Helper()
		for _, name := range nodes {
			if now := customizationsOf(t, c, name); !slices.Equal(now, before[name]) {
				t.Errorf("node %s has %q, want %q as before", name, now, before[name])
			}
		}
	}

	spec := c.Import(fmt.Sprintf("host=%s,%s,%s user=postgres", c.Host("a"), c.Host("b"), c.Host("c")), nodes...)
	c.SetSpec(spec)
	c.Start(nodes...)
	c.AwaitUnmanaged()
	output := spec + c.CtlOK("plan", c.SpecFile("a"))
	for _, part := range []string{
		"Left out: restore_command", "Left out: recovery_target_name", `slot "barman"`,
		`slot "cdc"`, "x (from a)", "commits wait for x now",
	} {
		if !strings.Contains(output, part) {
			t.Errorf("neither the spec nor the plan contains %q:\n%s", part, output)
		}
	}
	writer := workload.StartWriter(t, c, nodes...)
	c.Part("the cluster is adopted, and other receivers continue", func(t *testing.T) {
		c.Apply(spec)
		c.AwaitConverged()
		c.Until("all receivers stream", func() bool {
			return slices.Equal(receiversOf(c, "a"), []string{"pg_receivewal", "ram_b", "ram_c", "x"})
		})
		awaitSlotsDropped(c, "b", "manual_c")
		c.AwaitSlotCopies(2, "cdc")
		checkCustomizations(t)
	})
	stopReceiving()
	c.PgCtl("x", "stop", "-w", "-m", "immediate")
	var primary string
	c.Part("the old primary is rewound after a failover", func(t *testing.T) {
		awaitArchived(c, "a") // WAL that is unarchived when a primary is lost stays missing
		c.WriteUnreplicated("a")
		c.KillTree("a")
		primary = c.AwaitNewPrimary("a")
		c.Start("a")
		c.CheckHealthy()
		checkCustomizations(t) // a new clone would have its WAL in another location
	})
	c.Part("the cluster is released with its original settings", func(t *testing.T) {
		c.CtlOK("release", "--auto-approve")
		writer.End()
		writer.CheckReleasedLedger(t, c, nodes...)
		checkNothingLeft(t, c, nodes...)
		checkCustomizations(t)
		if auto := c.ReadData("b", "postgresql.auto.conf"); !strings.Contains(auto, restore) {
			t.Errorf("the restore_command of b was not restored:\n%s", auto)
		}
		got := c.SQLUnmanaged("a", "postgres",
			"SELECT current_setting('recovery_target_timeline') || current_setting('recovery_target_name')")
		if got[0] != "latest" {
			t.Errorf("node a has the recovery target %q, want only the timeline latest", got)
		}
		const otherSlots = "SELECT slot_name FROM pg_replication_slots WHERE slot_name NOT LIKE 'standby%' ORDER BY 1"
		if got := c.SQLUnmanaged(primary, "postgres", otherSlots); !slices.Equal(got, []string{"barman", "cdc"}) {
			t.Errorf("the slots of other programs are %q, want barman and cdc", got)
		}
		checkNoGap(t, archive, awaitArchived(c, primary))
	})
	c.Stop(nodes...)
	for _, name := range nodes {
		c.PgCtl(name, "stop", "-m", "immediate")
	}
}

func receiversOf(c *cluster.Cluster, node string) []string {
	return c.SQLUnmanaged(node, "postgres",
		"SELECT application_name FROM pg_stat_replication WHERE state = 'streaming' ORDER BY 1")
}

// customizationsOf returns the properties of a server from InitCustomized that adoption and release must preserve.
func customizationsOf(t *testing.T, c *cluster.Cluster, node string) []string {
	t.Helper()
	wal, _ := os.Readlink(filepath.Join(c.DataDir(node), "pg_wal"))
	return append(c.SQLUnmanaged(node, "postgres", `SELECT md5(pg_read_file('server.crt') || pg_read_file('server.key')),
		(SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'disk'),
		(SELECT string_agg(setting, ',' ORDER BY name) FROM pg_settings WHERE name IN ('archive_command', 'shared_preload_libraries', 'ssl')),
		(SELECT string_agg(setting, ',' ORDER BY name) FROM pg_file_settings
			WHERE applied AND name IN ('app.region', 'tcp_keepalives_idle', 'work_mem'))`), wal)
}

// awaitArchived switches the primary's WAL segment, waits until it is archived, and returns its name.
func awaitArchived(c *cluster.Cluster, primary string) string {
	segment := c.SQLUnmanaged(primary, "postgres", "SELECT pg_walfile_name(pg_switch_wal())")[0]
	c.Until("segment "+segment+" is archived", func() bool {
		return c.SQLUnmanaged(primary, "postgres",
			"SELECT coalesce(last_archived_wal >= '"+segment+"', false) FROM pg_stat_archiver")[0] == "t"
	})
	return segment
}

// checkNoGap checks that an archive has every segment from the first to the last, on any timeline.
func checkNoGap(t *testing.T, archive, last string) {
	t.Helper()
	const timeline = 8
	for n := 1; ; n++ {
		number := fmt.Sprintf("%016X", n)
		if found, _ := filepath.Glob(filepath.Join(archive, "*"+number)); len(found) == 0 {
			t.Errorf("the archive lacks segment %s", number)
		}
		if number >= last[timeline:] {
			return
		}
	}
}
