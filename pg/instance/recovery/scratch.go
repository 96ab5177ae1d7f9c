package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// scratchDir is the directory in which a backup is verified or an object is extracted. The process that uses the
// directory holds a lock on it, which is released when the process exits. A directory that has the marker but is not
// locked was therefore left by a killed process, and may be removed.
//
//	DIR/ram.json  the marker: written first, removed last
//	DIR/data      the data directory
//	DIR/...       configuration, tablespaces
type scratchDir struct {
	r    *Recoverer
	path string
	lock *os.File
}

// ErrScratchBusy is returned while another verification or extraction uses the directory.
var ErrScratchBusy = errors.New("another verification or extraction is in progress on this node")

func (s *scratchDir) data() string { return filepath.Join(s.path, "data") }

// scratchSuffix turns the path of the data directory into that of the default scratch directory.
const scratchSuffix = ".ram-verify"

// scratchPath returns the path of the scratch directory. By default it is beside the data
// directory, whose disk has room for a copy.
func (r *Recoverer) scratchPath(path string) (string, error) {
	if path == "" {
		return r.dir.Path + scratchSuffix, nil
	}
	real, err := datadir.Resolve(path)
	if err != nil {
		return real, err
	}
	if real != filepath.Clean(path) && r.dir.User.CanRedirect(path) {
		return real, fmt.Errorf("%s is reached through a symbolic link that system user %s can modify; "+
			"specify the directory itself: %s", path, r.dir.User.Name, real)
	}
	return real, nil
}

// useScratch calls use with an empty scratch directory, and removes the directory afterwards.
func (r *Recoverer) useScratch(ctx context.Context, path string, use func(*scratchDir) error) error {
	// Wait for a running RemoveAbandonedScratch, which would otherwise make the directory appear busy.
	r.sweeping.Lock()
	free := r.usingScratch.TryLock() // all scratch servers use the same socket
	r.sweeping.Unlock()
	if !free {
		return fmt.Errorf("%w; wait for it or cancel it", ErrScratchBusy)
	}
	defer r.usingScratch.Unlock()
	path, err := r.scratchPath(path)
	if err != nil {
		return err
	}
	s, err := r.openScratch(ctx, path)
	if err != nil {
		return err
	}
	return errors.Join(use(s), s.remove(ctx))
}

// RemoveAbandonedScratch removes the default scratch directory and its processes if a killed ramd has left them, and
// reports whether it removed them. It does not remove a directory that is in use, and returns an error if the directory
// belongs to another node.
func (r *Recoverer) RemoveAbandonedScratch(ctx context.Context) (removed bool, err error) {
	r.sweeping.Lock()
	defer r.sweeping.Unlock()
	if !r.usingScratch.TryLock() {
		return false, nil
	}
	defer r.usingScratch.Unlock()
	s := &scratchDir{r: r, path: r.dir.Path + scratchSuffix}
	if _, err := r.dir.User.Lstat(s.path); errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err = s.acquire(); errors.Is(err, ErrScratchBusy) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	err = s.remove(ctx)
	return err == nil, err
}

// openScratch creates an empty scratch directory, after removing the leftovers of a killed process. The caller must
// call remove.
func (r *Recoverer) openScratch(ctx context.Context, path string) (*scratchDir, error) {
	if err := r.dir.State.Prepare(); err != nil {
		return nil, err
	}
	if err := r.dir.User.MakeParents(path); err != nil {
		return nil, fmt.Errorf("create the parent of the scratch directory: %w", err)
	}
	if err := r.dir.User.CheckTraversal(filepath.Dir(path)); err != nil {
		return nil, err
	}
	s := &scratchDir{r: r, path: path}
	if err := s.acquire(); err != nil {
		return nil, err
	}
	if err := s.clear(ctx); err != nil {
		s.lock.Close()
		return nil, err
	}
	r.dir.Failpoint("scratch directory locked")
	if err := s.prepare(); err != nil {
		return nil, errors.Join(err, s.remove(ctx))
	}
	return s, nil
}

// prepare creates the marker and a data directory for a FetchFunc. The default scratch directory uses the node's disks,
// so its WAL is in the node's wal_dir.
func (s *scratchDir) prepare() error {
	dir := s.r.dir
	m := datadir.Marker{Cluster: dir.Cluster, Node: dir.Node}
	if err := errors.Join(dir.User.MakeDir(s.path), dir.WriteMarker(s.path, m)); err != nil {
		return err
	}
	if err := dir.User.MakeDir(s.data()); err != nil {
		return err
	}
	if s.path != dir.Path+scratchSuffix {
		return nil
	}
	return dir.WALLink.Create(s.data())
}

// acquire creates the directory if necessary, and locks it. The previous lock holder may remove the directory between
// the two steps, so acquire checks that the locked directory is still the one at the path.
func (s *scratchDir) acquire() error {
	for range 10 {
		if err := s.r.dir.User.MakeDir(s.path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("create the scratch directory: %w", err)
		}
		dir, err := datadir.Lock(s.r.dir.User, s.path)
		switch {
		case errors.Is(err, os.ErrNotExist):
			continue
		case errors.Is(err, datadir.ErrBuilding):
			// Another process holds the lock.
			return fmt.Errorf("%w (%s); wait for it or cancel it", ErrScratchBusy, s.path)
		case err != nil:
			return err
		}
		locked, err := dir.Stat()
		current, currentErr := s.r.dir.User.Lstat(s.path)
		if err == nil && currentErr == nil && os.SameFile(locked, current) {
			if err := s.r.dir.CheckOwn(s.path); err != nil {
				dir.Close()
				return err
			}
			s.lock = dir
			return nil
		}
		dir.Close()
	}
	return fmt.Errorf("another process keeps creating and removing %s", s.path)
}

// clear kills the processes that are using the directory and removes its contents, the marker last.
func (s *scratchDir) clear(ctx context.Context) error {
	entries, err := s.r.dir.User.ReadDir(s.path)
	if err != nil {
		return err
	}
	// In a Workspace, any subdirectory may be a data directory.
	for _, entry := range entries {
		if !entry.IsDir() {
			continue
		}
		dir := filepath.Join(s.path, entry.Name())
		if err := guard.KillLeftovers(ctx, dir); err != nil {
			return err
		}
		_ = datadir.AllowTablespaces(s.r.dir.User, dir, true) // otherwise its content cannot be removed
	}
	// A killed server leaves its socket behind.
	socket := s.r.dir.State.SocketPath(s.r.tempPort(verifyPort))
	_, _ = s.r.dir.User.Remove(socket), s.r.dir.User.Remove(socket+".lock")
	// Retry for a second, because a killed process may still be writing.
	removed := clock.PollFor(context.WithoutCancel(ctx), time.Second, 50*time.Millisecond, func() bool {
		err = s.removeAll()
		return err == nil
	})
	if removed {
		return nil
	}
	return fmt.Errorf("remove the scratch directory: %w", err)
}

func (s *scratchDir) removeAll() error {
	if err := s.r.dir.WALLink.Discard(s.data()); err != nil {
		return err
	}
	entries, err := s.r.dir.User.ReadDir(s.path)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if entry.Name() == datadir.MarkerFile {
			continue
		}
		if err := s.r.dir.User.RemoveAll(filepath.Join(s.path, entry.Name())); err != nil {
			return err
		}
	}
	return s.r.dir.User.RemoveAll(filepath.Join(s.path, datadir.MarkerFile))
}

// remove removes the directory, even if ctx is done.
func (s *scratchDir) remove(ctx context.Context) error {
	defer s.lock.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if err := s.clear(ctx); err != nil {
		return err
	}
	return s.r.dir.User.Remove(s.path)
}
