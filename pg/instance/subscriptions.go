package instance

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
)

const (
	// subscriptionErrorsVersion is the first major version with disable_on_error and pg_stat_subscription_stats.
	subscriptionErrorsVersion = 15
	// maxCopyErrors is the number of failed table copies from which a subscription is reported.
	maxCopyErrors = 3
	// maxFailingSubscriptions limits pg.Diagnostics.FailingSubscriptions.
	maxFailingSubscriptions = 10
)

// PostgreSQL does not record why a subscription is disabled, and its counters do not survive a failover. A subscription
// without a slot was detached on purpose. PostgreSQL 19 has renamed the counter.
const subscriptionErrorsQuery = `
SELECT s.oid, format('%I in database %I', s.subname, datname), datname, subenabled,
  coalesce(to_jsonb(stats) ->> 'sync_table_error_count', to_jsonb(stats) ->> 'sync_error_count')::bigint
FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid JOIN pg_stat_subscription_stats stats ON subid = s.oid
WHERE (subenabled OR subdisableonerr AND subslotname IS NOT NULL) AND NOT pg_is_in_recovery() ORDER BY 2`

// subscriptionErrors is a row of subscriptionErrorsQuery.
type subscriptionErrors struct {
	OID            uint32
	Name, Database string
	Enabled        bool
	CopyErrors     int64
}

// stalledSubscriptions describes the subscriptions that lack changes although no apply worker is failing.
func (mon *Monitor) stalledSubscriptions(ctx context.Context, conn *pgx.Conn) (stalled []string, err error) {
	if mon.cfg.Major < subscriptionErrorsVersion {
		return nil, nil
	}
	rows, _ := conn.Query(ctx, subscriptionErrorsQuery)
	subscriptions, err := pgx.CollectRows(rows, pgx.RowToStructByPos[subscriptionErrors])
	if err != nil {
		return nil, err
	}
	// PostgreSQL's counter of failed table copies is cumulative. resolved holds its value at the time when a
	// subscription last had all its tables, and only the failures since then count.
	resolved := make(map[uint32]int64, len(subscriptions))
	for _, s := range subscriptions {
		resolved[s.OID] = min(mon.resolvedCopyErrors[s.OID], s.CopyErrors) // the counter may have been reset
		switch {
		case !s.Enabled:
			stalled = append(stalled, s.Name+" is disabled, and has disable_on_error")
		case s.CopyErrors-resolved[s.OID] < maxCopyErrors:
		case mon.hasCopiedAllTables(ctx, s):
			resolved[s.OID] = s.CopyErrors
		default:
			stalled = append(stalled, s.Name+" has repeatedly failed to copy a table")
		}
	}
	mon.resolvedCopyErrors = resolved
	return stalled, nil
}

// hasCopiedAllTables reports whether all tables of a subscription are known to be synchronized.
func (mon *Monitor) hasCopiedAllTables(ctx context.Context, s subscriptionErrors) (copied bool) {
	conn, err := mon.sessions.ConnectTo(ctx, s.Database)
	if err != nil {
		return false
	}
	defer session.Close(conn)
	const query = "SELECT NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srsubid = $1 AND srsubstate NOT IN ('s', 'r'))"
	return conn.QueryRow(ctx, query, s.OID).Scan(&copied) == nil && copied
}
