package faults

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// restartInPlace restarts the primary while clients connect anew for each transaction. They know its address alone.
func restartInPlace(c *Cluster) {
	c.T().Helper()
	primary := c.settled()
	config := at(c.Superuser(), c.HostOf(primary), c.Client)
	config.ConnectTimeout = 0
	ctx, stop := context.WithCancel(c.T().Context())
	defer stop()
	var clients sync.WaitGroup
	var served, longest atomic.Int64
	const all = 4
	var turnedAway atomic.Int32
	for range all {
		clients.Go(func() {
			once := sync.OnceFunc(func() { turnedAway.Add(1) })
			for ctx.Err() == nil {
				began := time.Now()
				err := transaction(ctx, config)
				took := time.Since(began)
				switch {
				case err == nil:
					served.Add(1)
					longest.Store(max(longest.Load(), int64(took)))
				case ctx.Err() != nil:
				case isTurnedAway(err) && took < 500*time.Millisecond:
					// On a busy machine, one may come just before the server stops, or at the moment at which nobody listens.
					c.T().Logf("a new client is turned away: %v", err)
					once()
					fallthrough
				default:
					sleep(ctx, time.Second)
				}
			}
		})
	}
	more := func() {
		c.T().Helper()
		enough := served.Load() + 40
		c.until("clients are served", func() bool { return served.Load() > enough })
	}
	more()
	c.CtlOK("restart", primary, "--auto-approve")
	more()
	stop()
	clients.Wait()
	if turnedAway.Load() == all {
		c.T().Error("new clients do not wait for the restart: all were turned away")
	}
	c.T().Logf("the slowest of %d clients waited for %s", served.Load(), time.Duration(longest.Load()))
	c.AwaitConverged()
}

func transaction(ctx context.Context, config *pgx.ConnConfig) error {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	_, err = conn.Exec(ctx, "SELECT txid_current()")
	return err
}

// isTurnedAway reports whether nobody listens on a port, or a server that does not accept clients.
func isTurnedAway(err error) bool {
	var answer *pgconn.PgError
	return errors.Is(err, syscall.ECONNREFUSED) || errors.As(err, &answer) && answer.Code == "57P03"
}
