package wal

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Removal is a commit that removed files. DROP and TRUNCATE do that, but so do rewrites, also of indexes. The WAL has no
// names, so only the catalogs before and after the commit show what has happened.
type Removal struct {
	TransactionEnd
	// Before is the last recovery target at which the data is intact.
	Before pg.LSN
	// Database is an OID. Files has the file numbers of its relations, and is nil if the database itself was dropped.
	Database uint32
	Files    map[uint32]bool
	// Prepared is set for COMMIT PREPARED. At Before, the transaction is prepared and holds its locks.
	Prepared bool
}

// Removals is the result of FindRemovals.
type Removals struct {
	// Commits are in the order of the WAL.
	Commits []Removal
	// Locked has the OIDs of all relations that were locked exclusively.
	Locked map[uint32]bool
	// End is the end of the last record that was read, or zero.
	End pg.LSN
	// Complete is set if the WAL was read beyond the end of the period.
	Complete bool
}

// maxTimeSkew is far more than the time by which a commit's timestamp can precede that of an earlier record.
const maxTimeSkew = time.Minute

// FindRemovals returns the removals in a backup's recovery window whose commit times are from since to until. It reads
// from the end of the backup, because their transactions may have begun long before. If a segment is unreadable, or
// missing before the end of the period, it returns an error together with the earlier removals.
func FindRemovals(
	ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, since, until time.Time,
) (Removals, error) {
	found := Removals{Locked: map[uint32]bool{}}
	finder := removalFinder{locked: found.Locked, pending: map[uint32]Removal{}}
	scanner := recordScanner{whole: true}
	var latest time.Time
	scanner.visit = func(rec record) {
		found.End = rec.end
		removal := finder.add(rec, scanner.prefix)
		if rec.time.After(latest) {
			latest = rec.time
		}
		inPeriod := !rec.time.Before(since) && !rec.time.After(until)
		if removal.Database != 0 && inPeriod && rec.start >= e.StopLSN {
			found.Commits = append(found.Commits, removal)
		}
	}
	var err error
	for i := window.first; err == nil && i < window.end && latest.Sub(until) < maxTimeSkew; i++ {
		err = scanner.read(ctx, r, window.listing.file(i), e.SystemID)
	}
	found.Complete = latest.After(until)
	switch {
	case found.Complete:
		return found, nil
	case err == nil && len(window.Gaps) > 0:
		return found, fmt.Errorf("the archive lacks WAL file %s", window.Gaps[0])
	}
	return found, err
}

// See xact.h, heapam_xlog.h and standbydefs.h in PostgreSQL's source.
const (
	xactHasInfo            = 0x80
	xactHasDatabase        = 1 << 0
	xactHasSubtransactions = 1 << 1
	xactHasFiles           = 1 << 2

	heapDelete       = 0x10
	standbyLock      = 0x00
	globalTablespace = 1664
)

// removalFinder recognizes removals in consecutive records.
//
// DROP DATABASE takes effect before its commit. It marks the row in pg_database as invalid, in place and possibly
// without a transaction ID. It then deletes that row, and removes the files. No other statement both deletes from a
// shared catalog and changes the files of a database.
type removalFinder struct {
	locked map[uint32]bool
	// marked is the start of the latest in-place update of a shared catalog.
	marked pg.LSN
	// pending has the open transactions that have deleted from a shared catalog, by ID.
	pending map[uint32]Removal
}

// add processes the next record with its content. The result has a Database only if that record commits a removal.
func (f *removalFinder) add(rec record, content []byte) Removal {
	if len(content) < recordHeaderSize {
		return Removal{}
	}
	xid, operation, manager := binary.NativeEndian.Uint32(content[4:]), content[16]&operationMask, content[17]
	data := words(mainData(content))
	removal, isPending := f.pending[xid]
	switch {
	case manager == resourceManagerStandby && operation == standbyLock:
		for n := data.next(); n > 0 && len(data) > 0; n-- {
			data.skip(2) // the transaction and the database
			f.locked[data.next()] = true
		}
	case manager == resourceManagerHeap && operation == heapInPlace && isOfSharedCatalog(content):
		f.marked = rec.start
	case manager == resourceManagerHeap && operation == heapDelete && isOfSharedCatalog(content):
		f.pending[xid] = Removal{Before: cmp.Or(f.marked, rec.start)}
	case manager == resourceManagerDatabase && isPending:
		removal.Database = data.next()
		f.pending[xid] = removal
	case rec.effect == endsTransaction:
		delete(f.pending, xid)
		// Even an abort does not bring a dropped database back.
		if commits := operation == xactCommit || operation == xactCommitPrepared; commits && removal.Database == 0 {
			removal = Removal{Before: rec.start, Prepared: operation == xactCommitPrepared}
			removal.Database, removal.Files = removedFiles(content)
		}
		removal.TransactionEnd = TransactionEnd{LSN: rec.start, End: rec.end, Time: rec.time}
		return removal
	}
	return Removal{}
}

// removedFiles returns the files that a commit record lists. The database is zero if there are none, or only those of
// shared catalogs. PostgreSQL does not list the files of temporary tables.
func removedFiles(content []byte) (database uint32, files map[uint32]bool) {
	data := words(mainData(content))
	data.skip(2) // the time
	parts := data.next()
	if content[16]&xactHasInfo == 0 || parts&xactHasFiles == 0 {
		return 0, nil
	}
	if parts&xactHasDatabase != 0 {
		data.skip(2)
	}
	if parts&xactHasSubtransactions != 0 {
		data.skip(data.next())
	}
	files = map[uint32]bool{}
	for n := data.next(); n > 0 && len(data) > 0; n-- {
		data.skip(1) // the tablespace
		database = cmp.Or(data.next(), database)
		files[data.next()] = true
	}
	return database, files
}

// isOfSharedCatalog reports whether the first block of a record is in the tablespace pg_global.
func isOfSharedCatalog(content []byte) bool {
	dirs := possibleDirs(content)
	return slices.Contains(dirs[:], databaseDir{tablespace: globalTablespace})
}

// databaseDir identifies the directory of a database in a tablespace, by their OIDs.
type databaseDir struct{ tablespace, database uint32 }

// possibleDirs returns the directory of a record's first block for each length that the block's header can have. The flags
// that determine the length differ between versions, and the other results are arbitrary numbers.
func possibleDirs(content []byte) (dirs [3]databaseDir) {
	// The tablespace and the database follow a header of 4 bytes. A page image adds 5 bytes to it, or 7 if compressed.
	for i, header := range []int{4, 9, 11} {
		file := words(content[min(recordHeaderSize+header, len(content)):])
		dirs[i] = databaseDir{tablespace: file.next(), database: file.next()}
	}
	return dirs
}

// words is the unread part of a sequence of 32-bit numbers. Beyond its end, all numbers are zero.
type words []byte

func (w *words) next() (word uint32) {
	if len(*w) >= 4 {
		word = binary.NativeEndian.Uint32(*w)
	}
	w.skip(1)
	return word
}

func (w *words) skip(n uint32) { *w = (*w)[min(4*int64(n), int64(len(*w))):] }
