package wal

import (
	"io"

	"github.com/ramhq/ram/pg"
)

// DatabaseCopy is a database that was copied as files: by CREATE DATABASE with the strategy FILE_COPY, the only one before
// version 15, or by ALTER DATABASE SET TABLESPACE. Its fields are OIDs, and are equal for a database that was moved.
type DatabaseCopy struct{ Database, Source uint32 }

// CopyFinder finds a DatabaseCopy whose source has changed afterwards. The WAL has no content for such a copy, so recovery
// copies the source again. It gets the wrong data if a base backup has read the source after the change. A CopyFinder is not
// safe for concurrent use.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#CONTINUOUS-ARCHIVING-CAVEATS.
type CopyFinder struct {
	scanner recordScanner
	from    pg.LSN
	// bySource has the latest copy of each directory.
	bySource map[databaseDir]DatabaseCopy
	outdated DatabaseCopy
	// tablespace is the OID of a tablespace that was created, or zero.
	tablespace uint32
}

// NewCopyFinder returns a CopyFinder that ignores the records before a position.
func NewCopyFinder(from pg.LSN) *CopyFinder {
	f := &CopyFinder{from: from, bySource: map[databaseDir]DatabaseCopy{}}
	f.scanner.visit = f.add
	return f
}

// Scan reads the next of consecutive segments to its end. It returns the error of in, or backup.ErrDamaged if the content
// does not match the file's name and the system.
func (f *CopyFinder) Scan(in io.Reader, file string, id pg.SystemID) error {
	return f.scanner.scan(in, file, id)
}

// Outdated returns a copy whose source has changed in the segments so far; ok is false if there is none.
func (f *CopyFinder) Outdated() (_ DatabaseCopy, ok bool) {
	return f.outdated, f.outdated != DatabaseCopy{}
}

// NewTablespace returns the OID of a tablespace that the segments so far create, or zero. Recovery creates it at the same
// location, which a copy of the server on the same host cannot use.
func (f *CopyFinder) NewTablespace() uint32 { return f.tablespace }

// See xlogrecord.h and pg_control.h in PostgreSQL's source.
const (
	recordFlags = 0x0F // XLR_INFO_MASK
	hintImage   = 0xA0 // XLOG_FPI_FOR_HINT
)

// add processes the record that the scanner has just read.
func (f *CopyFinder) add(rec record) {
	prefix := f.scanner.prefix
	if rec.start < f.from || len(prefix) < recordHeaderSize {
		return
	}
	operation, manager := prefix[16]&^recordFlags, prefix[17]
	switch {
	case manager == resourceManagerDatabase && operation == databaseCreate:
		f.addCopy(mainData(prefix))
	case rec.effect == createsTablespace:
		data := words(mainData(prefix))
		f.tablespace = data.next()
	case len(f.bySource) == 0:
		// Most WAL has no copy, and needs no further parsing.
	case manager == resourceManagerDatabase:
		// The record removes the directories of a database, or creates an empty one.
		data := words(mainData(prefix))
		f.AddRemoval(data.next())
	case manager == resourceManagerXLOG && operation == hintImage:
		// A query has set hint bits, which hold for the copy too.
	default:
		for _, dir := range possibleDirs(prefix) {
			if copied, isSource := f.bySource[dir]; isSource {
				f.outdated = copied
			}
		}
	}
}

// addCopy processes the data of a record that copies one directory of a database.
func (f *CopyFinder) addCopy(data words) {
	database := data.next()
	data.skip(1) // its tablespace
	source := databaseDir{database: data.next(), tablespace: data.next()}
	copied := DatabaseCopy{Database: database, Source: source.database}
	f.bySource[source] = copied
	// The source of a move is removed next, and the record of a removal is written only after it.
	if copied.Database == copied.Source {
		f.outdated = copied
	}
}

// AddRemoval notes that files of the database with an OID were removed after the segments so far. The record of a removal
// follows it, and so may be beyond the end of a backup.
func (f *CopyFinder) AddRemoval(database uint32) {
	for _, copied := range f.bySource {
		if copied.Source == database {
			f.outdated = copied
		}
	}
}
