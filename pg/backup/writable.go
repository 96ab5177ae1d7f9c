package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// CheckWritable checks that this host can write to the repository, by writing and deleting a small object. It does not claim
// the repository. It returns ErrUnavailable if the repository is not writable.
func (r *Repository) CheckWritable(ctx context.Context) error {
	return r.checkWritable(ctx, checkPrefix+rand.Text())
}

// RecheckWritable is CheckWritable for a node's periodic test. Its object has a fixed name, so that failed deletions
// leave only one, and the default storage class. Calls for one node must not be concurrent.
func (r *Repository) RecheckWritable(ctx context.Context, node string) error {
	return r.checkWritable(ctx, recheckPrefix+node)
}

func (r *Repository) checkWritable(ctx context.Context, name string) error {
	if s, isDirectory := r.store.(interruptible); isDirectory {
		d := &directory{path: s.path}
		err := s.begin(ctx, d.checkClaimed, nil)
		if errors.Is(err, errNoOwnerFile) {
			// The directory is unclaimed or unmounted, and accepts no object other than ram.json.
			return s.begin(ctx, d.checkCreatable, nil)
		}
		if err != nil {
			return err
		}
	}
	// The object is neither compressed nor encrypted, and the write is unconditional.
	err := r.putRaw(ctx, name, false, []byte("write test by ram; this object can be deleted\n"))
	if err != nil {
		return err
	}
	if b, is := r.store.(*bucket); is {
		// If object locks are configured, the credentials must also permit extending them.
		err = b.checkLock(ctx, name)
	}
	return errors.Join(err, r.store.remove(ctx, name))
}

// checkClaimed returns the error of root.
func (d *directory) checkClaimed() error {
	root, err := d.root()
	if err != nil {
		return err
	}
	return root.Close()
}

// checkCreatable checks that the first write would be able to create the directory.
func (d *directory) checkCreatable() error {
	if err := probeDirectory(d.path); err != nil {
		return fmt.Errorf("repository %s: %w: %w", d.path, ErrUnavailable, err)
	}
	return nil
}

// probeDirectory creates and removes a directory in the nearest existing directory of path.
func probeDirectory(path string) error {
	parent, err := nearestDirectory(path)
	if err != nil {
		return err
	}
	probe, err := os.MkdirTemp(parent, markerPrefix)
	if err != nil {
		return err
	}
	return os.Remove(probe)
}

// nearestDirectory returns dir, or the nearest of its parents that exists.
func nearestDirectory(dir string) (string, error) {
	info, err := os.Stat(dir)
	for errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		info, err = os.Stat(dir)
	}
	if err != nil {
		return "", err
	}
	if !info.IsDir() {
		return "", fmt.Errorf("%s is not a directory", dir)
	}
	return dir, nil
}
