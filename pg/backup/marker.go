package backup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// markerPrefix begins the names of temporary directories that checks create. They are hidden, so they are no objects.
const markerPrefix = ".ram-check-"

// WithMarker creates a marker where the files of a repository in the directory dir would be stored, calls use with its
// name, and removes it. A host for which HasMarker finds it shares that location. dir need not exist, and is not
// created.
func WithMarker(ctx context.Context, dir string, use func(marker string) error) error {
	s := newInterruptible(nil, dir)
	var marker string
	create := func() error {
		parent, err := nearestDirectory(dir)
		if err != nil {
			return err
		}
		marker, err = os.MkdirTemp(parent, markerPrefix)
		return err
	}
	remove := func() error { return os.Remove(marker) }
	if err := s.begin(ctx, create, func() { _ = remove() }); err != nil {
		return err
	}
	return errors.Join(use(filepath.Base(marker)), s.await(ctx, remove, nil))
}

// HasMarker reports whether this host sees a marker of WithMarker for the directory dir.
func HasMarker(ctx context.Context, dir, marker string) (bool, error) {
	err := newInterruptible(nil, dir).begin(ctx, func() error {
		parent, err := nearestDirectory(dir)
		if err != nil {
			return err
		}
		// An NFS client remembers that a name is missing, until it opens the directory again.
		if opened, err := os.Open(parent); err == nil {
			opened.Close()
		}
		if parent, err = nearestDirectory(dir); err != nil {
			return err
		}
		_, err = os.Lstat(filepath.Join(parent, filepath.Base(marker)))
		return err
	}, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
