package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"strings"
	"sync"
	"syscall"

	"github.com/ramhq/ram/pg/backup/objstore"
	"github.com/ramhq/ram/pg/base/flock"
)

// tempDir holds objects that are being written. It cannot collide with an object, because object names never begin with
// a dot.
const tempDir = ".ram-tmp"

// directory implements store on a local or mounted directory. Objects are files with mode 0600 that appear once they
// are complete and durable. No path can escape the directory, even through symbolic links.
type directory struct {
	path  string
	sweep sync.Once // removes stale temporary files before the first write
	// mayLackOwner makes root accept a directory without ram.json. It is only for HasContent.
	mayLackOwner bool
}

func (d *directory) close() error { return nil }

// root opens the directory. It returns errNoOwnerFile if ram.json is missing, because the directory is then probably
// the mount point of an unmounted file system. The directory is reopened for each operation, because the file system
// can be remounted at any time.
func (d *directory) root() (*os.Root, error) {
	if d.mayLackOwner {
		return d.rootWith(".")
	}
	return d.rootWith(ownerObject)
}

// rootWith opens the directory. It returns errNoOwnerFile unless the named file is in it.
func (d *directory) rootWith(name string) (*os.Root, error) {
	root, err := openRootWith(d.path, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("repository %s: %w", d.path, errNoOwnerFile)
	}
	if err != nil {
		return nil, fmt.Errorf("repository %s: %w: %w", d.path, ErrUnavailable, err)
	}
	return root, nil
}

// openRootWith opens dir if it has an entry with the given name.
func openRootWith(dir, name string) (*os.Root, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	if _, err := root.Lstat(name); err != nil {
		root.Close()
		return nil, err
	}
	return root, nil
}

// newRoot creates and opens the directory. It is used only to write ram.json.
func (d *directory) newRoot() (*os.Root, error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return nil, d.failure(ownerObject, err)
	}
	root, err := os.OpenRoot(d.path)
	if err != nil {
		return nil, d.failure(ownerObject, err)
	}
	return root, nil
}

// failure adds the name of the object to an error and wraps the matching error of this package.
func (d *directory) failure(name string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("object %s: %w in %s", name, ErrNotFound, d.path)
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("object %s: %w in %s", name, ErrExists, d.path)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.Is(err, ErrUnavailable):
		return err
	}
	return fmt.Errorf("object %s in %s: %w: %w", name, d.path, ErrUnavailable, err)
}

func (d *directory) open(ctx context.Context, name string, part objstore.Range) (io.ReadCloser, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	root, err := d.root()
	if errors.Is(err, errNoOwnerFile) && strings.HasPrefix(name, systemsPrefix) {
		// The records below systemsPrefix are needed to re-create a lost ram.json, so they can be read without it.
		if root, err = d.rootWith(name); errors.Is(err, errNoOwnerFile) {
			return nil, d.failure(name, fs.ErrNotExist)
		}
	}
	if err != nil {
		return nil, err
	}
	defer root.Close()
	// O_NONBLOCK keeps a named pipe from blocking the call.
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, d.failure(name, err)
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		return nil, d.failure(name, errors.Join(err, errors.New("it is not a regular file")))
	}
	content := io.NewSectionReader(f, part.Offset, cmp.Or(part.Length, math.MaxInt64-part.Offset))
	return &fileReader{ctx: ctx, d: d, name: name, f: f, content: content}, nil
}

// fileReader reads an object until its context is done.
type fileReader struct {
	ctx     context.Context // passed to open
	d       *directory
	name    string
	f       *os.File
	content io.Reader // the requested range of f
}

func (r *fileReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, fmt.Errorf("object %s: %w", r.name, context.Cause(r.ctx))
	}
	n, err := r.content.Read(p)
	if err != nil && err != io.EOF {
		err = r.d.failure(r.name, err)
	}
	return n, err
}

func (r *fileReader) Close() error { return r.f.Close() }

// walk implements store. It starts at the deepest directory that the prefix names. It skips hidden names, such as
// tempDir, and everything but regular files, because those are not objects.
func (d *directory) walk(ctx context.Context, prefix string, visit func(objstore.Object)) error {
	root, err := d.root()
	if err != nil {
		return err
	}
	defer root.Close()
	top := "."
	if end := strings.LastIndexByte(prefix, '/'); end >= 0 {
		top = prefix[:end]
	}
	err = fs.WalkDir(root.FS(), top, func(name string, entry fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil // deleted since it was listed
		case err != nil:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case name == top:
			return nil
		case entry.IsDir():
			if hidden(entry.Name()) || !within(name+"/", prefix) {
				return fs.SkipDir
			}
			return nil
		case hidden(entry.Name()), !entry.Type().IsRegular(), !strings.HasPrefix(name, prefix):
			return nil
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		visit(objstore.Object{Key: name, Size: info.Size(), At: info.ModTime()})
		return nil
	})
	if err != nil {
		return d.failure(prefix+"*", err)
	}
	return nil
}

func hidden(name string) bool { return strings.HasPrefix(name, ".") }

// within reports whether a directory can contain names with the prefix.
func within(directory, prefix string) bool {
	return strings.HasPrefix(directory, prefix) || strings.HasPrefix(prefix, directory)
}

// remove deletes an object and any parent directories that become empty.
func (d *directory) remove(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	root, err := d.root()
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return d.failure(name, err)
	}
	dir := path.Dir(name)
	// Remove fails at the first directory that is not empty. Syncing that one makes all the deletions durable.
	for ; dir != "."; dir = path.Dir(dir) {
		if err := root.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	err = syncIn(root, dir)
	for ; errors.Is(err, fs.ErrNotExist) && dir != "."; err = syncIn(root, dir) {
		dir = path.Dir(dir) // a concurrent call has deleted this directory too
	}
	if err != nil {
		return d.failure(name, err)
	}
	return nil
}

// syncIn makes the entries of a directory durable.
func syncIn(root *os.Root, dir string) error {
	f, err := root.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// lock protects a file that is being written, so that removeStaleTempFiles does not delete it. The lock also applies
// across hosts if the file system supports that.
func lock(f *os.File) error { return flock.Lock(f, 0) }
