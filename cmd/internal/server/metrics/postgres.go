package metrics

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
)

// AddStatistics adds PostgreSQL's statistics under ramd's names and under the names of postgres_exporter
// (https://github.com/prometheus-community/postgres_exporter), which existing dashboards and alerts use. The metrics
// with ramd's names are added to own, which must have the labels "cluster" and "node".
//
// If statistics is empty, only pg_up is added, so that alerts can still detect a stopped server.
func AddStatistics(page *Page, own Set, s pg.Server, statistics []instance.Statistic) {
	if s.State == "" {
		return // not observed yet
	}
	server := page.With()
	server.Flag("pg_up", "1 if PostgreSQL is running and responding.", s.State == pg.ServerRunning)
	if len(statistics) == 0 {
		return
	}
	connections, transactions := 0.0, 0.0
	version := fmt.Sprintf("%d.%d", s.Version/10000, s.Version%10000)
	page.With("short_version", version).Gauge("pg_static", "The version of PostgreSQL.", 1)
	server.Gauge("pg_postmaster_start_time_seconds", "Unix time at which PostgreSQL started.",
		float64(s.StartedAt.UnixMilli())/1000)
	server.Flag("pg_replication_is_replica", "1 if PostgreSQL is a standby.", s.Recovery)
	for _, name := range slices.Sorted(maps.Keys(s.DatabaseSizes)) {
		server.With("datname", name).Gauge("pg_database_size_bytes",
			"The size of a database. Absent if PostgreSQL takes too long to read it.", float64(s.DatabaseSizes[name]))
	}
	for _, row := range statistics {
		set := server
		if row.Database != "" {
			set = set.With("datname", row.Database)
		}
		switch row.View {
		case "pg_stat_database":
			connections += row.Values["numbackends"]
			transactions += row.Values["xact_commit"] + row.Values["xact_rollback"]
		case "pg_stat_activity":
			set = set.With("state", row.Kind)
		case "pg_locks":
			set = set.With("mode", strings.ToLower(row.Kind))
		}
		for _, column := range slices.Sorted(maps.Keys(row.Values)) {
			help := fmt.Sprintf("%s of PostgreSQL's view %s.", column, row.View)
			switch {
			case column == "datid":
				// The database's OID is not a measurement.
			case row.View == "pg_database_wraparound": // the exporter's name ends in _seconds
				set.Gauge(row.View+"_"+column+"_seconds", "Age of the oldest unfrozen ID, in IDs rather than seconds.",
					row.Values[column])
			case row.View == "pg_stat_bgwriter", row.View == "pg_stat_checkpointer":
				set.Counter(row.View+"_"+column+"_total", help, row.Values[column])
			default:
				set.Gauge(row.View+"_"+column, help, row.Values[column])
			}
		}
	}
	own.Gauge("ramd_postgresql_connections_total", "Sessions in all databases.", connections)
	own.Counter("ramd_postgresql_queries_total",
		"Completed transactions in all databases. PostgreSQL does not count individual statements.", transactions)
}
