package wal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/ramhq/ram/pg"
)

// DatabaseCopy is a database that was copied as files: by CREATE DATABASE with the strategy FILE_COPY, the only one before
// version 15, or by ALTER DATABASE SET TABLESPACE. Its fields are OIDs, and are equal for a database that was moved.
type DatabaseCopy struct{ Database, Source uint32 }

// String describes a copy that CopyFinder.Outdated has returned.
func (c DatabaseCopy) String() string {
	if c.Database == c.Source {
		return fmt.Sprintf("the database with OID %d was moved to another tablespace", c.Database)
	}
	return fmt.Sprintf("the database with OID %d was copied as files from a template that was then changed or dropped", c.Database)
}

// CopyFinder finds a DatabaseCopy whose source has changed afterwards. The WAL has no content for such a copy, so recovery
// copies the source again. It gets the wrong data if a base backup or pg_rewind has read the source after the change. A
// CopyFinder is not safe for concurrent use.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#CONTINUOUS-ARCHIVING-CAVEATS.
type CopyFinder struct {
	scanner recordScanner
	from    pg.LSN
	// unreplayed is a position from which on the files have the result of no copy.
	unreplayed pg.LSN
	// created has the directories that the WAL has created as copies.
	created map[databaseDir]*createdDir
	// sources has the directories that are the source of one in created, or have been.
	sources map[databaseDir]bool
	// tablespace is the OID of a tablespace that was created, or zero.
	tablespace uint32
}

// createdDir is a directory that recovery empties, and then fills with a copy. The strategy WAL_LOG is different: its recovery
// keeps any later blocks that the base backup has, so its result is a source like any other.
type createdDir struct {
	// source is the directory in the base backup from which the content comes, perhaps through other copies.
	source     databaseDir
	isOutdated bool
	// dropped is the end of the record that removes the directory, or zero.
	dropped pg.LSN
}

// existsAt reports whether a recovery that ends at a position leaves the directory.
func (c *createdDir) existsAt(end pg.LSN) bool { return c.dropped == 0 || c.dropped > end }

// NewCopyFinder returns a CopyFinder that ignores the records before a position.
func NewCopyFinder(from pg.LSN) *CopyFinder {
	f := &CopyFinder{from: from, unreplayed: pg.MaxLSN, created: map[databaseDir]*createdDir{}, sources: map[databaseDir]bool{}}
	f.scanner.visit = f.add
	return f
}

// Scan reads the next of consecutive segments to its end. It returns the error of in, or backup.ErrDamaged if the content
// does not match the file's name and the system.
func (f *CopyFinder) Scan(in io.Reader, file string, id pg.SystemID) error {
	return f.scanner.scan(in, file, id)
}

// Outdated returns the copies whose source has changed in the segments so far, sorted by OID. It omits those that have been
// dropped again by the position end, at which recovery may stop.
func (f *CopyFinder) Outdated(end pg.LSN) (copies []DatabaseCopy) {
	for dir, c := range f.created {
		if c.isOutdated && c.existsAt(end) {
			copies = append(copies, DatabaseCopy{Database: dir.database, Source: c.source.database})
		}
	}
	slices.SortFunc(copies, func(a, b DatabaseCopy) int { return cmp.Compare(a.Database, b.Database) })
	return slices.Compact(copies)
}

// ErrOutdatedCopy follows the description of a DatabaseCopy in an error of CheckCopies.
var ErrOutdatedCopy = errors.New("which recovery cannot repeat")

// CheckCopies returns ErrOutdatedCopy if a directory has an outdated DatabaseCopy, and another error if its WAL cannot be
// read. The directory is a clone, has been rewound, or is that of a crashed standby. Its recovery begins at start. segments
// names the WAL from there to the latest change that its files can have, in order, and open opens one of them. A
// standby has replayed no commit of a copy or a drop from unreplayed on; other callers pass pg.MaxLSN.
//
// Otherwise it returns the OIDs of the databases from which recovery makes lasting copies. The caller must check that the
// server still has them, because the record of a removal follows it, and so may be beyond those segments.
func CheckCopies(
	start, unreplayed pg.LSN, id pg.SystemID, segments []string, open func(name string) (io.ReadCloser, error),
) (sources []uint32, _ error) {
	f := NewCopyFinder(start)
	f.unreplayed = unreplayed
	for _, name := range segments {
		segment, err := open(name)
		if err != nil {
			return nil, fmt.Errorf("open WAL segment %s: %w", name, err)
		}
		err = f.Scan(segment, name, id)
		segment.Close()
		if err != nil {
			return nil, err
		}
	}
	// A copy whose drop has not been replayed still counts, because an operator may rescue it from a delayed standby.
	end := unreplayed
	if copies := f.Outdated(end); len(copies) > 0 {
		return nil, fmt.Errorf("%s, %w", copies[0], ErrOutdatedCopy)
	}
	for _, c := range f.created {
		if c.existsAt(end) && !slices.Contains(sources, c.source.database) {
			sources = append(sources, c.source.database)
		}
	}
	return sources, nil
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
		f.addCopy(mainData(prefix), rec.start)
	case rec.effect == createsTablespace:
		data := words(mainData(prefix))
		f.tablespace = data.next()
	case manager == resourceManagerDatabase:
		f.addDrop(mainData(prefix), rec.end)
	case len(f.sources) == 0:
		// Most WAL has no copy, and needs no further parsing.
	case manager == resourceManagerXLOG && operation == hintImage:
		// A query has set hint bits, which hold for the copy too.
	default:
		for _, dir := range possibleDirs(prefix) {
			f.addChange(dir)
		}
	}
}

// addCopy processes the data of a record that copies one directory of a database, and begins at a position.
func (f *CopyFinder) addCopy(data words, start pg.LSN) {
	to := databaseDir{database: data.next(), tablespace: data.next()}
	from := databaseDir{database: data.next(), tablespace: data.next()}
	if earlier := f.created[from]; earlier != nil {
		// Recovery creates that directory too, and repeats all its changes.
		f.created[to] = &createdDir{source: earlier.source, isOutdated: earlier.isOutdated}
		return
	}
	if start >= f.unreplayed {
		return // the source has none of its later changes yet
	}
	f.created[to] = &createdDir{source: from}
	f.sources[from] = true
	// The source of a move is removed next, and the record of a removal is written only after it.
	if from.database == to.database {
		f.addChange(from)
	}
}

// addDrop processes the data of a record that removes directories of a database, and ends at a position. The record that
// creates an empty directory has no effect here, because it ends before the list of tablespaces.
func (f *CopyFinder) addDrop(data words, end pg.LSN) {
	database := data.next()
	data.skip(1) // the number of tablespaces
	// The prefix of the record may lack some tablespaces, so all sources count as changed.
	f.AddRemoval(database)
	for len(data) > 0 {
		if c := f.created[databaseDir{database: database, tablespace: data.next()}]; c != nil {
			c.dropped = end
		}
	}
}

// addChange marks the copies of a directory as outdated.
func (f *CopyFinder) addChange(dir databaseDir) {
	if !f.sources[dir] {
		return
	}
	for _, c := range f.created {
		if c.source == dir {
			c.isOutdated = true
		}
	}
}

// AddRemoval notes that files of the database with an OID were removed after the segments so far. The record of a removal
// follows it, and so may be beyond the end of a backup.
func (f *CopyFinder) AddRemoval(database uint32) {
	for dir := range f.sources {
		if dir.database == database {
			f.addChange(dir)
		}
	}
}
