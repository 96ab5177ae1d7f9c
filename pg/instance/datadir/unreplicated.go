package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Unreplicated describes the files of pg.UnreplicatedSpace on one file system. The zero value has none.
type Unreplicated struct {
	pg.UnreplicatedSpace
	// FilesByPID is the size of the temporary files of each process.
	FilesByPID map[int]pg.Bytes
	// TablesByBackend is the size of the temporary tables of each backend, by the number in its virtual transaction IDs.
	TablesByBackend map[int]pg.Bytes
	// FilesWritten and TablesWritten have the latest modification time for the same keys.
	FilesWritten, TablesWritten map[int]time.Time
}

// GrowingSince returns the sizes of the temporary files and tables that have grown since an earlier measurement, by more
// than a tenth of the largest growth. It takes the most recently written first, and only as many as add up to needed,
// because the others may have stopped growing. The other fields of the result are zero.
func (u Unreplicated) GrowingSince(earlier Unreplicated, needed pg.Bytes) Unreplicated {
	result := Unreplicated{FilesByPID: map[int]pg.Bytes{}, TablesByBackend: map[int]pg.Bytes{}}
	type candidate struct {
		into         map[int]pg.Bytes
		owner        int
		size, growth pg.Bytes
		written      time.Time
	}
	var candidates []candidate
	var largest pg.Bytes
	collect := func(into, now, before map[int]pg.Bytes, written map[int]time.Time) {
		for owner, size := range now {
			candidates = append(candidates, candidate{into, owner, size, size - before[owner], written[owner]})
			largest = max(largest, size-before[owner])
		}
	}
	collect(result.FilesByPID, u.FilesByPID, earlier.FilesByPID, u.FilesWritten)
	collect(result.TablesByBackend, u.TablesByBackend, earlier.TablesByBackend, u.TablesWritten)
	slices.SortFunc(candidates, func(a, b candidate) int { return b.written.Compare(a.written) })
	for _, c := range candidates {
		if needed > 0 && c.growth > largest/10 {
			c.into[c.owner] = c.size
			needed -= c.size
		}
	}
	return result
}

// See https://www.postgresql.org/docs/current/storage-file-layout.html.
var (
	temporaryFileName  = regexp.MustCompile(`^pgsql_tmp(\d+)\.`)
	temporaryTableName = regexp.MustCompile(`^t(\d+)_\d`)
)

// MeasureUnreplicated returns the unreplicated files of a data directory and its tablespaces that are on a device. The
// server may be running, so files that cannot be read are skipped. It lists the directory of every database.
func MeasureUnreplicated(as sysuser.User, dataDir string, device uint64) Unreplicated {
	u := Unreplicated{
		FilesByPID: map[int]pg.Bytes{}, TablesByBackend: map[int]pg.Bytes{},
		FilesWritten: map[int]time.Time{}, TablesWritten: map[int]time.Time{},
	}
	dirsOnDevice := func(pattern string) (dirs []string) {
		matches, _ := fs.Glob(os.DirFS(dataDir), pattern)
		for _, match := range matches {
			var stat unix.Stat_t
			if dir := filepath.Join(dataDir, match); unix.Stat(dir, &stat) == nil && stat.Dev == device {
				dirs = append(dirs, dir)
			}
		}
		return dirs
	}
	_ = as.Do(func() error {
		for _, dir := range append(dirsOnDevice("base/*"), dirsOnDevice("pg_tblspc/*/PG_*/*")...) {
			u.addDirectory(dir)
		}
		for _, slot := range dirsOnDevice("pg_replslot/*") {
			spills, _ := fs.Glob(os.DirFS(slot), "*.spill")
			for _, name := range spills {
				size, _ := measure(filepath.Join(slot, name))
				u.Spilled += size
			}
		}
		return nil
	})
	return u
}

// addDirectory adds the directory of a database, or pgsql_tmp.
func (u *Unreplicated) addDirectory(dir string) {
	entries, _ := os.ReadDir(dir)
	unlogged := map[string]bool{}
	for _, e := range entries {
		if relation, isInitFork := strings.CutSuffix(e.Name(), "_init"); isInitFork {
			unlogged[relation] = true
		}
	}
	addTemporary := func(name string, pattern *regexp.Regexp, byOwner map[int]pg.Bytes, written map[int]time.Time) {
		if match := pattern.FindStringSubmatch(name); match != nil {
			owner, _ := strconv.Atoi(match[1])
			size, modified := measure(filepath.Join(dir, name))
			if modified.After(written[owner]) {
				written[owner] = modified
			}
			byOwner[owner] += size
			u.Temporary += size
		}
	}
	for _, e := range entries {
		addTemporary(e.Name(), temporaryFileName, u.FilesByPID, u.FilesWritten)
		addTemporary(e.Name(), temporaryTableName, u.TablesByBackend, u.TablesWritten)
		if relation, _, _ := strings.Cut(e.Name(), "."); unlogged[relation] {
			size, _ := measure(filepath.Join(dir, e.Name()))
			u.Unlogged += size
		}
	}
}

// measure returns the space and the latest modification time of a file, or of the files in a directory, such as those of
// a parallel query.
func measure(path string) (size pg.Bytes, modified time.Time) {
	const blockSize = 512 // the unit of st_blocks
	_ = filepath.WalkDir(path, func(file string, e fs.DirEntry, err error) error {
		var stat unix.Stat_t
		if err != nil || e.IsDir() || unix.Lstat(file, &stat) != nil {
			return nil
		}
		size += pg.Bytes(stat.Blocks) * blockSize
		if at := time.Unix(stat.Mtim.Unix()); at.After(modified) {
			modified = at
		}
		return nil
	})
	return size, modified
}
