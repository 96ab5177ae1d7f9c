package lazy

import (
	"context"
	"errors"
	"io"
	"math/big"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/ramhq/ram/pg/backup/blocks"
)

// file is a regular file. Each of its blocks comes either from the backup or from the overlay.
//
// Its operations ignore the context of the request. The kernel cancels that whenever the caller receives a signal, and
// PostgreSQL does not retry every interrupted call.
type file struct {
	fs.Inode
	fs     *FS
	source source       // empty for a new file
	size   atomic.Int64 // changes only while mu is locked

	mu      sync.RWMutex
	backed  int64   // the number of the backup's blocks that no truncation has removed
	written big.Int // has a bit for each of those blocks, which is set if the overlay replaces it
	overlay string  // its path; empty before the first change
}

var _ interface {
	fs.NodeGetattrer
	fs.NodeSetattrer
	fs.NodeOpener
	fs.NodeReader
	fs.NodeWriter
	fs.NodeAllocater
	fs.NodeFlusher
	fs.NodeFsyncer
	fs.NodeOnForgetter
} = (*file)(nil)

// newFile returns a file with the content that it has in the backup.
func newFile(m *FS, content blocks.File) *file {
	f := &file{fs: m, source: source{File: content}, backed: int64(content.Blocks())}
	f.size.Store(content.Size)
	return f
}

func (f *file) attributes() fuse.Attr {
	return fuse.Attr{Mode: 0o600, Nlink: 1, Size: uint64(f.size.Load())}
}

// Getattr implements fs.NodeGetattrer.
func (f *file) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Attr = f.attributes()
	return 0
}

// Setattr implements fs.NodeSetattrer. It changes only the size.
func (f *file) Setattr(_ context.Context, _ fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	var err error
	if size, resizes := in.GetSize(); resizes {
		err = f.truncate(int64(size))
	}
	out.Attr = f.attributes()
	out.Owner = fuse.Owner{Uid: f.fs.options.User.UID, Gid: f.fs.options.User.GID}
	return f.fs.errno(err)
}

// Open implements fs.NodeOpener.
func (f *file) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_KEEP_CACHE, 0
}

// Read implements fs.NodeReader.
func (f *file) Read(_ context.Context, _ fs.FileHandle, p []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	end := max(offset, min(offset+int64(len(p)), f.size.Load()))
	for at := offset; at < end; {
		// Consecutive blocks with the same origin take one read.
		inBackup := f.isInBackup(at)
		next := at
		for next < end && f.isInBackup(next) == inBackup {
			next = min(end, blockStart(next)+blocks.Size)
		}
		read := f.readOverlay
		if inBackup {
			read = f.readBackup
		}
		if err := read(p[at-offset:next-offset], at); err != nil {
			return nil, f.fs.errno(err)
		}
		at = next
	}
	return fuse.ReadResultData(p[:end-offset]), 0
}

// Write implements fs.NodeWriter.
func (f *file) Write(_ context.Context, _ fs.FileHandle, p []byte, offset int64) (uint32, syscall.Errno) {
	end := offset + int64(len(p))
	err := f.change(func(overlay *os.File) error {
		if err := errors.Join(f.split(overlay, offset), f.split(overlay, end)); err != nil {
			return err
		}
		if _, err := overlay.WriteAt(p, offset); err != nil {
			return err
		}
		for at := blockStart(offset); at < end; at += blocks.Size {
			f.markWritten(at)
		}
		f.size.Store(max(f.size.Load(), end))
		return nil
	})
	return uint32(len(p)), f.fs.errno(err)
}

// Allocate implements fs.NodeAllocater. It extends the file, but reserves no space.
func (f *file) Allocate(_ context.Context, _ fs.FileHandle, offset, length uint64, mode uint32) syscall.Errno {
	if mode != 0 {
		return syscall.EOPNOTSUPP
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.size.Store(max(f.size.Load(), int64(offset+length)))
	return 0
}

// Flush implements fs.NodeFlusher. After this result, the kernel closes all files without a request.
func (f *file) Flush(context.Context, fs.FileHandle) syscall.Errno { return syscall.ENOSYS }

// Fsync implements fs.NodeFsyncer, and does nothing.
func (f *file) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return 0 }

// OnForget frees the space of a file that has been removed and closed.
func (f *file) OnForget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.overlay != "" {
		_ = f.fs.options.User.Remove(f.overlay) // otherwise it is removed with Options.Dir
	}
}

func blockStart(offset int64) int64 { return offset - offset%blocks.Size }

// isInBackup reports whether the block at an offset is still that of the backup.
func (f *file) isInBackup(offset int64) bool {
	block := offset / blocks.Size
	return block < f.backed && f.written.Bit(int(block)) == 0
}

func (f *file) markWritten(offset int64) {
	if f.isInBackup(offset) {
		f.written.SetBit(&f.written, int(offset/blocks.Size), 1)
	}
}

func (f *file) truncate(size int64) error {
	return f.change(func(overlay *os.File) error {
		if err := f.split(overlay, size); err != nil {
			return err
		}
		if err := overlay.Truncate(size); err != nil {
			return err
		}
		f.backed = min(f.backed, size/blocks.Size)
		f.size.Store(size)
		return nil
	})
}

// change locks the file, and calls apply with its overlay. Overlays are not kept open, because there may be more of
// them than a process has descriptors.
func (f *file) change(apply func(overlay *os.File) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	path, open := f.overlay, f.fs.open
	if path == "" {
		path, open = f.fs.newPath(), f.fs.create
	}
	overlay, err := open(path)
	if err != nil {
		return err
	}
	f.overlay = path
	return errors.Join(apply(overlay), overlay.Close())
}

// split prepares a change that begins or ends at an offset. If that is inside a block of the backup, it copies the
// block to the overlay.
func (f *file) split(overlay *os.File, offset int64) error {
	start := blockStart(offset)
	if offset == start || !f.isInBackup(start) {
		return nil
	}
	block := make([]byte, blocks.Size)
	if err := f.readBackup(block, start); err != nil {
		return err
	}
	if _, err := overlay.WriteAt(block, start); err != nil {
		return err
	}
	f.markWritten(start)
	return nil
}

// readBackup fills p from the backup. A short last block is padded with zeros, because the file may have been extended.
func (f *file) readBackup(p []byte, offset int64) error {
	for len(p) > 0 && offset < f.source.Size {
		n := min(int64(len(p)), chunkSize-offset%chunkSize, f.source.Size-offset)
		if err := f.fs.cache.read(&f.source, p[:n], offset); err != nil {
			return err
		}
		p, offset = p[n:], offset+n
	}
	clear(p)
	return nil
}

// readOverlay fills p from the overlay. Beyond its end are the zeros that Allocate has added.
func (f *file) readOverlay(p []byte, offset int64) error {
	clear(p)
	if f.overlay == "" {
		return nil
	}
	overlay, err := f.fs.open(f.overlay)
	if err != nil {
		return err
	}
	defer overlay.Close()
	if _, err := overlay.ReadAt(p, offset); err != io.EOF {
		return err
	}
	return nil
}
