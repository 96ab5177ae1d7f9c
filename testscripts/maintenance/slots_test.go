package maintenance

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// withConsumers declares the slot of pg_recvlogical. The other consumers create their own.
var withConsumers = cluster.Spec{
	Nodes: cluster.ABC, AutoFailover: true, Postgres: `hba = ["host all app 127.0.0.0/8 trust"]` + "\n",
	Cluster: "slot \"declared\" {\n plugin = \"test_decoding\"\n database = \"postgres\"\n}\n",
}

// consumed is a cluster with a writer and logical consumers.
type consumed struct {
	*cluster.Cluster
	writer    *workload.Writer
	consumers map[string]consumer // by slot
}

// newConsumed adds the consumer from npm if drivers, the directory of .ci/install/drivers.sh, is not empty.
func newConsumed(t *testing.T, s cluster.Spec, drivers string) consumed {
	c := consumed{Cluster: cluster.NewHealthy(t, s)}
	c.Exec("a", "CREATE ROLE app LOGIN SUPERUSER")
	c.Exec("a", "CREATE TABLE public.acknowledged (id int PRIMARY KEY)")
	c.Exec("a", "CREATE PUBLICATION everything FOR TABLE public.acknowledged")
	c.consumers = map[string]consumer{
		"declared": newRecvlogical(t, c.Cluster, "declared"), "subscriber": newSubscriber(t, c.Cluster, "subscriber"),
	}
	if drivers != "" {
		c.Exec("a", "SELECT pg_create_logical_replication_slot('npm', 'pgoutput')::text")
		c.consumers["npm"] = newNodeClient(t, c.Cluster, drivers, "npm")
	}
	c.writer = workload.StartWriterWith(t, c.Cluster, "SELECT", cluster.ABC...)
	return c
}

func (c consumed) serverLog(node string) string {
	text, err := os.ReadFile(filepath.Join(c.StateDir(node), "postgresql.log"))
	if err != nil {
		c.T().Fatal(err)
	}
	return string(text)
}

// awaitCopies waits until the cluster has converged, and both standbys have a copy of each consumer's slot.
func (c consumed) awaitCopies() {
	c.T().Helper()
	c.AwaitSlotCopies(2, slices.Collect(maps.Keys(c.consumers))...)
}

// checkRows starts the consumers, and checks that each gets every row that the primary has now.
func (c consumed) checkRows() {
	c.T().Helper()
	primary := c.Primary()
	count := func() int {
		n, _ := strconv.Atoi(c.Query(primary, "SELECT count(*)::text FROM public.acknowledged")[0])
		return n
	}
	before, rows := count(), 0
	c.Until("the writer continues", func() bool { rows = count(); return rows > before })
	for slot, consumer := range c.consumers {
		consumer.start()
		var received map[int]bool
		c.Until(fmt.Sprintf("the consumer of slot %s has row %d", slot, rows), func() bool {
			received = consumer.received()
			return received[rows]
		})
		var missed []int
		for id := 1; id < rows; id++ {
			if !received[id] {
				missed = append(missed, id)
			}
		}
		if len(missed) > 0 {
			c.T().Fatalf("the consumer of slot %s has missed %d of %d rows, from %d on", slot, len(missed), rows, missed[0])
		}
	}
}

// play performs a switchover or a failover, and waits until the cluster has recovered. The consumers are running,
// lagging, or away. Those that are away stay so until another round starts them.
func (c consumed) play(change, consumers string) {
	c.Part(change+" while the consumers are "+consumers, func(t *testing.T) {
		if consumers != "away" {
			c.checkRows()
		}
		var resume []func()
		for _, consumer := range c.consumers {
			switch consumers {
			case "lagging":
				resume = append(resume, consumer.stall())
			case "away":
				consumer.stop()
			}
		}
		old, last := c.Primary(), c.LastEvent()
		logged := len(c.serverLog(old))
		if change == "switchover" {
			c.CtlOK("switchover", "--auto-approve")
		} else {
			c.KillTree(old)
			c.AwaitNewPrimary(old)
			c.Start(old)
		}
		for _, f := range resume {
			f()
		}
		c.awaitCopies()
		if change != "switchover" {
			return
		}
		if slices.ContainsFunc(c.Since(last), func(e state.Event) bool { return e.Kind == state.EventSlot }) {
			t.Errorf("there is an event about a slot: %+v\n%s", c.Since(last), c.CtlOK("explain", "-o", "json"))
		}
		if log := c.serverLog(old)[logged:]; strings.Contains(log, "immediate shutdown") {
			t.Errorf("the old primary did not shut down cleanly:\n%s", log)
		}
	})
}

func TestLogicalConsumers(t *testing.T) {
	t.Parallel()
	c := newConsumed(t, withConsumers, "")
	c.awaitCopies()
	const tableCopy = "pg_16400_sync_16390_7000000000000000000" // as a subscription names it
	c.Exec("a", "SELECT pg_create_logical_replication_slot('"+tableCopy+"', 'pgoutput')::text")
	c.play("switchover", "lagging")
	if slots := c.ReplicationSlots("a"); strings.Contains(slots, tableCopy) {
		t.Fatalf("the old primary has kept the slot of a table copy: %s", slots)
	}
	c.play("failover", "running")
	c.play("switchover", "away")
	c.checkRows()

	c.Part("a slot that is lost stays absent until it is reset", func(t *testing.T) {
		primary := c.Primary()
		c.consumers["declared"].stop()
		c.Until("the slot is dropped", func() bool {
			return len(c.Query(primary, "SELECT pg_drop_replication_slot(slot_name)::text FROM pg_replication_slots "+
				"WHERE slot_name = 'declared' AND NOT active")) == 1
		})
		c.AwaitHealthFailure("logical slot declared is lost, because it was dropped on node " + primary)
		for _, node := range cluster.ABC {
			c.Until("node "+node+" has only the other slot", func() bool { return c.ReplicationSlots(node) == "subscriber" })
		}
		c.CtlFails([]string{"is not lost"}, "replication", "reset", "subscriber")
		c.CtlOK("replication", "reset", "declared")
		c.awaitCopies()
		c.CtlOK("health")
	})
}

// playTwentyRounds alternates between switchovers and failovers, with all states of the consumers.
func playTwentyRounds(t *testing.T, s cluster.Spec, drivers string) {
	c := newConsumed(t, s, drivers)
	c.awaitCopies()
	for i := range 20 {
		c.play([]string{"switchover", "failover"}[i%2], []string{"running", "lagging", "away", "away", "running"}[i%5])
	}
	c.checkRows()
}

// The nightly run also plays this on the oldest and the newest version; see .ci/test/versions.sh.
func TestLogicalConsumersForTwentyRounds(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	playTwentyRounds(t, withConsumers, testenv.Provide(t, "drivers"))
}

func TestLogicalConsumersOnOtherVersions(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	for _, major := range []int{17, 18} {
		t.Run(strconv.Itoa(major), func(t *testing.T) {
			playTwentyRounds(t, withConsumers.OnMajor(t, major), testenv.Provide(t, "drivers"))
		})
	}
}

func TestLogicalConsumersInMajorUpgrades(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := withConsumers
	s.AutoFailover = false
	c := newConsumed(t, s.OnMajor(t, 15), "")
	c.awaitCopies()
	for _, major := range []int{17, 18} {
		c.Part(fmt.Sprint("to ", major), func(*testing.T) {
			c.checkRows()
			c.Apply(s.OnMajor(t, major).String())
			c.Await("the upgraded standby has its copies", func(s status.Status) error {
				if s.Upgrade == nil || len(s.Slots) != 2 || len(s.Slots[0].Copies) != 1 || len(s.Slots[1].Copies) != 1 {
					return fmt.Errorf("%+v", s.Slots)
				}
				return nil
			})
			c.checkRows()
			finalizeUpgrade(c.Cluster)
			c.awaitCopies()
		})
	}
	c.play("switchover", "running")
	c.checkRows()
}

func TestLogicalSlotsThatAreLost(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := withConsumers.WithBackups(cluster.RepositoryAt(url))
	s.AutoFailover, s.Parameters = false, s.Parameters+"max_slot_wal_keep_size = \"64MB\"\n"
	c := consumed{Cluster: cluster.NewHealthy(t, s), consumers: map[string]consumer{"declared": nil}}
	writeWAL := func(segments int) {
		for range segments {
			c.Exec(c.Primary(), "SELECT pg_logical_emit_message(true, 'test', '')::text || pg_switch_wal()")
		}
		c.Exec(c.Primary(), "CHECKPOINT")
	}
	reset := func() {
		c.Until("the slot is reset", func() bool { return c.Ctl("replication", "reset", "declared").Code == 0 })
		c.awaitCopies()
		c.CtlOK("health")
	}
	c.awaitCopies()

	c.Part("a failing subscription is reported", func(*testing.T) {
		last := c.LastEvent()
		c.Exec("a", "CREATE SUBSCRIPTION orders CONNECTION 'host=127.0.0.1 port=1' PUBLICATION p WITH (connect = false)")
		c.Exec("a", "ALTER SUBSCRIPTION orders ENABLE")
		c.AwaitEvent(last, "node a has a failing subscription", "orders in database postgres")
		c.AwaitHealthFailure("subscription orders")
		c.Exec("a", "ALTER SUBSCRIPTION orders DISABLE")
		c.Exec("a", "ALTER SUBSCRIPTION orders SET (slot_name = NONE)")
		c.Exec("a", "DROP SUBSCRIPTION orders")
	})
	c.Part("a clone gets the WAL of a consumer that is away", func(t *testing.T) {
		c.Exec("a", "CREATE TABLE public.backlog AS SELECT 'outstanding'::text")
		writeWAL(2)
		c.CtlOK("reinit", "b", "--auto-approve", "--timeout", cluster.Timeout.String())
		c.awaitCopies()
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.AwaitSwitchover("b")
		cluster.CheckContains(t, strings.Join(c.Query("b", "SELECT data FROM pg_logical_slot_get_changes('declared', NULL, NULL)"), "\n"),
			"outstanding")
	})
	c.Part("an invalidated slot", func(t *testing.T) {
		c.Until("the slot is invalidated", func() bool {
			writeWAL(2)
			return c.Query("b", "SELECT wal_status FROM pg_replication_slots WHERE slot_name = 'declared'")[0] == "lost"
		})
		c.AwaitHealthFailure("logical slot declared is lost, because PostgreSQL has invalidated it")
		if out := c.CtlOK("replication", "status"); !cluster.HasLine(out, []string{"declared", "lost"}) {
			t.Error(out)
		}
		reset()
	})
	c.Part("a restore", func(t *testing.T) {
		id := c.BackUp()
		r := c.Ctl("backup", "restore", "--backup", id, "--to-backup-end", "--auto-approve")
		cluster.CheckContains(t, r.String(), "exit code 0", "logical slot declared is lost, because its consumer may have received")
		c.AwaitHealthFailure("logical slot declared is lost, because the cluster was restored to")
		if got := c.ReplicationSlots(c.Primary()); got != "" {
			t.Errorf("got the slots %q, want none", got)
		}
		reset()
	})
}
