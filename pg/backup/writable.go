package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// CheckWritable checks that this host can write to the repository, by writing and deleting a small object. It does not claim
// the repository. It returns ErrUnavailable if the repository is not writable.
func (r *Repository) CheckWritable(ctx context.Context) error {
	if d, is := r.store.(*directory); is {
		root, err := d.root()
		if errors.Is(err, errNoRepository) {
			return d.checkCreatable()
		}
		if err != nil {
			return err
		}
		root.Close()
	}
	name := newCheckName()
	u, err := r.store.create(ctx, name, false)
	if err != nil {
		return err
	}
	defer u.abort()
	if _, err := u.Write([]byte("write test by ram; this object can be deleted\n")); err != nil {
		return err
	}
	if err := u.commit(); err != nil {
		return err
	}
	if b, is := r.store.(*bucket); is {
		err = b.checkLock(ctx, name)
	}
	return errors.Join(err, r.store.remove(ctx, name))
}

// checkCreatable checks that the first write would be able to create the directory.
func (d *directory) checkCreatable() error {
	dir := d.path
	for {
		info, err := os.Stat(dir)
		if err == nil && !info.IsDir() {
			return fmt.Errorf("repository %s: %w: %s is not a directory", d.path, ErrUnavailable, dir)
		}
		if err == nil {
			break
		}
		if !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return fmt.Errorf("repository %s: %w: %w", d.path, ErrUnavailable, err)
		}
		dir = filepath.Dir(dir)
	}
	test, err := os.MkdirTemp(dir, ".ram-check-")
	if err == nil {
		err = os.Remove(test)
	}
	if err != nil {
		return fmt.Errorf("repository %s: %w: %w", d.path, ErrUnavailable, err)
	}
	return nil
}
