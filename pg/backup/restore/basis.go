package restore

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/backup/blocks"
)

// compareBlocks is the number of blocks that are read from the basis at a time.
const compareBlocks = 128

// reuseBasis copies the matching blocks from Options.Basis into the files of the batch, and returns the requests for
// the blocks that neither the basis nor an interrupted fetch has provided.
func (f *fileFetcher) reuseBasis(ctx context.Context) ([]blocks.Request, error) {
	requests := f.batch.requests
	if f.options.Basis == "" && !f.targets.dataDir.resumed {
		return requests, nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(f.options.downloads())
	buffers := make(chan []byte, f.options.downloads())
	for range f.options.downloads() {
		buffers <- make([]byte, compareBlocks*blocks.Size)
	}
	for i := range requests {
		group.Go(func() (err error) {
			buffer := <-buffers
			defer func() { buffers <- buffer }()
			requests[i].Blocks, err = f.reuseFile(ctx, requests[i].File, f.open[i], buffer)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	// A nil Blocks requests the whole file, whereas an empty one means that the basis had every block.
	complete := func(r blocks.Request) bool { return r.Blocks != nil && len(r.Blocks) == 0 }
	return slices.DeleteFunc(requests, complete), nil
}

// reuseFile copies from Options.Basis the blocks of a file that have the same digest there as in the backup. It returns
// the numbers of the blocks that are still missing, or nil if there is no file to compare. Blocks of the basis that
// cannot be read count as different.
func (f *fileFetcher) reuseFile(
	ctx context.Context, file blocks.File, to *countedFile, buffer []byte,
) ([]uint32, error) {
	old := f.openInBasis(file.Path)
	if old != nil {
		defer old.Close()
	} else if to.resumedFile() == nil {
		return nil, nil
	}
	digests, err := f.from.Digests(ctx, file)
	if err != nil {
		return nil, err
	}
	kept, err := to.keepFetched(ctx, digests)
	if err != nil {
		return nil, err
	}
	missing := []uint32{}
	for first := 0; first < len(digests); first += compareBlocks {
		offset := int64(first) * blocks.Size
		content := buffer[:min(int64(len(buffer)), file.Size-offset)]
		read := 0
		if old != nil {
			read, _ = old.ReadAt(content, offset)
		}
		run := 0 // the beginning of the matching blocks that have not been copied
		for at := 0; at < len(content); at += blocks.Size {
			end, number := min(at+blocks.Size, len(content)), first+at/blocks.Size
			if !kept[number] && end <= read && blocks.Sum(content[at:end]) == digests[number] {
				continue
			}
			if err := to.copyFrom(reflinkFile{old}, content[run:at], offset+int64(run)); err != nil {
				return nil, err
			}
			run = end
			if !kept[number] {
				missing = append(missing, uint32(number))
			}
		}
		if err := to.copyFrom(reflinkFile{old}, content[run:], offset+int64(run)); err != nil {
			return nil, err
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// openInBasis opens a file of Options.Basis. It returns nil if there is no basis, or the file cannot be opened.
func (f *fileFetcher) openInBasis(name string) (old *os.File) {
	if f.options.Basis == "" {
		return nil
	}
	_ = f.options.User.Do(func() (err error) {
		// The basis is untrusted: it is opened as PostgreSQL's user, and the file may be a link or a named pipe.
		old, err = os.OpenFile(filepath.Join(f.options.Basis, name), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
		return err
	})
	return old
}

// basisFile is a file of Options.Basis. A server may be writing to it.
type basisFile interface {
	io.ReaderAt
	// shareWith gives another file the present blocks of a range, at the same offset.
	shareWith(to *os.File, offset int64, length int) error
}

// reflinkFile is a basisFile whose blocks can be shared on file systems with reflinks, such as XFS and Btrfs.
//
// See https://man7.org/linux/man-pages/man2/ioctl_ficlonerange.2.html.
type reflinkFile struct{ *os.File }

func (f reflinkFile) shareWith(to *os.File, offset int64, length int) error {
	return unix.IoctlFileCloneRange(int(to.Fd()), &unix.FileCloneRange{
		Src_fd: int64(f.Fd()), Src_offset: uint64(offset), Src_length: uint64(length), Dest_offset: uint64(offset),
	})
}

// copyFrom writes content at offset. It was read from that offset of old, whose blocks are shared if possible.
func (c *countedFile) copyFrom(old basisFile, content []byte, offset int64) error {
	if len(content) == 0 {
		return nil
	}
	disk, onDisk := c.targetFile.(*diskFile)
	// A server may have changed the blocks since they were compared, so check them again after sharing them. A plain
	// write is the fallback, also for files that are held in memory.
	if onDisk && old.shareWith(disk.File, offset, len(content)) == nil && stillHas(old, content, offset) {
		c.count(len(content))
		return nil
	}
	_, err := c.WriteAt(content, offset)
	return err
}

// stillHas reports whether a file has the content that was read from it earlier.
func stillHas(f io.ReaderAt, content []byte, offset int64) bool {
	again := make([]byte, len(content))
	_, err := f.ReadAt(again, offset)
	return err == nil && bytes.Equal(again, content)
}
