package extract

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"

	"github.com/ramhq/ram/pg"
)

// Backup is a base backup whose files can be read individually.
type Backup interface {
	Files
	// Sizes returns the size in bytes of every file, by path. The caller must not modify the map.
	Sizes() map[string]int64
}

// Selection is the set of a backup's files that an extraction restores. It only grows. The zero value contains every
// file. It is not safe for concurrent use while it changes.
type Selection struct {
	backup Backup // nil if every file is selected
	// relations has an entry for each relation of the backup, which is true if it is selected.
	relations map[relation]bool
	selected  int
	// dirs maps the OID of each database in the backup to the directory with its catalogs.
	dirs map[uint32]string
	// Found is false if the backup has no object of the requested name. It may have been created or renamed later.
	Found bool
}

// relation identifies the files of a table, index or sequence. It omits the tablespace, because ALTER DATABASE SET
// TABLESPACE copies files without writing their content to the WAL.
type relation struct{ database, filenode uint32 }

// relationFile matches the forks and segments of a relation in a database, except the small initialization fork. See
// https://www.postgresql.org/docs/current/storage-file-layout.html.
var relationFile = regexp.MustCompile(`^(?:base|pg_tblspc/\d+/[^/]+)/(\d+)/(\d+)(?:_fsm|_vm)?(?:\.\d+)?$`)

func relationOf(path string) (r relation, ok bool) {
	match := relationFile.FindStringSubmatch(path)
	if match == nil {
		return r, false
	}
	return relation{parseOID(match[1]), parseOID(match[2])}, true
}

// parseOID returns zero for invalid text.
func parseOID(text string) uint32 {
	oid, _ := strconv.ParseUint(text, 10, 32)
	return uint32(oid)
}

// Contains reports whether a file is restored. Any other file must be created as a sparse file of its full size.
func (s *Selection) Contains(path string) bool {
	r, ok := relationOf(path)
	return s.IsWhole() || !ok || s.relations[r]
}

// IsWhole reports whether the backup must be restored as a whole, because its files cannot be selected.
func (s *Selection) IsWhole() bool { return s.backup == nil }

// Size returns the total size of the selected files, or zero if IsWhole.
func (s *Selection) Size() (size pg.Bytes) {
	if s.IsWhole() {
		return 0
	}
	for path, bytes := range s.backup.Sizes() {
		if s.Contains(path) {
			size += pg.Bytes(bytes)
		}
	}
	return size
}

// Select predicts the files that an object needs, from the catalogs as they are in the backup. A dump also needs the
// sequences. If the catalogs are in an unknown format, all files are selected. Select returns an error if a file of the
// catalogs cannot be read.
func Select(ctx context.Context, b Backup, object pg.ObjectName, dump bool) (*Selection, error) {
	s := &Selection{backup: b, relations: map[relation]bool{}, dirs: map[uint32]string{}}
	for file := range b.Sizes() {
		if r, ok := relationOf(file); ok {
			s.relations[r] = false
		} else if dir := path.Dir(file); path.Base(file) == filenodeMapFile && dir != "global" {
			s.dirs[parseOID(path.Base(dir))] = dir
		}
	}
	err := s.predict(ctx, object, dump)
	if errors.Is(err, errUnreadable) {
		return &Selection{Found: true}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the catalogs in the backup: %w", err)
	}
	return s, nil
}

// predict implements Select. The catalogs are read without a server and include dead rows, so several databases may
// match.
func (s *Selection) predict(ctx context.Context, object pg.ObjectName, dump bool) error {
	databases, err := databasesNamed(ctx, s.backup, object.Database)
	if err != nil {
		return err
	}
	maps.DeleteFunc(databases, func(oid uint32, _ bool) bool { return s.dirs[oid] == "" })
	if len(databases) == 0 {
		// The database may have been created or renamed after the backup. No database has OID 0, so this selects the
		// catalogs of all.
		return s.addOriginalCatalogs(ctx, 0)
	}
	for database := range databases {
		if object.IsDatabase() {
			s.Found = true
			for r := range s.relations {
				if r.database == database {
					s.add(database, r.filenode)
				}
			}
			continue
		}
		catalogs, err := s.addCatalogs(ctx, s.backup, database, s.dirs[database])
		if err != nil {
			return err
		}
		if err := s.addTables(ctx, database, catalogs, object, dump); err != nil {
			return err
		}
	}
	return nil
}

// origins returns the databases of the backup from which a database's files may originate. A database created after the
// backup may be a copy of any database in the backup, with the same file numbers. Replay then needs the original files,
// because CREATE DATABASE does not always write their content to the WAL.
func (s *Selection) origins(database uint32) []uint32 {
	if s.dirs[database] != "" {
		return []uint32{database}
	}
	return slices.Collect(maps.Keys(s.dirs))
}

// add selects the files of a relation, if the backup has any. Otherwise the relation comes entirely from the WAL.
func (s *Selection) add(database, filenode uint32) {
	for _, origin := range s.origins(database) {
		r := relation{origin, filenode}
		if selected, exists := s.relations[r]; exists && !selected {
			s.relations[r] = true
			s.selected++
		}
	}
}

// addOriginalCatalogs selects the catalogs of a database's origins.
func (s *Selection) addOriginalCatalogs(ctx context.Context, database uint32) error {
	for _, origin := range s.origins(database) {
		if _, err := s.addCatalogs(ctx, s.backup, origin, s.dirs[origin]); err != nil {
			return err
		}
	}
	return nil
}

// catalogFiles maps the OID of each catalog of a database to its current and previous file numbers.
type catalogFiles map[uint32][]uint32

// addCatalogs selects the catalogs of a database, except the content of large objects. It reads the file numbers of the
// catalogs from the directory dir, because VACUUM FULL changes them. If pg_class is unreadable, the catalogs in
// pg_filenode.map are still selected.
func (s *Selection) addCatalogs(ctx context.Context, files Files, database uint32, dir string) (catalogFiles, error) {
	mapped, err := readFilenodeMap(ctx, files, dir)
	if err != nil {
		return nil, err
	}
	catalogs := catalogFiles{}
	for oid, filenode := range mapped {
		catalogs[oid] = []uint32{filenode}
		s.add(database, filenode)
	}
	readable := false // pg_class has been found to list itself
	err = scan(ctx, files, dir, mapped[classOID], func(t tuple) {
		oid, filenode := t.oid(0), t.oid(filenodeAt)
		readable = readable || oid == classOID
		isLargeObjects := oid == largeObjectOID || oid == largeObjectIndexOID
		if oid >= firstNormalOID || isLargeObjects {
			return
		}
		// The file number is zero for a mapped catalog, and for a relation without storage.
		if filenode != 0 && !slices.Contains(catalogs[oid], filenode) {
			catalogs[oid] = append(catalogs[oid], filenode)
			s.add(database, filenode)
		}
	})
	if err != nil {
		return catalogs, err
	}
	if !readable {
		return catalogs, errUnreadable
	}
	return catalogs, nil
}

// toastName matches the name of a TOAST table or its index, which contains the OID of the owning table.
var toastName = regexp.MustCompile(`^pg_toast_(\d+)(?:_index)?$`)

// addTables selects the relations of a table or schema, with their descendants and TOAST tables. The indexes in a
// schema are left out. If sequences is set, addTables also selects all sequences, which pg_dump 18 reads even if it
// dumps only one table.
func (s *Selection) addTables(
	ctx context.Context, database uint32, catalogs catalogFiles, object pg.ObjectName, sequences bool,
) error {
	var err error
	read := func(catalog uint32, visit func(tuple)) {
		for _, filenode := range catalogs[catalog] {
			err = errors.Join(err, scan(ctx, s.backup, s.dirs[database], filenode, visit))
		}
	}
	// All keys are OIDs.
	schemas := map[uint32]bool{} // true for a schema with the object's name
	indexes := map[uint32]bool{}
	wanted := map[uint32]bool{}
	children := map[uint32][]uint32{} // by parent
	read(namespaceOID, func(t tuple) { schemas[t.oid(0)] = schemas[t.oid(0)] || t.name() == object.Schema })
	read(inheritsOID, func(t tuple) { children[t.oid(parentAt)] = append(children[t.oid(parentAt)], t.oid(0)) })
	if object.Table == "" {
		read(indexOID, func(t tuple) { indexes[t.oid(0)] = true })
	}
	var want func(oid uint32)
	want = func(oid uint32) {
		if !wanted[oid] {
			wanted[oid] = true
			for _, child := range children[oid] {
				want(child)
			}
		}
	}
	read(classOID, func(t tuple) {
		nameMatches := object.Table == "" || t.name() == object.Table
		if schemas[t.oid(namespaceAt)] && !indexes[t.oid(0)] && nameMatches {
			want(t.oid(0))
		}
	})
	s.Found = s.Found || len(wanted) > 0
	if sequences {
		read(sequenceOID, func(t tuple) { want(t.oid(0)) })
	}
	read(classOID, func(t tuple) {
		toast := toastName.FindStringSubmatch(t.name()) // the name contains the OID of the owning table
		isToastOfWanted := toast != nil && wanted[parseOID(toast[1])]
		if wanted[t.oid(0)] || isToastOfWanted {
			s.add(database, t.oid(filenodeAt))
		}
	})
	return err
}
