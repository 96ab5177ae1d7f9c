package delta

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// tree is the receiver's directory. Its methods must be called within sysuser.User.Do. read may run concurrently with
// write.
type tree struct {
	dir, basis string
	// received has the type of each path that belongs in the directory.
	received map[string]fs.FileMode
}

func newTree(dir, basis string, h Header) *tree {
	t := &tree{dir: dir, basis: basis, received: map[string]fs.FileMode{".": fs.ModeDir}}
	for oid := range h.Tablespaces {
		t.received[TablespacePath(oid)] = fs.ModeSymlink
	}
	return t
}

// read fills the beginning of content with whole blocks of an extent. It first reads from the file that an interrupted
// transfer has left. Where that file ends, it continues with the file in the basis (Options.Basis). inPlace reports
// whether the first file contained the entire extent.
func (t *tree) read(e extent, content []byte) (n int, inPlace bool) {
	n = readBlocks(filepath.Join(t.dir, e.Path), content, e.Offset)
	if n == len(content) || t.basis == "" {
		return n, n == len(content)
	}
	return n + readBlocks(filepath.Join(t.basis, e.Path), content[n:], e.Offset+int64(n)), false
}

// readBlocks returns the number of bytes that it has read: all, or a multiple of blockSize. It ignores errors, because
// blocks that cannot be read are simply transferred.
func readBlocks(path string, content []byte, offset int64) int {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return 0
	}
	defer f.Close()
	n, _ := f.ReadAt(content, offset)
	if n < len(content) {
		n -= n % blockSize
	}
	return n
}

// write creates the directory or file of an extent, and writes content, if any, at its offset.
func (t *tree) write(e extent, content []byte) error {
	path := filepath.Join(t.dir, e.Path)
	if _, known := t.received[e.Path]; !known {
		stat := os.Lstat
		if e.Path == "pg_wal" {
			stat = os.Stat // it may be a link to another disk
		}
		// An interrupted transfer may have left something else under this name.
		if info, err := stat(path); err == nil && info.Mode().Type() != e.Mode.Type() {
			if err := sysuser.RemoveAll(path); err != nil {
				return err
			}
		}
		t.received[e.Path] = e.Mode.Type()
	}
	if e.Mode.IsDir() {
		return os.MkdirAll(path, e.Mode.Perm()|0o700)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW, e.Mode.Perm()|0o600)
	if err != nil {
		return err
	}
	// After the file's last extent, cut off the rest of a longer file that an interrupted transfer has left.
	if _, err = f.WriteAt(content, e.Offset); err == nil && e.Offset+e.Length == e.Size {
		err = f.Truncate(e.Size)
	}
	// Begin the writeback now, so that little remains to be flushed.
	_ = unix.SyncFileRange(int(f.Fd()), e.Offset, e.Length, unix.SYNC_FILE_RANGE_WRITE)
	return errors.Join(err, f.Close())
}

// pruneAll removes everything that was not received.
func (t *tree) pruneAll() error {
	for name, kind := range t.received {
		if kind.IsDir() {
			if err := t.prune(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush flushes everything that was received, including files that were kept from an interrupted transfer.
func (t *tree) flush(ctx context.Context) error {
	for name := range t.received {
		if err := ctx.Err(); err != nil {
			return err
		}
		f, err := os.Open(filepath.Join(t.dir, name))
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// prune removes the entries of a directory that were not received.
func (t *tree) prune(dir string) error {
	entries, err := os.ReadDir(filepath.Join(t.dir, dir))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name := filepath.Join(dir, entry.Name())
		if _, received := t.received[name]; !received {
			if err := sysuser.RemoveAll(filepath.Join(t.dir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}
