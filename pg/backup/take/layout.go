package take

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
)

// layout holds the tablespaces and the directories of databases, by their paths relative to the data directory.
type layout struct {
	tablespaces map[string]bool
	// databases has the file PG_VERSION of each directory, which shows whether the directory has been replaced. It is nil
	// for a directory without that file, as in a tablespace that is not the database's default.
	databases map[string]fs.FileInfo
}

// readLayout ignores errors, which the listing of the files reports.
func (c *copier) readLayout() layout {
	l := layout{tablespaces: map[string]bool{}, databases: map[string]fs.FileInfo{}}
	_ = c.User.Do(func() error {
		parents := []string{"base"}
		links, _ := os.ReadDir(filepath.Join(c.source.dataDir, tablespacesDir))
		for _, link := range links {
			name := path.Join(tablespacesDir, link.Name())
			if _, ok := tablespaceOID(name); ok {
				l.tablespaces[name] = true
				parents = append(parents, path.Join(name, c.source.tablespaceDir))
			}
		}
		for _, parent := range parents {
			dirs, _ := os.ReadDir(filepath.Join(c.source.dataDir, parent))
			for _, dir := range dirs {
				name := path.Join(parent, dir.Name())
				if !temporaryFile.MatchString(name) {
					l.databases[name], _ = os.Stat(filepath.Join(c.source.dataDir, name, "PG_VERSION"))
				}
			}
		}
		return nil
	})
	return l
}

// doubtSince describes a change since an earlier layout that recovery may be unable to repeat. It returns "" if there is
// none.
//
// The WAL has no content for a database that is moved, or created with the strategy FILE_COPY, the only one before version
// 15. Recovery copies the source directory, which the backup lacks if it was removed before it was read.
func (l layout) doubtSince(earlier layout) string {
	for name := range l.tablespaces {
		if !earlier.tablespaces[name] {
			return fmt.Sprintf("tablespace %s was created during the backup, which only a new cluster can restore", path.Base(name))
		}
	}
	removed, created := earlier.databasesNotIn(l), l.databasesNotIn(earlier)
	if len(removed) == 0 || len(created) == 0 {
		return ""
	}
	return fmt.Sprintf("the database in %s was removed and that in %s was created during the backup, which lacks the latter "+
		"if it was moved or copied as files from the former", removed[0], created[0])
}

// databasesNotIn returns the sorted directories of databases that other lacks or has replaced.
func (l layout) databasesNotIn(other layout) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(l.databases)) {
		theirs, exists := other.databases[name]
		if !exists || isReplaced(l.databases[name], theirs) {
			names = append(names, name)
		}
	}
	return names
}

// isReplaced reports whether two elements of layout.databases with the same path belong to different directories.
func isReplaced(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return false // without PG_VERSION, nothing identifies the directory
	}
	if !os.SameFile(a, b) {
		return true
	}
	// A file system can reuse the number of an inode at once.
	return !a.ModTime().Equal(b.ModTime())
}
