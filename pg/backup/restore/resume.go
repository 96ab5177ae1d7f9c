package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

// resumes reports whether Dir has the files of an interrupted fetch.
func (o Options) resumes() bool {
	entries, _ := o.User.ReadDir(o.Dir) // checkEmpty reports the error
	return o.Resume && slices.ContainsFunc(entries, fs.DirEntry.IsDir)
}

// placeTablespace returns the directory of a tablespace, and whether an interrupted fetch has linked it already.
func (o Options) placeTablespace(t backup.Tablespace) (location string, resumed bool) {
	linked, err := o.User.Readlink(filepath.Join(o.Dir, "pg_tblspc", fmt.Sprint(t.OID)))
	switch {
	case o.Resume && err == nil:
		return linked, true
	case o.Tablespace != nil:
		return o.Tablespace(t), false
	}
	return t.Location, false
}

// isFromEarlierFetch reports whether err only shows that an interrupted fetch has created a file or directory.
func (d *target) isFromEarlierFetch(err error) bool { return d.resumed && errors.Is(err, fs.ErrExist) }

// fetchedSize returns the bytes that an interrupted fetch has allocated in the directory. Unreadable files are omitted.
func (d *target) fetchedSize() (size int64) {
	if !d.resumed {
		return 0
	}
	var add func(dir string)
	add = func(dir string) {
		entries, _ := d.user.ReadDir(dir)
		for _, entry := range entries {
			path := filepath.Join(dir, entry.Name())
			if entry.IsDir() {
				add(path)
			} else if info, err := d.user.Lstat(path); err == nil {
				size += info.Size()
			}
		}
	}
	add(d.path)
	return size
}

// resumedFile returns the file on disk if an interrupted fetch has created it, and otherwise nil.
func (c *countedFile) resumedFile() *diskFile {
	if disk, onDisk := c.targetFile.(*diskFile); onDisk && disk.resumed {
		return disk
	}
	return nil
}

// keepFetched reports for each block whether an interrupted fetch has written it correctly. It clears the other blocks,
// because a block of zeros in the backup is never written.
func (c *countedFile) keepFetched(ctx context.Context, digests []blocks.Digest) (kept []bool, err error) {
	kept = make([]bool, len(digests))
	file := c.resumedFile()
	if file == nil {
		return kept, nil
	}
	buffer, zeros := make([]byte, blocks.Size), make([]byte, blocks.Size)
	for number, digest := range digests {
		offset := int64(number) * blocks.Size
		block := buffer[:min(blocks.Size, c.size-offset)]
		if _, err := file.ReadAt(block, offset); err != nil {
			return nil, err
		}
		kept[number] = blocks.Sum(block) == digest
		if kept[number] {
			c.count(len(block))
		} else if !bytes.HasPrefix(zeros, block) {
			if _, err := file.File.WriteAt(zeros[:len(block)], offset); err != nil {
				return nil, err
			}
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	return kept, nil
}
