package guard

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/internal/replication"
)

// Successors describes the replication connections to all servers that could be promoted in place of a primary.
type Successors struct {
	Servers  []pg.Conninfo `json:"servers,omitempty"`
	Password string        `json:"password,omitempty"`
}

// errReplaced means that another server has left the history of the guard's own.
var errReplaced = errors.New("another server is on a later timeline")

// watchSuccessors reports a confirmation whenever the standbys are overdue, but every possible successor shows that it has
// not been promoted. Standbys that have lost their connection could otherwise never return to a suspended primary.
func (c *confirmer) watchSuccessors(ctx context.Context) {
	interval := c.ttl / confirmationsPerLease
	for clock.Sleep(ctx, interval) {
		began := clock.SinceBoot() // before the requests (S5)
		awaited, successors := c.awaited.Load(), c.login.Load().Successors
		if awaited == nil || began-awaited.began < interval || len(successors.Servers) == 0 {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, c.ttl/2)
		err := successors.checkFollowing(limited, *awaited)
		cancel()
		if errors.Is(err, errReplaced) {
			c.logger.Warn().Err(err).Msg("this primary has been replaced")
			return
		}
		if err == nil {
			c.report(ctx, began)
		}
	}
}

// checkFollowing returns nil if every server is of the system of a write, and on no later timeline.
func (s Successors) checkFollowing(ctx context.Context, w write) error {
	for _, server := range s.Servers {
		system, timeline, err := identify(ctx, server, s.Password)
		if err != nil {
			return err
		}
		if system != pg.SystemID(w.system).String() {
			return fmt.Errorf("%s has the system identifier %s", server["host"], system)
		}
		if timeline > w.timeline {
			return fmt.Errorf("%w: %s has timeline %d", errReplaced, server["host"], timeline)
		}
	}
	return nil
}

func identify(ctx context.Context, server pg.Conninfo, password string) (system string, _ pg.Timeline, _ error) {
	config, err := replication.Config(server, password)
	if err != nil {
		return "", 0, err
	}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return "", 0, err
	}
	defer conn.Close(ctx)
	row, err := replication.QueryRow(ctx, conn, "IDENTIFY_SYSTEM", 2)
	if err != nil {
		return "", 0, err
	}
	timeline, err := strconv.ParseUint(row[1], 10, 32)
	return row[0], pg.Timeline(timeline), err
}
