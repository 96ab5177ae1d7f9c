package faults

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsExpiredLease keeps the voters from renewing the lease of a primary in quorum mode.
func TestFaultsExpiredLease(t *testing.T) {
	c := formed(t, threeNodes, Relaxed)
	c.Part("a primary serves without a quorum while its standbys confirm", func(*testing.T) { servesWithoutQuorum(c) })
	c.Part("a stall of the network does not crash the primary", func(*testing.T) {
		survivesStall(c, func() { c.Net.Cut(c.Nodes()...) })
	})
	c.Part("a stall of all hosts does not crash the primary", func(t *testing.T) {
		testenv.Nightly(t)
		survivesStall(c, func() {
			for _, name := range c.Nodes() {
				c.HostOf(name).StopAll()
			}
		})
	})
	c.Part("a replaced primary whose ramd was stopped ceases to serve reads", func(*testing.T) { endsStaleReads(c) })
	c.Part("there is no grace period if a role commits without standbys", func(t *testing.T) {
		testenv.Nightly(t)
		fencesLocalCommits(c)
	})
}

// outlastLease waits until every lease that the voters have granted so far has expired.
func (c *Cluster) outlastLease() { time.Sleep(c.timing.Lease + 2*time.Second) }

// sessionOn opens a session from the client host to one node.
func (c *Cluster) sessionOn(config *pgx.ConnConfig, node string) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	config = at(config, c.HostOf(node), c.Client)
	config.ConnectTimeout = cluster.Timeout
	return pgx.ConnectConfig(ctx, config)
}

func runIn(conn *pgx.Conn, sql string) error {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	_, err := conn.Exec(ctx, sql)
	return err
}

func servesWithoutQuorum(c *Cluster) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	config := c.Superuser()
	conn, err := c.sessionOn(config, primary)
	c.must(err)
	commit := "INSERT INTO " + c.newTable("unattended") + " (number) SELECT txid_current()"
	c.CtlOK("pause", "--reason", "maintenance")
	for _, standby := range c.Others(primary) {
		c.stopRamd(standby)
	}
	c.outlastLease()
	if err := runIn(conn, commit); err != nil {
		c.T().Fatalf("a commit without a quorum: %v\n%s", err, c.Dump())
	}

	// The standbys lose their connections, so the primary is in doubt until they have reconnected.
	balancer := c.newClient("balancer", 201)
	defer balancer.Close()
	balancer.await(c, primary, "8080/primary", http.StatusOK)
	c.Net.Cut(c.Others(primary)...)
	balancer.await(c, primary, "8080/primary", http.StatusServiceUnavailable)
	for _, path := range []string{"8080/health", "8080/readiness", "8080/read-only"} {
		balancer.want(c, primary, path, http.StatusServiceUnavailable)
	}
	for _, standby := range c.Others(primary) {
		c.HostOf(standby).Signal(syscall.SIGTERM, "walreceiver")
	}
	c.Net.Heal()
	balancer.await(c, primary, "8080/primary", http.StatusOK)
	if err := runIn(conn, commit); err != nil {
		c.T().Fatalf("a commit of the same session after a stall without a quorum: %v\n%s", err, c.Dump())
	}

	// The delegation and the lease end before the next ramd starts. It has no assignment, because no leader responds.
	c.Kill9(primary)
	time.Sleep(c.timing.Lease)
	c.outlastLease()
	c.Start(primary)
	c.AwaitRenewal(primary, c.timing.Lease/2)
	if err := runIn(conn, commit); err != nil {
		c.T().Fatalf("a commit after ramd has restarted without a quorum: %v\n%s", err, c.Dump())
	}

	// A crash ends the guard's session too, and the recovery takes longer than a lease.
	c.must(c.blockFile(primary, "pg_logical/replorigin_checkpoint"))
	c.must(c.killBackend(primary))
	closeNow(conn.PgConn())
	c.outlastLease()
	c.endFaults()
	c.Until("the primary commits after its crash recovery", func() bool {
		_, err := queryValue(at(config, c.HostOf(primary), c.Client), queryTimeout, commit)
		return err == nil
	})
	c.Repair()
	c.awaitReports()
	c.CtlOK("resume")
	c.CheckRecovered()
}

// survivesStall pauses the cluster, so that neither a restart nor a failover could bring the commits back.
func survivesStall(c *Cluster, stall func()) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	postmaster := c.Postmaster(primary)
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	c.CtlOK("pause", "--reason", "maintenance")
	stall()
	c.outlastLease()
	c.Repair()
	if now := c.Postmaster(primary); now != postmaster {
		c.T().Fatalf("the postmaster of node %s was %d, and is %d\n%s", primary, postmaster, now, c.Dump())
	}
	c.AwaitAcknowledged(watch.Writer, 20)
	c.awaitReports()
	c.CtlOK("resume")
	watch.Check()
}

func endsStaleReads(c *Cluster) {
	c.T().Helper()
	old := c.awaitStablePrimary()
	config := c.Superuser()
	conn, err := c.sessionOn(config, old)
	c.must(err)
	defer closeNow(conn.PgConn())
	c.stopRamd(old)
	c.outlastLease()
	if err := runIn(conn, "SELECT 1"); err != nil {
		c.T().Fatalf("a read while ramd is stopped: %v\n%s", err, c.Dump())
	}

	c.Net.Split([]string{old}, c.Others(old))
	c.AwaitNewPrimary(old)
	c.Until("the replaced primary ends its session", func() bool {
		err = runIn(conn, "SELECT 1")
		return err != nil
	})
	if pgconn.Timeout(err) {
		c.T().Errorf("the session hangs: %v", err)
	}
	// Clients with several hosts try the next one at once only if the connection is refused.
	c.Until("the replaced primary refuses connections", func() bool {
		conn, err := c.sessionOn(config, old)
		if err == nil {
			closeNow(conn.PgConn())
			c.T().Fatalf("the replaced primary accepts a new session\n%s", c.Dump())
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	})
	c.Repair()
	c.CheckRecovered()
}

func fencesLocalCommits(c *Cluster) {
	c.T().Helper()
	old := c.awaitStablePrimary()
	conn, err := c.sessionOn(c.Superuser(), old)
	c.must(err)
	defer closeNow(conn.PgConn())
	c.must(runIn(conn, "CREATE ROLE hasty; ALTER ROLE hasty SET synchronous_commit = local"))
	c.Until("ramd reports the setting", func() bool { return strings.Contains(c.Ctl("status").Stdout, "hasty") })
	c.AwaitRenewal(old, 0)

	c.Net.Split([]string{old}, c.Others(old))
	c.outlastLease()
	if runIn(conn, "SELECT 1") == nil {
		c.T().Errorf("the isolated primary outlasts its lease\n%s", c.Dump())
	}
	c.AwaitNewPrimary(old)
	c.Repair()
	c.CheckRecovered()
}
