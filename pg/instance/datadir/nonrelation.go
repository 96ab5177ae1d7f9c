package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/ramhq/ram/pg/base/sysuser"
)

var (
	// oidName matches the name of the directory of a database.
	oidName = regexp.MustCompile(`^[1-9]\d*$`)
	// relationName matches the names of the files of relations, including temporary ones.
	relationName = regexp.MustCompile(`^(t\d+_)?[1-9]\d*(_fsm|_vm|_init)?(\.[1-9]\d*)?$`)
	// withoutPages matches the names of PostgreSQL's other files among relations, which its programs do not verify.
	withoutPages = regexp.MustCompile(`^(pg_control|pg_filenode\.map|PG_VERSION|pg_internal\.init.*|pgsql_tmp.*)$`)
)

// PostgresFilePattern returns a regular expression, valid in Go and in SQL, for the names that PostgreSQL itself uses in
// the directory of a database.
func PostgresFilePattern() string { return relationName.String() + "|" + withoutPages.String() }

// NonRelationFiles returns the paths of the files and directories that are among the relations of the data directory
// dir, but are not PostgreSQL's. Extensions such as PGroonga keep their data there. pg_checksums treats such a file as
// a relation: it reports its pages as damaged, or overwrites them.
//
// A server may be running on the directory. NonRelationFiles returns an error if an existing directory cannot be read.
//
// See https://www.postgresql.org/docs/current/storage-file-layout.html.
func NonRelationFiles(as sysuser.User, dir string, major int) ([]string, error) {
	l := listDatabaseFiles(as, dir, major)
	return l.foreign, l.err
}

// RelationFiles is like NonRelationFiles, but returns the files of the relations, sorted by name within each directory.
func RelationFiles(as sysuser.User, dir string, major int) ([]string, error) {
	l := listDatabaseFiles(as, dir, major)
	return l.relations, l.err
}

func listDatabaseFiles(as sysuser.User, dir string, major int) *fileLister {
	l := &fileLister{as: as}
	l.addRelations(filepath.Join(dir, "global"))
	l.addDatabases(filepath.Join(dir, "base"))
	tablespaces := filepath.Join(dir, "pg_tblspc")
	for _, tablespace := range l.entries(tablespaces) {
		location := filepath.Join(tablespaces, tablespace.Name())
		for _, version := range l.entries(location) {
			if strings.HasPrefix(version.Name(), TablespacePrefix(major)) {
				l.addDatabases(filepath.Join(location, version.Name()))
			}
		}
	}
	return l
}

// fileLister collects the results of NonRelationFiles and RelationFiles.
type fileLister struct {
	as                 sysuser.User
	foreign, relations []string
	err                error
}

// entries follows a link to a directory. A directory that was removed meanwhile is empty.
func (l *fileLister) entries(dir string) []fs.DirEntry {
	entries, err := l.as.ReadDir(dir)
	if !errors.Is(err, fs.ErrNotExist) {
		l.err = errors.Join(l.err, err)
	}
	return entries
}

func (l *fileLister) add(path string) {
	if !withoutPages.MatchString(filepath.Base(path)) {
		l.foreign = append(l.foreign, path)
	}
}

// addDatabases searches a directory that has a subdirectory for each database.
func (l *fileLister) addDatabases(dir string) {
	for _, entry := range l.entries(dir) {
		path := filepath.Join(dir, entry.Name())
		if oidName.MatchString(entry.Name()) {
			l.addRelations(path)
		} else {
			l.add(path)
		}
	}
}

// addRelations searches the directory of one database, or that of the shared catalogs.
func (l *fileLister) addRelations(dir string) {
	for _, entry := range l.entries(dir) {
		if entry.IsDir() || !relationName.MatchString(entry.Name()) {
			l.add(filepath.Join(dir, entry.Name()))
		} else {
			l.relations = append(l.relations, filepath.Join(dir, entry.Name()))
		}
	}
}
