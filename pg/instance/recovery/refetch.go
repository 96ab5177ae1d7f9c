package recovery

import (
	"os"
	"path/filepath"

	"github.com/ramhq/ram/pg/instance/datadir"
)

// keepForRefetch turns a recovered data directory into one that an interrupted fetch could have left. fetched are its
// relation files from before the recovery. Only those remain, at no more than their earlier size. Their content may
// have changed, which a FetchFunc detects by comparing it with the backup.
func (s *scratchDir) keepForRefetch(fetched []relationFile) error {
	if err := datadir.AllowTablespaces(s.r.dir.User, s.data(), true); err != nil {
		return err
	}
	kept := keptFiles{sizes: map[string]int64{}, dirs: map[string]bool{}}
	for _, f := range fetched {
		kept.sizes[f.path] = f.size
		for dir := filepath.Dir(f.path); len(dir) > len(s.data()); dir = filepath.Dir(dir) {
			kept.dirs[dir] = true
		}
	}
	// These may be links, whose targets must be emptied too.
	kept.dirs[filepath.Join(s.data(), "pg_wal")] = true
	tablespaces := filepath.Join(s.data(), "pg_tblspc")
	kept.dirs[tablespaces] = true
	links, err := s.r.dir.User.ReadDir(tablespaces)
	if err != nil {
		return err
	}
	for _, link := range links {
		if !link.IsDir() {
			kept.dirs[filepath.Join(tablespaces, link.Name())] = true
		}
	}
	return s.removeOthers(s.data(), kept)
}

// keptFiles has the paths of the files and directories that keepForRefetch keeps.
type keptFiles struct {
	sizes map[string]int64
	dirs  map[string]bool
}

func (s *scratchDir) removeOthers(dir string, kept keptFiles) error {
	entries, err := s.r.dir.User.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		switch size, isKept := kept.sizes[path]; {
		case isKept:
			err = s.r.dir.User.Do(func() error { return shorten(path, size) })
		case kept.dirs[path]:
			err = s.removeOthers(path, kept)
		default:
			err = s.r.dir.User.RemoveAll(path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// shorten truncates a file that has more than size bytes.
func shorten(path string, size int64) error {
	info, err := os.Lstat(path)
	if err != nil || info.Size() <= size {
		return err
	}
	return os.Truncate(path, size)
}
