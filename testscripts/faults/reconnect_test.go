package faults

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/cluster"
)

// restartInPlace restarts the primary while clients connect. The clients have only the primary's address. A client that
// connects before the new server has started must wait for it, instead of being refused.
//
// A stopped backend prolongs the shutdown until all clients have begun. Not every client can wait, because the port is
// closed for a moment between the two servers. So the clients are spread over TCP's first retransmission interval, and
// at least one must have waited. If the guard did not delay new connections, none would wait.
func restartInPlace(c *Cluster) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	config := at(c.Superuser(), c.HostOf(primary), c.Client)
	config.ConnectTimeout = 0
	backend := int(c.Connect(primary).PgConn().PID())
	c.must(syscall.Kill(backend, syscall.SIGSTOP))
	lockFile := filepath.Join(c.DataDir(primary), "postmaster.pid")
	isStopping := func() bool {
		text, _ := os.ReadFile(lockFile)
		return strings.Contains(string(text), "\nstopping")
	}

	ctx, stop := context.WithTimeout(c.T().Context(), cluster.Timeout)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	const count = 16
	var waited atomic.Int64
	connect := func() {
		began := time.Now()
		if started, err := serverStartTime(ctx, config); err != nil {
			c.T().Log(err)
		} else if began.Before(started) {
			waited.Add(1)
		}
	}
	clients.Go(func() {
		for !isStopping() && clock.Sleep(ctx, 10*time.Millisecond) {
		}
		for range count {
			clients.Go(connect)
			clock.Sleep(ctx, time.Second/count)
		}
		_ = syscall.Kill(backend, syscall.SIGCONT)
	})
	c.CtlOK("restart", primary, "--auto-approve")
	clients.Wait()
	_, err := serverStartTime(ctx, config)
	c.must(err)
	c.T().Logf("%d of %d clients waited for the restart", waited.Load(), count)
	if waited.Load() == 0 {
		c.T().Error("new clients do not wait for the restart: all were refused")
	}
	c.AwaitConverged()
}

// serverStartTime connects, runs a transaction that only a primary accepts, and returns when the server was started.
func serverStartTime(ctx context.Context, config *pgx.ConnConfig) (started time.Time, err error) {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return time.Time{}, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	err = conn.QueryRow(ctx, "SELECT pg_postmaster_start_time(), txid_current()").Scan(&started, new(int64))
	return started, err
}
