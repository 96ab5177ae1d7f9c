package lazy

import (
	"context"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// directory is a directory in memory. The library looks up, lists, adds and removes its entries.
type directory struct {
	fs.Inode
	fs       *FS
	catalogs catalogs
}

var _ interface {
	fs.NodeGetattrer
	fs.NodeMkdirer
	fs.NodeCreater
	fs.NodeUnlinker
	fs.NodeRmdirer
	fs.NodeRenamer
	fs.NodeFsyncer
} = (*directory)(nil)

func (d *directory) newDirectory(ctx context.Context) *fs.Inode {
	return d.NewPersistentInode(ctx, &directory{fs: d.fs}, fs.StableAttr{Mode: syscall.S_IFDIR})
}

// Getattr implements fs.NodeGetattrer.
func (d *directory) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Attr = fuse.Attr{Mode: 0o700, Nlink: 1}
	return 0
}

// Mkdir implements fs.NodeMkdirer.
func (d *directory) Mkdir(ctx context.Context, _ string, _ uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	out.Attr = fuse.Attr{Mode: 0o700, Nlink: 1}
	return d.newDirectory(ctx), 0
}

// Create implements fs.NodeCreater.
func (d *directory) Create(
	ctx context.Context, _ string, _, _ uint32, out *fuse.EntryOut,
) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	created := &file{fs: d.fs}
	out.Attr = created.attributes()
	return d.NewPersistentInode(ctx, created, fs.StableAttr{}), nil, fuse.FOPEN_KEEP_CACHE, 0
}

// Unlink implements fs.NodeUnlinker. An open file remains usable; see file.OnForget.
func (d *directory) Unlink(_ context.Context, name string) syscall.Errno {
	child := d.GetChild(name)
	if child == nil {
		return syscall.ENOENT
	}
	if len(child.Children()) > 0 {
		return syscall.ENOTEMPTY
	}
	child.ForgetPersistent()
	return 0
}

// Rmdir implements fs.NodeRmdirer.
func (d *directory) Rmdir(ctx context.Context, name string) syscall.Errno { return d.Unlink(ctx, name) }

// Rename implements fs.NodeRenamer.
func (d *directory) Rename(ctx context.Context, _ string, to fs.InodeEmbedder, name string, flags uint32) syscall.Errno {
	if flags != 0 {
		return syscall.EINVAL
	}
	if to.EmbeddedInode().GetChild(name) == nil {
		return 0
	}
	return to.(*directory).Unlink(ctx, name)
}

// Fsync implements fs.NodeFsyncer, and does nothing.
func (d *directory) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return 0 }
