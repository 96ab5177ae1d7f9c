// Package basebackup takes a backup of the local server by the cheapest method that is safe. Package backups chooses the
// parent and the method, and package take copies the blocks.
package basebackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/backups"
)

// Request describes a backup.
type Request struct {
	// Server is the running server.
	Server *instance.Instance
	// Primary is the address of the primary if the server is a standby, and otherwise nil.
	Primary pg.Conninfo
	// Earliest is the lowest position at which the backup of a standby may begin. It may be zero.
	Earliest pg.LSN
	// Name is the last part of the backup's ID.
	Name string
	// Existing lists the backups in the repository, oldest first.
	Existing []backup.Entry
	// Full forces a full backup, which reuses no blocks.
	Full bool
	// SummariesRequested permits WAL summaries on a release that has pg.DefectWALSummaries.
	SummariesRequested bool
	// Options are passed to take.Take, with the server, the ID, the parent and the method filled in.
	Options take.Options
}

// Result is a published backup.
type Result struct {
	backup.Entry
	// Fallback is the reason why a server that supports WAL summaries had all its pages read. It may be empty.
	Fallback string
}

// Take takes and publishes a backup. It returns an error if a query of the server or take.Take fails. If the WAL
// summaries are unusable, it retries once without them.
func (r Request) Take(ctx context.Context) (Result, error) {
	r.Options.ScratchDir = filepath.Dir(r.Server.DataDir())
	r.Options.Connect, r.Options.User = r.connect, r.Server.SystemUser()
	fallback, err := r.prepare(ctx)
	if err != nil {
		return Result{}, fmt.Errorf("prepare the server for a backup: %w", err)
	}
	entry, err := r.takeWithRetries(ctx)
	if errors.Is(err, take.ErrSummaries) && ctx.Err() == nil {
		fallback = take.SummariesReason(err)
		r.Options.Summaries, r.Options.Descendant = nil, 0 // rely only on the content of pages
		entry, err = r.takeWithRetries(ctx)
	}
	return Result{Entry: entry, Fallback: fallback}, err
}

// connect opens the backup's session. On a primary, that is always in pg.Database, because a session in template1 blocks
// CREATE DATABASE, and one in any other database keeps its owner from renaming it.
func (r *Request) connect(ctx context.Context) (*pgx.Conn, error) {
	conn, err := r.Server.Sessions.Connect(ctx)
	if err != nil {
		return nil, err
	}
	// A standby cannot create a database, and a session in its template1 blocks no statement.
	if r.Primary != nil || conn.Config().Database == pg.Database {
		return conn, nil
	}
	session.Close(conn)
	// The agent repairs the database too. The repair here can fail because that one was faster, so only the login decides.
	repairErr := r.Server.Roles.EnsureDatabase(ctx)
	conn, err = r.Server.Sessions.ConnectTo(ctx, pg.Database)
	if err != nil {
		return nil, errors.Join(repairErr, err)
	}
	return conn, nil
}

// checkpointTimeout is how long a standby waits for a checkpoint that would only make the backup cheaper.
const checkpointTimeout = time.Minute

// prepare chooses the parent and the method, and brings the server into the state that they require. fallback is as in
// Result.
func (r *Request) prepare(ctx context.Context) (fallback string, err error) {
	server := r.Server.Replication
	if r.Primary != nil {
		// A standby's backup begins at its last restartpoint, which must be on the current timeline.
		if err := server.AwaitRestartpoint(ctx, r.Primary, r.Earliest); err != nil {
			return "", err
		}
	}
	if r.Full {
		return "", nil
	}
	source, err := r.source(ctx)
	if err != nil {
		return "", err
	}
	parent, ok := r.chooseParent(source)
	if !ok {
		return "", nil
	}
	if parent.IsAncestorOf(source) {
		if source, err = r.catchUp(ctx, parent, source); err != nil {
			return "", err
		}
	}
	// Pages may be compared by their LSNs only if the server's history includes all WAL of the parent.
	if parent.IsAncestorOf(source) && source.BlockSize == blocks.Size {
		r.Options.Descendant = source.History.Timeline
	}
	method := backups.ChooseMethod(parent, source, source.Redo)
	if method.UseSummaries {
		r.Options.Summaries = &take.Summaries{Covering: r.summariesSince(parent), Open: opener(r.Server)}
	}
	return method.Fallback, nil
}

func (r *Request) source(ctx context.Context) (pg.BackupSource, error) {
	source, err := r.Server.Replication.BackupSource(ctx)
	source.SummariesRequested = r.SummariesRequested
	return source, err
}

// chooseParent returns the parent of the backup, if there is one, and sets Options.Parent.
func (r *Request) chooseParent(source pg.BackupSource) (backups.Parent, bool) {
	var candidates []backups.Parent
	for _, e := range r.Existing {
		if e.CheckUsable() == nil {
			// A backup is suspect if it has failed verification and the damaged objects were not identified.
			v := e.Verification
			candidates = append(candidates, backups.Parent{
				CatalogBackup: repositories.CatalogEntry(e, wal.ClusterHistory{}), Checksums: e.Checksums,
				OtherCluster: e.ClusterID != r.Options.ClusterID,
				Suspect:      v != nil && !v.OK && v.Fault != backup.FaultObjects,
			})
		}
	}
	parent, ok := backups.ChooseParent(candidates, source)
	if ok {
		r.Options.Parent = &r.Existing[slices.IndexFunc(r.Existing, func(e backup.Entry) bool { return e.ID == parent.ID })]
	}
	return parent, ok
}

// catchUp waits until a new backup would start at or after the end of its parent, and until the WAL before that
// position is summarized. It returns the updated state of the server. Both waits are best effort, so neither condition
// is guaranteed.
func (r *Request) catchUp(ctx context.Context, parent backups.Parent, source pg.BackupSource) (_ pg.BackupSource, err error) {
	server := r.Server.Replication
	if r.Primary != nil && source.Redo < parent.StopLSN {
		limited, cancel := context.WithTimeout(ctx, checkpointTimeout)
		defer cancel()
		if err := server.AwaitRestartpoint(limited, r.Primary, parent.StopLSN); err != nil {
			r.Options.Logger.Info().Err(err).Msg("continuing without a checkpoint that follows the previous backup")
		}
		if source, err = r.source(ctx); err != nil {
			return source, err
		}
	}
	// There is no need to wait for summaries that the backup cannot use.
	if backups.CheckSummarizable(parent, source) != nil {
		return source, nil
	}
	if err := server.AwaitSummaries(ctx, source.Redo); err != nil {
		return source, err
	}
	return r.source(ctx)
}

// summariesSince returns the function for take.Summaries.Covering. It chooses the method again, because the backup's own
// checkpoint has added summaries and the server may have been promoted.
func (r *Request) summariesSince(parent backups.Parent) func(context.Context, pg.Timeline, pg.LSN) ([]pg.WALSummary, error) {
	return func(ctx context.Context, timeline pg.Timeline, start pg.LSN) ([]pg.WALSummary, error) {
		if err := r.Server.Replication.AwaitSummaries(ctx, start); err != nil {
			return nil, err
		}
		source, err := r.source(ctx)
		if err != nil {
			return nil, err
		}
		if source.History.Timeline != timeline {
			return nil, fmt.Errorf("the server has left timeline %d", timeline)
		}
		method := backups.ChooseMethod(parent, source, start)
		if !method.UseSummaries {
			return nil, errors.New(method.Fallback)
		}
		return method.Summaries, nil
	}
}

// maxAttempts limits the attempts of a backup that ends in a recovery conflict or in doubt.
const maxAttempts = 3

// takeWithRetries repeats a backup after a recovery conflict, or if its result is in doubt. Each attempt reuses the blocks of
// the earlier ones. The last doubtful attempt fails too, because retention would delete good backups in its favor (S7).
func (r *Request) takeWithRetries(ctx context.Context) (backup.Entry, error) {
	for attempt := 1; ; attempt++ {
		entry, err := r.takeWithNewID(ctx)
		isInDoubt := errors.Is(err, take.ErrDoubt)
		mayPass := isInDoubt || take.IsRecoveryConflict(err)
		if !mayPass || attempt == maxAttempts {
			return entry, err
		}
		r.Options.Logger.Warn().Err(err).Msg("repeating the base backup")
		if !isInDoubt {
			continue
		}
		if err := r.skipReplayedWAL(ctx); err != nil {
			return entry, fmt.Errorf("prepare the server for another attempt: %w", err)
		}
	}
}

// skipReplayedWAL makes the next backup of a standby begin after the WAL that it has replayed. That backup could otherwise
// begin at the same restartpoint as the last one, and include the same records.
func (r *Request) skipReplayedWAL(ctx context.Context) error {
	if r.Primary == nil {
		return nil
	}
	server, err := r.Server.Monitor.Probe(ctx, nil)
	if err != nil {
		return err
	}
	return r.Server.Replication.AwaitRestartpoint(ctx, r.Primary, server.ReplayLSN)
}

// maxIDAdvance limits how far the time in an ID may be ahead of the clock.
const maxIDAdvance = time.Minute

// takeWithNewID gives the backup an ID that is unused and sorts after those of recent backups. IDs have a resolution of
// one second, and an incremental backup may take less.
func (r *Request) takeWithNewID(ctx context.Context) (entry backup.Entry, err error) {
	at := time.Now().Truncate(time.Second)
	limit := at.Add(maxIDAdvance)
	for _, e := range r.Existing {
		if other := ident.Started(e.ID); !other.Before(at) && other.Before(limit) {
			at = other.Add(time.Second)
		}
	}
	for ; ; at = at.Add(time.Second) {
		r.Options.ID, err = ident.NewID(at, r.Name)
		if err != nil {
			return entry, err
		}
		if entry, err = take.Take(ctx, r.Options); !errors.Is(err, backup.ErrExists) || at.After(limit) {
			return entry, err
		}
	}
}

func opener(server *instance.Instance) take.OpenFunc {
	return func(path string) (*os.File, error) {
		return server.SystemUser().OpenRegular(filepath.Join(server.DataDir(), path))
	}
}

// Compare compares a sample of an incremental backup with the files of a server, and returns the number of pages that it
// has read. That is zero for a full backup, and if the server is not running or its history does not include the
// backup. Compare returns take.ErrStale if the backup lacks a change that was made since its parent. Only the LSNs of the
// pages are compared.
func Compare(ctx context.Context, server *instance.Instance, r *backup.Repository, e backup.Entry) (pages int, err error) {
	if e.ParentStartLSN == 0 {
		return 0, nil
	}
	source, err := server.Replication.BackupSource(ctx)
	isComparable := err == nil && source.SystemID == e.SystemID && source.BlockSize == blocks.Size
	if !isComparable || !source.History.Contains(e.Timeline, e.StopLSN) {
		return 0, ctx.Err()
	}
	stored, err := blocks.Open(ctx, r, e)
	if err != nil {
		return 0, err
	}
	defer stored.Close()
	stored.ScratchDir = filepath.Dir(server.DataDir())
	return take.Sample{Open: opener(server), Since: e.ParentStartLSN, Start: e.StartLSN, Size: e.Size}.Compare(ctx, stored)
}
