package instance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/history"
)

// cachedFacts are the results of slow queries, which are not repeated for each probe.
type cachedFacts struct {
	// settings are refreshed after a configuration reload, when the caller requests other names, and at settingsDue.
	settings    map[string]string
	names       []string
	loadedAt    time.Time
	settingsDue time.Time

	// The facts from pending to oldestWAL are read together with the settings. After a reload they are postponed on a
	// standby that is not streaming, because it may be about to be promoted and must not be delayed. pendingOf is the
	// value of loadedAt when they were read.
	pending      []string
	libraryStart []string
	defaults     pg.StandbyMinimum
	pendingOf    time.Time
	transactions pg.Transactions
	oldestWAL    pg.LSN
	// switchPoint is the position at which timeline switchPointOf branched off from its parent.
	switchPoint   pg.LSN
	switchPointOf pg.Timeline
}

const settingsInterval = 10 * time.Second

// These queries work in all versions since 13. serverQuery must check whether a standby has read all WAL before it
// reads the position, or an earlier position could be reported as final.
const (
	serverQuery = `
SELECT s.r, pg_postmaster_start_time(), pg_conf_load_time(),
  CASE WHEN NOT s.r THEN pg_current_wal_flush_lsn() END,
  CASE WHEN s.r THEN pg_last_wal_receive_lsn() END,
  CASE WHEN s.r THEN pg_last_wal_replay_lsn() END,
  CASE WHEN s.r THEN pg_is_wal_replay_paused() ELSE false END,
  CASE WHEN s.r THEN coalesce(w.received_tli, ` + standbyTimelineExpression + `)
       ELSE ('x' || substr(pg_walfile_name(pg_current_wal_flush_lsn()), 1, 8))::bit(32)::int END,
  coalesce(w.status, ''), coalesce(w.sender_host, ''), coalesce(w.sender_port, 0), coalesce(w.slot_name, ''), coalesce(w.received_tli, 0),
  s.complete, current_setting('server_version_num')::int, CASE WHEN s.r THEN pg_last_xact_replay_timestamp() END,
  coalesce(w.pid, 0), CASE WHEN s.r AND w.received_tli IS NULL THEN ` + namedTimelineExpression + ` ELSE 0 END
FROM (SELECT pg_is_in_recovery() AS r, CASE WHEN pg_is_in_recovery() THEN ` + completeExpression + ` ELSE false END AS complete OFFSET 0) s
LEFT JOIN pg_stat_wal_receiver w ON true`

	// This query reads pg_stat_activity only on a standby.
	startupQuery = `
SELECT pid, coalesce(wait_event, ''), coalesce(wait_event_type, '')
FROM pg_stat_activity WHERE backend_type = 'startup' AND (SELECT pg_is_in_recovery())`

	sendersQuery = `
SELECT application_name, coalesce(state, ''), coalesce(sync_state, ''), sent_lsn, flush_lsn, replay_lsn,
  coalesce(extract(epoch FROM replay_lag), 0)::float8
FROM pg_stat_replication ORDER BY application_name, pid`

	// The columns two_phase and failover were added in PostgreSQL 14 and 17. A logical slot is listed as soon as its
	// creation begins, but has no confirmed position until that has succeeded.
	slotsQuery = `
SELECT slot_name, active, restart_lsn, coalesce(wal_status, ''), slot_type = 'logical', coalesce(plugin, ''),
  confirmed_flush_lsn, coalesce(database, ''),
  plugin IS NOT NULL AND to_jsonb(s) @> '{"two_phase": true}', plugin IS NOT NULL AND to_jsonb(s) @> '{"failover": true}'
FROM pg_replication_slots s WHERE NOT temporary AND (slot_type = 'physical' OR confirmed_flush_lsn IS NOT NULL)
ORDER BY slot_name`

	settingsQuery = `SELECT n, current_setting(n, true) FROM unnest($1::text[]) n`

	// If a setting was added to a file and removed again before a restart, PostgreSQL still reports it as pending. The
	// query excludes such settings: the server already runs with the default, so a restart would change nothing.
	// The second column has the settings of libraries that need a restart.
	pendingQuery = `
SELECT coalesce(array_agg(name ORDER BY name) FILTER (WHERE pending_restart AND NOT (source = 'default'
    AND NOT EXISTS (SELECT FROM pg_file_settings f WHERE lower(f.name) = lower(s.name)))), '{}'),
  array_agg(lower(name) ORDER BY name) FILTER (WHERE context = 'postmaster' AND name LIKE '%.%')
FROM pg_settings s`

	// These are the fields of pg.StandbyMinimum.
	defaultsQuery = `
SELECT max(boot_val::bigint) FILTER (WHERE name = 'max_connections'), max(boot_val::bigint) FILTER (WHERE name = 'max_locks_per_transaction'),
  max(boot_val::bigint) FILTER (WHERE name = 'max_prepared_transactions'), max(boot_val::bigint) FILTER (WHERE name = 'max_wal_senders'),
  max(boot_val::bigint) FILTER (WHERE name = 'max_worker_processes')
FROM pg_settings
WHERE name IN ('max_connections', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_wal_senders', 'max_worker_processes')`

	segmentsQuery = `
SELECT array_agg(name), (SELECT setting::bigint FROM pg_settings WHERE name = 'wal_segment_size')
FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'`

	// Only client sessions are considered, because the WAL sender of pg_basebackup also has an open transaction.
	// Package recount repeats an interrupted command, so its sessions are of no concern either.
	transactionsQuery = `
SELECT coalesce(a.pid, 0), coalesce(a.usename, ''), coalesce(extract(epoch FROM clock_timestamp() - a.xact_start), 0)::float8,
  p.number, coalesce(extract(epoch FROM clock_timestamp() - p.first), 0)::float8, coalesce(p.owner, '')
FROM (SELECT count(*) AS number, min(prepared) AS first, (array_agg(owner::text ORDER BY prepared))[1] AS owner FROM pg_prepared_xacts) p
LEFT JOIN (SELECT pid, usename, xact_start FROM pg_stat_activity
           WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND application_name <> 'ramd-recount'
             AND pid <> pg_backend_pid()
           ORDER BY xact_start LIMIT 1) a ON true`
)

// query reads the state of the server through the cached session, which stays open between probes.
// names lists the settings to read. The caller must hold the lock of that session.
func (mon *Monitor) query(ctx context.Context, names []string) (pg.Server, error) {
	m := &mon.sessions.cached
	var server pg.Server
	var details serverDetails
	batch := &pgx.Batch{}
	batch.Queue(serverQuery).QueryRow(func(row pgx.Row) (err error) {
		server, details, err = scanServer(row)
		return err
	})
	var startup startupSample
	batch.Queue(startupQuery).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&startup.pid, &startup.event, &startup.eventType}, func() error { return nil })
		return err
	})
	// The first batch of a session prepares the statements. After that a batch is one round
	// trip.
	batch.Queue(sendersQuery).Query(func(rows pgx.Rows) (err error) {
		server.Senders, err = pgx.CollectRows(rows, scanSender)
		return err
	})
	batch.Queue(slotsQuery).Query(func(rows pgx.Rows) (err error) {
		server.Slots, server.LogicalSlots, err = scanSlots(rows)
		return err
	})
	if err := m.conn.SendBatch(ctx, batch).Close(); err != nil {
		return pg.Server{}, err
	}
	received := details.received
	if server.Recovery {
		timeline, err := mon.newestTimeline(ctx, server.Timeline, details.namedTimeline)
		if err != nil {
			return pg.Server{}, err
		}
		server.Timeline = timeline
		position := standbyPosition{startup.pid, server.Timeline, server.ReplayLSN, server.Receiver.Streaming()}
		// The result is zero unless the standby has replayed WAL beyond the point at which the received timeline
		// branches off.
		divergedTimeline, err := mon.divergedOn(ctx, m.conn, position)
		if err != nil {
			return pg.Server{}, err
		}
		if divergedTimeline != 0 {
			// The WAL that it receives does not continue its data.
			server.Timeline = divergedTimeline
			server.LSN = server.ReplayLSN
			server.Receiver = nil
			received = server.ReplayLSN
		}
		startup.received, startup.replayed = received, server.ReplayLSN
		server.ReplayWait, server.ReplayWaitFor = mon.replayWait(ctx, startup)
	}
	// A standby that is not streaming may be about to be promoted, so its probe omits the slow queries.
	urgent := server.Recovery && !server.Receiver.Streaming()
	if urgent && startup.event == delayWaitEvent { // this can last for hours, and no promotion is imminent
		server.ReplayPending = true
		urgent = false
	}
	if urgent {
		// A failover needs to determine whether the remaining WAL can be replayed, or is damaged.
		if err := mon.inspectReplay(ctx, &server, received); err != nil {
			return pg.Server{}, err
		}
	}
	err := m.refreshSettings(ctx, names, details.loadedAt, urgent, mon.oldestWALOf(server))
	if err != nil {
		return pg.Server{}, err
	}
	pid, _ := mon.process.postmaster()
	if !urgent {
		m.size.refresh(ctx, m.conn, server.LSN)
	}
	// programs compares the running binaries with the installed ones, to detect a package upgrade.
	if !urgent || m.programs.IsOverdue(mon.Runner(), pid) {
		m.programs.Refresh(ctx, mon.Runner(), pid, m.conn.PgConn().ParameterStatus("server_version"))
	}
	server.Settings, server.PendingRestart = m.slow.settings, m.slow.pending
	server.Defaults, server.LibraryStartSettings = m.slow.defaults, m.slow.libraryStart
	server.OldestWAL, server.Transactions = m.slow.oldestWAL, m.slow.transactions
	server.Binaries = m.programs.Of(pid)
	server.Size, server.DatabaseSizes = m.size.bytes, m.size.byDatabase
	if server.Recovery {
		if !urgent {
			mon.warmUp(ctx)
		}
		return server, nil
	}
	server.SwitchPoint, err = m.timelineSwitchPoint(mon.dir.User, mon.cfg.DataDir, server.Timeline)
	return server, err
}

// serverDetails has the columns of serverQuery that are not part of pg.Server.
type serverDetails struct {
	received      pg.LSN
	loadedAt      time.Time   // of the configuration
	namedTimeline pg.Timeline // zero except on a standby without a WAL receiver
}

func scanServer(row pgx.Row) (server pg.Server, details serverDetails, err error) {
	var flushed pg.LSN
	var receiver pg.WALReceiver
	var receiverPID int
	var replayedAt *time.Time
	err = row.Scan(&server.Recovery, &server.StartedAt, &details.loadedAt, &flushed, &details.received, &server.ReplayLSN,
		&server.ReplayPaused, &server.Timeline,
		&receiver.Status, &receiver.Host, &receiver.Port, &receiver.Slot, &receiver.Timeline, &server.AllWALRead,
		&server.Version, &replayedAt, &receiverPID, &details.namedTimeline)
	server.LSN = max(flushed, details.received, server.ReplayLSN)
	if replayedAt != nil {
		server.ReplayedAt = *replayedAt
	}
	if receiver.Status != "" {
		receiver.Blocked = isBlocked(receiverPID)
		server.Receiver = &receiver
	}
	return server, details, err
}

// isBlocked reports whether a process is stopped, or waits for a disk. See "state" in proc_pid_stat(5).
func isBlocked(pid int) bool {
	stat, err := processStat(pid)
	if err != nil {
		return false
	}
	return stat.State == "T" || stat.State == "t" || stat.State == "D"
}

func scanSender(row pgx.CollectableRow) (s pg.WALSender, err error) {
	var lag float64 // in seconds
	err = row.Scan(&s.Application, &s.State, &s.SyncState, &s.SentLSN, &s.FlushLSN, &s.ReplayLSN, &lag)
	s.ReplayLag = time.Duration(lag * float64(time.Second))
	return s, err
}

func scanSlots(rows pgx.Rows) (physical, logical []pg.Slot, err error) {
	var s pg.Slot
	var isLogical bool
	physical = []pg.Slot{}
	columns := []any{
		&s.Name, &s.Active, &s.RestartLSN, &s.WALStatus, &isLogical, &s.Plugin, &s.ConfirmedLSN, &s.Database, &s.TwoPhase, &s.Failover,
	}
	_, err = pgx.ForEachRow(rows, columns, func() error {
		if isLogical {
			logical = append(logical, s)
		} else {
			physical = append(physical, s)
		}
		return nil
	})
	return physical, logical, err
}

// refreshSettings rereads the settings and other cached facts if they are due or the configuration has been reloaded.
// If urgent is set, it postpones the slowest queries.
func (m *cachedSession) refreshSettings(
	ctx context.Context, names []string, loadedAt time.Time, urgent bool, oldest oldestWALFunc,
) error {
	s := &m.slow
	due := s.settings == nil || !slices.Equal(names, s.names) || !time.Now().Before(s.settingsDue)
	if due || !loadedAt.Equal(s.loadedAt) {
		if err := m.readSettings(ctx, names); err != nil {
			return err
		}
		s.names, s.loadedAt = slices.Clone(names), loadedAt
	}
	// A reload changes which settings await a restart. That query is slow, so an urgent observation omits it.
	rereadsAfterReload := !loadedAt.Equal(s.pendingOf) && !urgent
	if due || rereadsAfterReload {
		if err := m.readPending(ctx, oldest); err != nil {
			return err
		}
		s.pendingOf, s.settingsDue = loadedAt, time.Now().Add(settingsInterval)
	}
	return nil
}

func (m *cachedSession) readSettings(ctx context.Context, names []string) error {
	rows, _ := m.conn.Query(ctx, settingsQuery, names)
	settings := make(map[string]string, len(names))
	var name string
	var value *string
	_, err := pgx.ForEachRow(rows, []any{&name, &value}, func() error {
		if value != nil { // NULL for a setting that this version does not have
			settings[name] = *value
		}
		return nil
	})
	if err != nil {
		return err
	}
	m.slow.settings = settings
	return nil
}

// readPending reads the slowest of the cached facts: the settings that await a restart, the built-in defaults, the
// oldest transactions and the oldest WAL. It keeps the previous oldestWAL if oldest returns zero.
func (m *cachedSession) readPending(ctx context.Context, oldest oldestWALFunc) error {
	var pending, libraryStart []string
	var segments []string
	var segmentSize int64
	var transactions pg.Transactions
	batch := &pgx.Batch{}
	batch.Queue(pendingQuery).QueryRow(func(row pgx.Row) error { return row.Scan(&pending, &libraryStart) })
	defaults := m.slow.defaults
	if defaults == (pg.StandbyMinimum{}) { // constant while the server runs
		batch.Queue(defaultsQuery).QueryRow(func(row pgx.Row) error {
			return row.Scan(&defaults.MaxConnections, &defaults.MaxLocksPerTransaction, &defaults.MaxPreparedTransactions,
				&defaults.MaxWALSenders, &defaults.MaxWorkerProcesses)
		})
	}
	batch.Queue(segmentsQuery).QueryRow(func(row pgx.Row) error { return row.Scan(&segments, &segmentSize) })
	batch.Queue(transactionsQuery).QueryRow(func(row pgx.Row) (err error) {
		transactions, err = scanTransactions(row)
		return err
	})
	if err := m.conn.SendBatch(ctx, batch).Close(); err != nil {
		return err
	}
	m.slow.pending = pending
	m.slow.libraryStart = libraryStart
	m.slow.defaults = defaults
	m.slow.transactions = transactions
	m.slow.oldestWAL = cmp.Or(oldest(segments, segmentSize), m.slow.oldestWAL)
	return nil
}

// oldestWALFunc returns pg.Server.OldestWAL, given the names of the segments in pg_wal and their size.
type oldestWALFunc func(segments []string, size int64) pg.LSN

// oldestWALOf returns the oldestWALFunc for the server's timeline. That function returns zero if the history is
// unreadable.
func (mon *Monitor) oldestWALOf(server pg.Server) oldestWALFunc {
	return func(segments []string, size int64) pg.LSN {
		h, _, err := history.Read(mon.dir.User, mon.cfg.DataDir, server.Timeline)
		if err != nil {
			return 0
		}
		return h.OldestWAL(segments, server.LSN, size)
	}
}

func scanTransactions(row pgx.Row) (t pg.Transactions, err error) {
	var age, preparedAge float64
	err = row.Scan(&t.PID, &t.User, &age, &t.Prepared, &preparedAge, &t.PreparedBy)
	t.Age, t.PreparedAge = time.Duration(age*float64(time.Second)), time.Duration(preparedAge*float64(time.Second))
	return t, err
}

// segmentStart returns the LSN at which a WAL segment begins. name is the file name without its timeline prefix.
func segmentStart(name string, size int64) (pg.LSN, error) {
	if name == "" {
		return 0, nil
	}
	var high, low uint64
	if _, err := fmt.Sscanf(name, "%8X%8X", &high, &low); err != nil {
		return 0, fmt.Errorf("WAL segment name %q: %w", name, err)
	}
	return pg.LSN(high<<32 + low*uint64(size)), nil
}

// timelineSwitchPoint returns the position at which the timeline of a primary branched off. It reads the history file
// once for each timeline. The result is zero for timeline 1, and if the file is missing.
func (m *cachedSession) timelineSwitchPoint(as sysuser.User, dataDir string, timeline pg.Timeline) (pg.LSN, error) {
	if timeline == m.slow.switchPointOf {
		return m.slow.switchPoint, nil
	}
	if timeline <= 1 {
		return 0, nil
	}
	h, exists, err := history.Read(as, dataDir, timeline)
	if err != nil || !exists {
		return 0, err
	}
	m.slow.switchPoint, m.slow.switchPointOf = h.Begin(), timeline
	return h.Begin(), nil
}

// warmUp runs the queries needed for a failover, once per cached session of a standby. The first execution of a
// statement in a session takes ten times as long as later ones.
func (mon *Monitor) warmUp(ctx context.Context) {
	m := &mon.sessions.cached
	if m.warmedUp == m.conn {
		return
	}
	m.warmedUp = m.conn
	if err := mon.runFailoverQueries(ctx, m.conn); err != nil {
		mon.logger.Debug().Err(err).Msg("could not prepare the session for a failover, which may take a little longer")
	}
}

// runFailoverQueries runs the read-only queries of a failover, and discards their results.
func (mon *Monitor) runFailoverQueries(ctx context.Context, conn *pgx.Conn) error {
	if _, _, err := readConninfoCleared(ctx, conn); err != nil {
		return err
	}
	if _, err := readWALReaders(ctx, conn); err != nil {
		return err
	}
	if _, err := mon.readEnd(ctx, conn); err != nil {
		return err
	}
	_, err := readPromotionState(ctx, conn)
	return err
}
