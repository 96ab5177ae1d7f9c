package compare

import (
	"context"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/faults"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A manager is the software that performs failovers.
type manager interface {
	// awaitReady waits until the manager considers all nodes healthy, and could perform a failover.
	awaitReady()
	// cycle returns the interval within which the time of a fault affects how soon it is detected.
	cycle() time.Duration
	// start starts the manager on a host that has been killed.
	start(node string)
	// switchOver runs the command that moves the primary role to a standby.
	switchOver(primary string)
	// voter returns a part of the command line of the process that takes part in the consensus.
	voter() string
	// clones returns how often a data directory has been copied from another node.
	clones() int
}

// load is pgbench's options for throughput and for faults under load.
var load = []string{"--client=8", "--jobs=2"}

var reportedThroughput = regexp.MustCompile(`(?m)^tps = ([0-9.]+)`)

func (d *deployment) measureThroughput() sample {
	d.settle()
	return sample{throughputMetric: d.throughput()}
}

// throughput returns the transactions per second of pgbench.
func (d *deployment) throughput() float64 {
	seconds := strconv.Itoa(int(2 * d.options.Duration.Seconds()))
	return d.parseThroughput(d.Pgbench(slices.Concat(load, []string{"--no-vacuum", "--time", seconds})...))
}

// parseThroughput returns the transactions per second in pgbench's output.
func (d *deployment) parseThroughput(output string) float64 {
	found := reportedThroughput.FindStringSubmatch(output)
	if found == nil {
		d.T().Fatalf("pgbench reported no throughput:\n%s", output)
	}
	tps, err := strconv.ParseFloat(found[1], 64)
	d.must(err)
	return tps
}

// A fault is one way in which clients lose their primary.
type fault struct {
	name, label string
	// silent is set if the client may not be notified that its connection is dead.
	silent bool
	// keepsPrimary is set if the fault interrupts commits without a change of primary.
	keepsPrimary bool
	// inject and repair are called with the node that was the primary. repair is nil if the manager needs no help.
	inject, repair func(d *deployment, node string)
}

var switchover = fault{
	name: "switchover", label: "Switchover", inject: func(d *deployment, node string) { d.manager.switchOver(node) },
}

// rows returns the rows for an idle cluster and for one under load.
func (f fault) rows() []row {
	return []row{
		{f.name + "-idle", f.label + ", idle", func(d *deployment) sample {
			d.settleAtRandomPhase()
			return d.measureFault(f)
		}},
		{f.name + "-load", f.label + ", under pgbench", func(d *deployment) sample {
			d.settleAtRandomPhase()
			defer d.startLoad()()
			return d.measureFault(f)
		}},
	}
}

// settle waits until the cluster is healthy, and then writes all its changes to disk, so that earlier rows do not
// affect the next one.
func (d *deployment) settle() {
	d.awaitStandbys(time.Time{}) // idle standbys reply rarely
	if d.manager != nil {
		d.manager.awaitReady()
	}
	primary := d.primary()
	d.Exec(primary, "CHECKPOINT")
	position := d.Query(primary, "SELECT pg_current_wal_flush_lsn()::text")[0]
	for _, node := range d.dataNodes(primary) {
		standby := d.Session(node)
		d.Until("node "+node+" has replayed the checkpoint", func() bool {
			return standby.Query("SELECT (pg_last_wal_replay_lsn() >= $1::text::pg_lsn)::text", position)[0] == "true"
		})
		standby.Query("CHECKPOINT")
		standby.Close()
	}
	if d.contender.busy {
		d.SyncVolumes() // their images need not reach the machine's disk
	} else {
		syscall.Sync()
	}
}

// settleAtRandomPhase is like settle, but returns at a random point of the manager's cycle. A manager becomes ready at
// the beginning of a cycle, which is the worst time for a fault.
func (d *deployment) settleAtRandomPhase() {
	d.settle()
	time.Sleep(rand.N(d.manager.cycle()))
}

// startLoad starts pgbench, and returns after it has run for Options.Duration.
func (d *deployment) startLoad() (stop func()) {
	primary := d.Session(d.primary())
	defer primary.Close()
	const transactions = "SELECT count(*)::text FROM pgbench_history"
	before := primary.Query(transactions)[0]
	stop = d.StartPgbench(load...)
	d.Until("pgbench commits transactions", func() bool { return primary.Query(transactions)[0] != before })
	time.Sleep(d.options.Duration)
	return stop
}

func (d *deployment) measureFault(f fault) sample {
	// More writes than a failing server can still acknowledge.
	const writes = 50
	var pace faults.Pace
	if f.silent {
		pace.Timeout = 100 * time.Millisecond
	}
	old := d.primary()
	w := d.StartWriter(pace)
	d.AwaitAcknowledged(w, writes)

	begun := time.Now()
	f.inject(d, old)
	d.AwaitAcknowledged(w, writes)
	if f.repair != nil {
		f.repair(d, old)
	}
	d.awaitStandbys(time.Now())
	rejoined := time.Now()
	d.AwaitAcknowledged(w, 1) // a stall that is still in progress must be measured to its end
	ledger := w.Stop()

	// patronictl exits with code 0 even if it has done nothing.
	if len(ledger.Tenures()) < 2 && !f.keepsPrimary {
		d.T().Fatalf("the fault had no effect: all writes were acknowledged by %s", ledger.Tenures())
	}
	present, err := cluster.Column[int64](d.Cluster.Cluster, d.primary(), "SELECT number FROM "+ledger.Table)
	d.must(err)
	result := sample{
		outageMetric: ledger.LongestOutageSince(begun).Length().Seconds(),
		rejoinMetric: rejoined.Sub(begun).Seconds(),
		lostMetric:   float64(countMissing(ledger.Acknowledged(), present)),
	}
	if tenures := ledger.Tenures(); len(tenures) > 1 {
		first := slices.IndexFunc(ledger.Writes, func(w faults.Write) bool { return w.Tenure == tenures[1] })
		result[followMetric] = rejoined.Sub(ledger.Writes[first].Ended).Seconds()
	}
	return result
}

// countMissing returns the number of acknowledged writes that are not present.
func countMissing(acknowledged, present []int64) (missing int) {
	present = slices.Sorted(slices.Values(present))
	for _, number := range acknowledged {
		if _, found := slices.BinarySearch(present, number); !found {
			missing++
		}
	}
	return missing
}

// primary waits until exactly one server is not in recovery, and returns its node.
func (d *deployment) primary() string { return d.primaryAmong(d.Nodes()) }

// primaryAmong is like primary, but connects only to the given nodes.
func (d *deployment) primaryAmong(nodes []string) string {
	var primaries []string
	d.Until("there is one primary", func() bool {
		primaries = slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
			standby, err := cluster.Column[bool](d.Cluster.Cluster, node, "SELECT pg_is_in_recovery()")
			return err != nil || standby[0]
		})
		return len(primaries) == 1
	})
	return primaries[0]
}

// streamingStandbys counts the standbys that have replied since $1. An old primary still lists the standbys that it has
// lost, and a clone streams WAL without replaying it.
const streamingStandbys = `SELECT count(DISTINCT client_addr) FROM pg_stat_replication
	WHERE state = 'streaming' AND replay_lsn IS NOT NULL AND reply_time > $1`

// awaitStandbys waits until all direct standbys stream from the primary, and have replied to it after since. It queries
// PostgreSQL and not the manager, so that the condition is the same for all contenders.
func (d *deployment) awaitStandbys(since time.Time) {
	var conn *pgx.Conn // reused, because logins would take CPU time from the recovery
	defer func() {
		if conn != nil {
			conn.Close(context.Background())
		}
	}()
	d.Until("all standbys stream from the primary", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		if conn == nil || conn.IsClosed() {
			if conn, _ = pgx.ConnectConfig(ctx, d.Superuser()); conn == nil {
				return false
			}
		}
		var standbys int
		err := conn.QueryRow(ctx, streamingStandbys, since).Scan(&standbys)
		return err == nil && standbys == len(d.dataNodes())-1-d.cascaded
	})
}
