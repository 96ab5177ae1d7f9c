package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// sweepAge is the minimum age at which an unlocked temporary file is deleted. A newer file may belong to a writer that
// has not locked it yet.
const sweepAge = time.Minute

// fileUpload writes a temporary file and renames it when it is complete and durable.
type fileUpload struct {
	ctx      context.Context // passed to create
	d        *directory
	root     *os.Root
	f        *os.File
	temp     string
	name     string
	ifAbsent bool
}

func (d *directory) create(ctx context.Context, name string, o CreateOptions) (upload, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	open := d.root
	if name == ownerObject {
		// d.root requires ram.json as proof that the file system is mounted, so only that file may create the
		// directory.
		open = d.newRoot
	}
	root, err := open()
	if err != nil {
		return nil, err
	}
	d.sweep.Do(func() { removeStaleTempFiles(root) })
	u := &fileUpload{ctx: ctx, d: d, root: root, name: name, ifAbsent: o.IfAbsent, temp: path.Join(tempDir, rand.Text())}
	u.f, err = u.openTemp()
	if err != nil {
		root.Close()
		return nil, d.failure(name, err)
	}
	return u, nil
}

func (u *fileUpload) openTemp() (*os.File, error) {
	if err := u.root.MkdirAll(tempDir, 0o700); err != nil {
		return nil, err
	}
	f, err := u.root.OpenFile(u.temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	// The lock keeps removeStaleTempFiles from deleting the file. On a file system without locks, that function cannot
	// lock the file either, and leaves it.
	if err := lock(f); err != nil && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, syscall.ENOLCK) {
		f.Close()
		return nil, err
	}
	return f, nil
}

// removeStaleTempFiles deletes temporary files left by killed writers. It ignores errors, because such files are harmless.
func removeStaleTempFiles(root *os.Root) {
	entries, err := fs.ReadDir(root.FS(), tempDir)
	if err != nil {
		return
	}
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil || !info.Mode().IsRegular() || time.Since(info.ModTime()) < sweepAge {
			continue
		}
		name := path.Join(tempDir, entry.Name())
		f, err := root.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			continue
		}
		// A running writer holds the lock on its file.
		if lock(f) == nil {
			root.Remove(name)
		}
		f.Close()
	}
}

func (u *fileUpload) Write(p []byte) (int, error) {
	if u.ctx.Err() != nil {
		return 0, context.Cause(u.ctx)
	}
	n, err := u.f.Write(p)
	if err != nil {
		err = u.d.failure(u.name, err)
	}
	return n, err
}

func (u *fileUpload) commit() error {
	if u.ctx.Err() != nil {
		return context.Cause(u.ctx)
	}
	if err := u.f.Sync(); err != nil {
		return u.d.failure(u.name, err)
	}
	if u.ctx.Err() != nil {
		return context.Cause(u.ctx) // the caller may have abandoned the upload long ago
	}
	if err := u.publish(); err != nil {
		return err
	}
	u.abort() // deletes the temporary name, if it still exists
	return nil
}

// publish moves the file to its final name. It retries if a concurrent deletion removes the parent directory.
func (u *fileUpload) publish() error {
	for attempt := 0; ; attempt++ {
		err := u.publishOnce()
		if err == nil {
			return nil
		}
		if !errors.Is(err, fs.ErrNotExist) || attempt == 10 {
			return u.d.failure(u.name, err)
		}
	}
}

func (u *fileUpload) publishOnce() error {
	if err := u.makeDirs(path.Dir(u.name)); err != nil {
		return err
	}
	if err := u.rename(); err != nil {
		return err
	}
	return syncIn(u.root, path.Dir(u.name))
}

// makeDirs creates a directory and its parents durably.
func (u *fileUpload) makeDirs(dir string) error {
	if dir == "." {
		return nil
	}
	if info, err := u.root.Stat(dir); err == nil && info.IsDir() {
		return nil
	}
	if err := u.makeDirs(path.Dir(dir)); err != nil {
		return err
	}
	if err := u.root.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncIn(u.root, path.Dir(dir))
}

func (u *fileUpload) rename() error {
	if !u.ifAbsent {
		return u.root.Rename(u.temp, u.name)
	}
	// Unlike a rename, a hard link fails if the name exists.
	err := u.root.Link(u.temp, u.name)
	if err == nil || errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return u.renameNoReplace(err)
}

// renameNoReplace renames the file unless the target exists. It is the fallback for file systems without hard links.
// See RENAME_NOREPLACE in https://man7.org/linux/man-pages/man2/rename.2.html.
func (u *fileUpload) renameNoReplace(linkErr error) error {
	top, err := u.root.Open(".")
	if err != nil {
		return err
	}
	defer top.Close()
	fd := int(top.Fd())
	err = unix.Renameat2(fd, u.temp, fd, u.name, unix.RENAME_NOREPLACE)
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENOSYS) {
		return fmt.Errorf("the file system supports neither hard links (%w) nor renaming without replacing", linkErr)
	}
	return err
}

// abort deletes the temporary file, if it still exists.
func (u *fileUpload) abort() {
	if u.f == nil {
		return
	}
	u.root.Remove(u.temp)
	u.f.Close()
	u.root.Close()
	u.f = nil
}
