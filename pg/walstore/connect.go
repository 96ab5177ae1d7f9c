package walstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/internal/replication"
)

// Source is the primary from which a store receives WAL.
type Source struct {
	// Conninfo includes the application_name by which synchronous_standby_names refers to the store.
	Conninfo pg.Conninfo
	Password string
	// Lookup resolves the host name; nil for the system's resolver.
	Lookup pgconn.LookupFunc
	// Slot is required. It admits one connection at a time, so that the store is never counted twice.
	Slot string
	// A server with another SystemID or Timeline is rejected. Generation is as in pg.StoredWAL.
	SystemID   pg.SystemID
	Timeline   pg.Timeline
	Generation uint64
	// Limit is the maximum size of the segment files.
	Limit pg.Bytes
	// Retention returns the latest known positions of the other copies of this primary's WAL.
	Retention func() pg.WALRetention
	// OnChange is called when the stream begins to work, and when the store becomes complete.
	OnChange func()
}

const (
	// timeout is how long the primary may take to respond, like ram's wal_receiver_timeout.
	timeout = 10 * time.Second
	// promotionPoll is the interval at which a server that is being promoted is queried.
	promotionPoll = 5 * time.Millisecond
	// maxMessage limits protocol messages. PostgreSQL sends at most 128 kB of WAL in one.
	maxMessage = 1 << 20
)

func (src Source) connect(ctx context.Context) (*pgconn.PgConn, error) {
	config, err := replication.Config(src.Conninfo, src.Password)
	if err != nil {
		return nil, err
	}
	config.RequireAuth = pg.SCRAM // even without a password
	if src.Lookup != nil {
		config.LookupFunc = src.Lookup
	}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return conn, err
	}
	conn.Frontend().SetMaxBodyLen(maxMessage)
	return conn, nil
}

// awaitTimeline returns the end of the server's WAL once it is on the expected timeline. Streaming must not begin before
// a promotion, because the WAL sender would keep a flush position from the previous timeline.
func (src Source) awaitTimeline(ctx context.Context, conn *pgconn.PgConn) (pg.LSN, error) {
	for {
		row, err := replication.QueryRow(ctx, conn, "IDENTIFY_SYSTEM", 3)
		if err != nil {
			return 0, err
		}
		timeline, err := strconv.ParseUint(row[1], 10, 32)
		if err != nil || row[0] != src.SystemID.String() || pg.Timeline(timeline) > src.Timeline {
			return 0, fmt.Errorf("the server has system identifier %q and timeline %q instead of %s and %d",
				row[0], row[1], src.SystemID, src.Timeline)
		}
		if pg.Timeline(timeline) == src.Timeline {
			return pg.ParseLSN(row[2])
		}
		time.Sleep(promotionPoll)
	}
}

// identify returns the position, the segment size and the history of the primary, once it is on the expected timeline.
// Timeline 1 has no history file.
func (src Source) identify(ctx context.Context, conn *pgconn.PgConn) (p pg.WALSource, err error) {
	p = pg.WALSource{SystemID: src.SystemID, Generation: src.Generation, History: pg.TimelineHistory{Timeline: 1}}
	p.End, err = src.awaitTimeline(ctx, conn)
	if err != nil {
		return p, err
	}
	p.SegmentSize, err = replication.SegmentSize(ctx, conn)
	if err != nil {
		return p, err
	}
	if conn.ParameterStatus("in_hot_standby") == "on" { // reported since version 14
		return p, errors.New("the server is not a primary")
	}
	if src.Timeline == 1 {
		return p, nil
	}
	history, err := replication.History(ctx, conn, src.Timeline)
	if err != nil {
		return p, err
	}
	p.History, err = pg.ParseTimelineHistory(src.Timeline, history)
	return p, err
}

// fetchHistories returns the history files that a standby within the stored WAL may request: those of all later
// timelines, whether or not they are ancestors.
func fetchHistories(ctx context.Context, conn *pgconn.PgConn, wal pg.StoredWAL) (map[pg.Timeline][]byte, error) {
	const undefinedFile = "58P01"
	files := map[pg.Timeline][]byte{}
	// Timeline is that of End, so this yields the timeline at the start. The first history file is that of timeline 2.
	wal.End = wal.Start
	for t := max(wal.Timeline(), 2); t <= wal.History.Timeline; t++ {
		history, err := replication.History(ctx, conn, t)
		if failure, ok := errors.AsType[*pgconn.PgError](err); ok && failure.Code == undefinedFile {
			// The primary need not have the file of a timeline that is not among its ancestors.
			continue
		}
		if err != nil {
			return nil, err
		}
		files[t] = []byte(history)
	}
	return files, nil
}

// begin prepares the store for the primary's history, and requests the WAL that follows. The caller closes the
// connection.
func (s *Store) begin(ctx context.Context, src Source) (*pgconn.HijackedConn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := src.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) // no effect after Hijack
	primary, err := src.identify(ctx, conn)
	if err != nil {
		return nil, err
	}
	next := control{SegmentSize: primary.SegmentSize, Version: conn.ParameterStatus("server_version")}
	// Resume determines which stored WAL is kept, and s.resume removes the rest.
	next.WAL, err = s.current().WAL.Resume(primary, src.Retention())
	if err != nil {
		return nil, err
	}
	next.Histories, err = fetchHistories(ctx, conn, next.WAL)
	if err != nil {
		return nil, err
	}
	if err := s.resume(next); err != nil {
		return nil, err
	}
	// Do not start a stream if there is still no room for the segment at which the previous one ended.
	if err := s.retryFull(src); err != nil {
		return nil, err
	}
	from, size := next.WAL.End, int64(next.SegmentSize)
	timeline := primary.History.SegmentTimeline(uint64(from)/uint64(size), size)
	if err := replication.Start(conn, src.Slot, from, timeline); err != nil {
		return nil, err
	}
	return conn.Hijack()
}
