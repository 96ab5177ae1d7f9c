package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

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
}

// See https://www.postgresql.org/docs/current/storage-file-layout.html.
var (
	temporaryFileName  = regexp.MustCompile(`^pgsql_tmp(\d+)\.`)
	temporaryTableName = regexp.MustCompile(`^t(\d+)_\d`)
)

// MeasureUnreplicated returns the unreplicated files of a data directory and its tablespaces that are on a device. The
// server may be running, so files that cannot be read are skipped. It lists the directory of every database.
func MeasureUnreplicated(as sysuser.User, dataDir string, device uint64) Unreplicated {
	u := Unreplicated{FilesByPID: map[int]pg.Bytes{}, TablesByBackend: map[int]pg.Bytes{}}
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
				u.Spilled += allocatedSize(filepath.Join(slot, name))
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
	addTemporary := func(name string, pattern *regexp.Regexp, byOwner map[int]pg.Bytes) {
		if match := pattern.FindStringSubmatch(name); match != nil {
			owner, _ := strconv.Atoi(match[1])
			size := allocatedSize(filepath.Join(dir, name))
			byOwner[owner] += size
			u.Temporary += size
		}
	}
	for _, e := range entries {
		addTemporary(e.Name(), temporaryFileName, u.FilesByPID)
		addTemporary(e.Name(), temporaryTableName, u.TablesByBackend)
		if relation, _, _ := strings.Cut(e.Name(), "."); unlogged[relation] {
			u.Unlogged += allocatedSize(filepath.Join(dir, e.Name()))
		}
	}
}

// allocatedSize returns the space of a file, or of the files in a directory, such as those of a parallel query.
func allocatedSize(path string) (size pg.Bytes) {
	const blockSize = 512 // the unit of st_blocks
	_ = filepath.WalkDir(path, func(file string, e fs.DirEntry, err error) error {
		var stat unix.Stat_t
		if err == nil && !e.IsDir() && unix.Lstat(file, &stat) == nil {
			size += pg.Bytes(stat.Blocks) * blockSize
		}
		return nil
	})
	return size
}
