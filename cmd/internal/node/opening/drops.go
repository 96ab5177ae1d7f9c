package opening

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/state"
)

// Drop is a commit that removed the files of tables.
type Drop struct {
	Time time.Time `json:"time"`
	// ToLSN and Prepared are Before and Prepared of wal.Removal.
	ToLSN    pg.LSN `json:"to_lsn"`
	Prepared bool   `json:"prepared,omitempty"`
	// Database and the tables have their names at ToLSN. They are empty if the catalogs were not read.
	DatabaseOID   uint32   `json:"database_oid"`
	Database      string   `json:"database,omitempty"`
	WholeDatabase bool     `json:"whole_database,omitempty"`
	Dropped       []string `json:"dropped,omitempty"`
	Truncated     []string `json:"truncated,omitempty"`
	// Rewritten tables may have lost data too, through a change of type or a truncation in the same transaction.
	Rewritten []string `json:"rewritten,omitempty"`
}

// DropSearch is a search of the archive for drops. It follows the newest timeline, to which a target LSN refers.
type DropSearch struct {
	// Request.Source must be zero.
	Request      Request
	Since, Until time.Time
	// Quick omits the names, and so cannot exclude commits that removed only other files, such as those of an index.
	Quick    bool
	Observer Observer
}

// Run calls found for each drop, the latest first. The Observer is warned of any part of the period that precedes or
// follows the archive, and of names that cannot be read. If WAL is unusable, Run omits the drops from there to the next
// backup, and finally returns an error.
func (s DropSearch) Run(ctx context.Context, found func(Drop)) error {
	parts, scanErr := s.scan(ctx)
	for _, removals := range slices.Backward(parts) {
		if err := s.report(ctx, removals, found); err != nil {
			return err
		}
	}
	return scanErr
}

// report calls found for the drops among removals. It fails only if ctx is done.
func (s DropSearch) report(ctx context.Context, removals wal.Removals, found func(Drop)) error {
	catalogs := catalogReader{search: s}
	for i, commit := range slices.Backward(removals.Commits) {
		drop := Drop{
			Time: commit.Time, ToLSN: commit.Before, Prepared: commit.Prepared,
			DatabaseOID: commit.Database, WholeDatabase: commit.Files == nil,
		}
		if s.Quick {
			found(drop)
			continue
		}
		preceding := removals.Commits[max(i-1, 0)]
		before, after, err := catalogs.around(ctx, commit, preceding.Database)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			s.Observer.warn("could not read the names at LSN %s: %v", commit.Before, err)
			found(drop)
			continue
		}
		drop.compare(before, after, commit.Files, removals.Locked)
		if drop.WholeDatabase || len(drop.Dropped)+len(drop.Truncated)+len(drop.Rewritten) > 0 {
			found(drop)
		}
	}
	return nil
}

// scan reads the WAL of the period. It returns a part for each readable range, in order, even with an error.
func (s DropSearch) scan(ctx context.Context) (parts []wal.Removals, err error) {
	config := repositories.ConfigOf(s.Request.Repository)
	config.Workers = s.Request.Workers
	config.Retry = backup.Retry{For: retryTimeout}
	repository, err := backup.Open(ctx, config)
	if err != nil {
		return nil, err
	}
	defer repository.Close()
	latest, err := choose(ctx, repository, s.Request, Observer{})
	if err != nil {
		return nil, err
	}
	entries, err := s.backups(ctx, latest)
	if err != nil {
		return nil, err
	}
	if first := entries[0].Finished; first.After(s.Since) {
		s.Observer.warn("the search begins at %s, because no backup leads to an earlier time", localTime(first))
	}
	var incomplete error
	for _, entry := range entries {
		if precedesFailure := len(parts) > 0 && entry.StopLSN <= parts[len(parts)-1].End; precedesFailure {
			continue
		}
		removals, err := s.scanFrom(ctx, latest.repository, entry)
		parts = append(parts, removals)
		if err == nil {
			break
		}
		incomplete = errors.Join(incomplete, fmt.Errorf("the list is incomplete up to the next backup: %w", err))
	}
	return parts, cmp.Or(ctx.Err(), incomplete)
}

// scanFrom reads the WAL of the period that follows a backup. Its results are as for wal.FindRemovals.
func (s DropSearch) scanFrom(ctx context.Context, r *backup.Repository, entry backup.Entry) (wal.Removals, error) {
	window, err := wal.FindRecoveryWindow(ctx, r, entry)
	if err != nil {
		return wal.Removals{}, err
	}
	removals, err := wal.FindRemovals(ctx, r, entry, window, s.Since, s.Until)
	if err != nil || removals.Complete {
		return removals, err
	}
	end := localTime(slices.MaxFunc([]time.Time{window.Until, entry.Finished}, time.Time.Compare))
	if s.Request.ArchivesNoWAL {
		s.Observer.warn("drops after about %s cannot be found, because %s", end, noArchive)
		return removals, nil
	}
	s.Observer.warn("only commits until about %s are archived; for later ones, run ramctrl backup point NAME "+
		"and search again", end)
	return removals, nil
}

func localTime(t time.Time) string { return t.Local().Format(time.RFC3339) }

// backups returns the usable backups, oldest first. It begins with the last one that ended before the period, if any.
func (s DropSearch) backups(ctx context.Context, latest choice) ([]backup.Entry, error) {
	entries, err := latest.repository.Backups(ctx)
	if err != nil {
		return nil, err
	}
	history, usable := repositories.HistoryOf(ctx, latest.repository), []backup.Entry{latest.entry}
	for usable[0].Finished.After(s.Since) {
		earlier, err := repositories.ChooseBackup(entries, "", state.RecoveryTarget{LSN: usable[0].StopLSN - 1}, history)
		if err != nil {
			break // there is none
		}
		usable = slices.Insert(usable, 0, earlier)
	}
	return usable, nil
}

// catalog describes one database at one position. The zero value stands for a database that does not exist.
type catalog struct {
	name   string
	tables map[uint32]storedTable // by OID
}

type storedTable struct {
	name             string
	tablespace, file uint32
}

// compare sets the names of a drop that has removed the given files. locked is wal.Removals.Locked.
func (d *Drop) compare(before, after catalog, removed, locked map[uint32]bool) {
	d.Database = before.name
	for oid, old := range before.tables {
		switch now, exists := after.tables[oid]; {
		case !removed[old.file]:
		case !exists:
			d.Dropped = append(d.Dropped, old.name)
		case locked[now.file] || now.tablespace != old.tablespace:
			// A rewrite fills a transient table, whose OID becomes the number of the file.
			d.Rewritten = append(d.Rewritten, old.name)
		default:
			d.Truncated = append(d.Truncated, old.name)
		}
	}
	slices.Sort(d.Dropped)
	slices.Sort(d.Truncated)
	slices.Sort(d.Rewritten)
}

// catalogReader reads catalogs from opened backups, and keeps the latest result.
type catalogReader struct {
	search    DropSearch
	at        pg.LSN // zero if there is no result
	databases map[uint32]catalog
}

// around returns the catalog before and after a commit. It must be called for consecutive removals, the latest first.
// next is the database of the next call.
func (r *catalogReader) around(ctx context.Context, commit wal.Removal, next uint32) (before, after catalog, err error) {
	// No table changes its file between two removals, so the copy before the later one also follows this one.
	if commit.Files != nil && r.at < commit.End {
		if err := r.read(ctx, commit.End, commit.Database); err != nil {
			return before, after, err
		}
	}
	after = r.databases[commit.Database]
	err = r.read(ctx, commit.Before, commit.Database, next)
	return r.databases[commit.Database], after, err
}

func (r *catalogReader) read(ctx context.Context, at pg.LSN, databases ...uint32) error {
	r.at, r.databases = 0, map[uint32]catalog{}
	request := r.search.Request
	request.Source.Target.LSN = at
	return Run(ctx, request, r.search.Observer, func(ctx context.Context, server *Server) (err error) {
		for _, oid := range slices.Compact(databases) {
			if r.databases[oid], err = readCatalog(ctx, server.Copy, oid); err != nil {
				return err
			}
		}
		r.at = at
		return nil
	})
}

// tablesQuery lists the ordinary tables and the partitions that users have created.
const tablesQuery = `SELECT oid, oid::regclass::text, reltablespace, relfilenode FROM pg_class
WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384`

// readCatalog reads the catalog of the database with an OID.
func readCatalog(ctx context.Context, server *recovery.Copy, oid uint32) (c catalog, err error) {
	shared, err := connectToCatalogs(ctx, server, "")
	if err != nil {
		return c, err
	}
	defer session.Close(shared)
	err = shared.QueryRow(ctx, "SELECT datname FROM pg_database WHERE oid = $1", oid).Scan(&c.name)
	if errors.Is(err, pgx.ErrNoRows) {
		return c, nil
	}
	if err != nil {
		return c, err
	}
	if err := allowConnections(ctx, shared, c.name); err != nil {
		return c, err
	}
	conn, err := connectToCatalogs(ctx, server, c.name)
	if err != nil {
		return c, err
	}
	defer session.Close(conn)
	c.tables = map[uint32]storedTable{}
	var table storedTable
	rows, _ := conn.Query(ctx, tablesQuery)
	_, err = pgx.ForEachRow(rows, []any{&oid, &table.name, &table.tablespace, &table.file}, func() error {
		c.tables[oid] = table
		return nil
	})
	return c, err
}

// connectToCatalogs opens a session in which no name refers to an object of the database's owner.
func connectToCatalogs(ctx context.Context, server *recovery.Copy, database string) (*pgx.Conn, error) {
	conn, err := server.Connect(ctx, database)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Exec(ctx, "SET search_path = pg_catalog"); err != nil {
		return nil, errors.Join(err, conn.Close(ctx))
	}
	return conn, nil
}
