package take

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// renamedFunctionsMajor is the first major version with pg_backup_start and pg_backup_stop.
const renamedFunctionsMajor = 15

// source is the session that holds the server in backup mode. The server aborts the backup and drops its slot when the
// session ends. A source is not safe for concurrent use, but its fields do not change.
type source struct {
	conn    *pgx.Conn
	major   int
	version string // without the distribution's suffix
	dataDir string
	// tablespaceDir is the name of the directory that this version uses within a tablespace.
	tablespaceDir string
	systemID      pg.SystemID
	segmentSize   int64 // bytes of a WAL segment
	pageSize      int
	segmentPages  uint32 // pages in a full file of a relation
	checksums     bool   // data_checksums
	isStandby     bool
}

// position is the WAL position of the start of a backup.
type position struct {
	lsn      pg.LSN
	timeline pg.Timeline
}

// slotName is an expression for the name of the session's slot. It must not begin with ram_, because ramd drops slots with
// that prefix unless they belong to a cluster member.
const slotName = "('backup_' || pg_backend_pid())::name"

// connect opens the session and identifies the server.
func (o Options) connect(ctx context.Context) (*source, error) {
	conn, err := o.Connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect to PostgreSQL for a base backup: %w", err)
	}
	s := &source{conn: conn}
	if err := s.prepare(ctx, o.SystemID); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

const identityQuery = `
SELECT current_setting('data_directory'), s.catalog_version_no, s.system_identifier, i.bytes_per_wal_segment,
	i.database_block_size, i.blocks_per_segment, current_setting('data_checksums') = 'on', pg_is_in_recovery()
FROM pg_control_system() s, pg_control_init() i`

func (s *source) prepare(ctx context.Context, cluster pg.SystemID) error {
	text := s.conn.PgConn().ParameterStatus("server_version")
	version, err := pg.ParseVersion("postgres (PostgreSQL) " + text)
	if err != nil {
		return fmt.Errorf("the server reports an unknown version: server_version is %q", text)
	}
	s.major, s.version = version.Major, version.Text
	// Paths need not be valid text. With this encoding, the server returns their bytes unchanged.
	if _, err := s.conn.Exec(ctx, "SET client_encoding = SQL_ASCII"); err != nil {
		return fmt.Errorf("identify the server: %w", err)
	}
	var catalogVersion, systemID int64
	err = s.conn.QueryRow(ctx, identityQuery).
		Scan(&s.dataDir, &catalogVersion, &systemID, &s.segmentSize, &s.pageSize, &s.segmentPages, &s.checksums, &s.isStandby)
	if err != nil {
		return fmt.Errorf("identify the server: %w", err)
	}
	s.tablespaceDir, s.systemID = fmt.Sprintf("PG_%d_%d", s.major, catalogVersion), pg.SystemID(systemID)
	if s.systemID != cluster {
		return fmt.Errorf("the server in %s has system identifier %s, but the cluster has %s: it belongs to another "+
			"cluster; check the node's data directory", s.dataDir, s.systemID, cluster)
	}
	return nil
}

// close ends the session. It may be called repeatedly.
func (s *source) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.conn.Close(ctx)
}

// start puts the server into backup mode, after an immediate checkpoint, and creates a temporary slot that retains the WAL.
func (s *source) start(ctx context.Context, label string) (start position, err error) {
	// A slot begins at the previous checkpoint, so the backup's own checkpoint could exceed max_slot_wal_keep_size. The
	// function below also holds a snapshot while it waits, which on a standby would delay replay and end in a recovery
	// conflict. This command has no snapshot, and leaves the function little to wait for.
	if _, err := s.conn.Exec(ctx, "CHECKPOINT"); err != nil {
		return start, fmt.Errorf("begin the backup: %w", err)
	}
	if _, err := s.conn.Exec(ctx, "SELECT pg_create_physical_replication_slot("+slotName+", true, true)"); err != nil {
		return start, fmt.Errorf("create a replication slot: %w", err)
	}
	call := "pg_backup_start($1, true)"
	if s.major < renamedFunctionsMajor {
		call = "pg_start_backup($1, true, false)"
	}
	if err := s.conn.QueryRow(ctx, "SELECT "+call, label).Scan(&start.lsn); err != nil {
		return start, fmt.Errorf("begin the backup: %w", err)
	}
	// Only the label has the timeline of the start, and stop returns the label. stop therefore confirms this value.
	if err := s.conn.QueryRow(ctx, "SELECT timeline_id FROM pg_control_checkpoint()").Scan(&start.timeline); err != nil {
		return start, fmt.Errorf("begin the backup: %w", err)
	}
	return start, nil
}

const stateQuery = `
SELECT r, CASE WHEN r THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
	current_setting('data_checksums') = 'on'
FROM pg_is_in_recovery() r`

// poll returns the position up to which the server's WAL is complete. It returns an error if the backup cannot succeed
// anymore.
func (s *source) poll(ctx context.Context) (walEnd pg.LSN, err error) {
	var isStandby, checksums bool
	if err := s.conn.QueryRow(ctx, stateQuery).Scan(&isStandby, &walEnd, &checksums); err != nil {
		return 0, fmt.Errorf("check the backup's session: %w", err)
	}
	if isStandby != s.isStandby {
		return 0, errors.New("the standby was promoted during the backup; take another backup")
	}
	if checksums != s.checksums {
		return 0, errors.New("data_checksums was changed during the backup; take another backup")
	}
	return walEnd, nil
}

// releaseWAL lets the server remove the WAL before a position. It fails if the server has invalidated the slot, so it
// also proves that the WAL was still in place when it was read.
func (s *source) releaseWAL(ctx context.Context, before pg.LSN) error {
	_, err := s.conn.Exec(ctx, "SELECT pg_replication_slot_advance("+slotName+", $1::text::pg_lsn)", before.String())
	if err != nil {
		return fmt.Errorf("advance the backup's replication slot: %w", err)
	}
	return nil
}

// ending is the result of pg_backup_stop.
type ending struct {
	lsn                  pg.LSN
	label, tablespaceMap []byte
}

// stop ends backup mode, and checks that the backup has stayed on the timeline of start. It does not wait for WAL archiving,
// for which a standby could wait forever.
func (s *source) stop(ctx context.Context, start position) (end ending, err error) {
	call := "pg_backup_stop(false)"
	if s.major < renamedFunctionsMajor {
		call = "pg_stop_backup(false, false)"
	}
	row := s.conn.QueryRow(ctx, "SELECT lsn, labelfile, spcmapfile FROM "+call)
	if err := row.Scan(&end.lsn, &end.label, &end.tablespaceMap); err != nil {
		return end, fmt.Errorf("end the backup: %w", err)
	}
	if err := s.checkTimeline(ctx, start.timeline); err != nil {
		return end, err
	}
	label, err := parseBackupLabel(string(end.label))
	if err != nil {
		return end, err
	}
	if label != (backupLabel{start: start, fromStandby: s.isStandby}) {
		return end, fmt.Errorf("%w: backup_label shows the start %s on timeline %d, but the server reported %s on %d; "+
			"take another backup", errTimelineChanged, label.start.lsn, label.start.timeline, start.lsn, start.timeline)
	}
	return end, nil
}

// checkTimeline returns an error unless the server is still on a timeline. pg_backup_stop notices neither a promotion that is
// still in progress, nor a standby that has followed a new timeline. Both show in min_recovery_end_timeline, which is zero on
// a primary.
func (s *source) checkTimeline(ctx context.Context, want pg.Timeline) error {
	const query = "SELECT greatest(c.timeline_id, r.min_recovery_end_timeline) FROM pg_control_checkpoint() c, pg_control_recovery() r"
	var timeline pg.Timeline
	if err := s.conn.QueryRow(ctx, query).Scan(&timeline); err != nil {
		return fmt.Errorf("end the backup: %w", err)
	}
	// The role is checked second, because the end of a promotion resets min_recovery_end_timeline.
	if _, err := s.poll(ctx); err != nil {
		return err
	}
	if timeline != want {
		return fmt.Errorf("%w: it began on timeline %d and ended on %d; take another backup", errTimelineChanged, want, timeline)
	}
	return nil
}
