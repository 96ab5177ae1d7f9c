package archive

import (
	"context"
	"errors"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
)

// FirstUnarchived returns the name of the first segment that this primary has yet to archive. It has archived all WAL
// before that position, and all history files. The name is empty while a history file is waiting.
//
// It returns an error if the server is not the cluster's running primary, or if pg_wal cannot be read before ctx is done.
func (a *Archive) FirstUnarchived(ctx context.Context) (string, error) {
	// Concurrent callers share one listing, so that a disk that hangs blocks only one thread.
	result := a.positionReads.DoChan("", func() (any, error) { return a.readFirstUnarchived() })
	select {
	case r := <-result:
		return r.Val.(string), r.Err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// readFirstUnarchived implements FirstUnarchived. It lists pg_wal/archive_status, and so may block on a disk.
func (a *Archive) readFirstUnarchived() (string, error) {
	host := a.latest.Observation()
	if host.Server.State != pg.ServerRunning || host.Server.Recovery {
		return "", errors.New("the server is not running as a primary")
	}
	size := int64(host.Data.SegmentSize)
	if host.Data.SystemID != a.env.Record().SystemID || size == 0 {
		return "", errors.New("the data directory is not the cluster's")
	}
	user, err := a.server.PostgresUser()
	if err != nil {
		return "", err
	}
	archived, err := wal.ArchivedUpTo(user, a.server.WALDir(), host.Server.LSN, size)
	// The position is zero while a history file is waiting. The empty name reports that without an error.
	if err != nil || archived == 0 {
		return "", err
	}
	return pg.SegmentName(host.Server.Timeline, uint64(archived)/uint64(size), size), nil
}
