package hotset

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Dir is a data directory. Its methods modify no file, and are safe for concurrent use while the server runs.
type Dir struct {
	Path string
	// User is the system user that PostgreSQL runs as.
	User sysuser.User
}

// relationPath matches the segments of all relations but the temporary ones.
//
// See https://www.postgresql.org/docs/current/storage-file-layout.html.
var relationPath = regexp.MustCompile(`^(global|base/\d+|pg_tblspc/\d+/PG_\d+_\d+/\d+)/\d+(_fsm|_vm)?(\.\d+)?$`)

// withFile calls fn with an open relation file. It does nothing if the file does not exist: the relation is unlogged,
// has been dropped, or has not been replayed yet.
func (d Dir) withFile(path string, fn func(*os.File) error) error {
	if !relationPath.MatchString(path) {
		return fmt.Errorf("%q is not a relation file", path)
	}
	file, err := d.User.WithoutRoot().OpenRegular(filepath.Join(d.Path, path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	return fn(file)
}

// resident returns the blocks of a file that are in the page cache, and the length of the file in blocks.
func (d Dir) resident(path string, blockSize pg.Bytes) (cached Bitmap, length int, err error) {
	size, pageSize := int(blockSize), os.Getpagesize()
	err = d.withFile(path, func(file *os.File) error {
		info, err := file.Stat()
		if err != nil {
			return err
		}
		length = int(info.Size()) / size
		if length == 0 {
			return nil
		}
		pages, err := mincore(file, length*size)
		if err != nil {
			return fmt.Errorf("find the cached pages of %s: %w", path, err)
		}
		for block := range length {
			// A block may span several pages, and counts as cached if its first and last pages are.
			first, last := block*size/pageSize, ((block+1)*size-1)/pageSize
			if pages[first]&pages[last]&1 != 0 {
				cached.add(block)
			}
		}
		return nil
	})
	return cached, length, err
}

// mincore returns a byte for each page in the first size bytes of a file. Its lowest bit is set if the page is cached.
// The mapping is never accessed, so the file may be truncated meanwhile.
//
// See https://man7.org/linux/man-pages/man2/mincore.2.html.
func mincore(file *os.File, size int) ([]byte, error) {
	mapping, err := unix.Mmap(int(file.Fd()), 0, size, unix.PROT_NONE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	defer unix.Munmap(mapping)
	pages := make([]byte, (size-1)/os.Getpagesize()+1)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(unsafe.SliceData(mapping))), uintptr(size), uintptr(unsafe.Pointer(&pages[0])))
	if errno != 0 {
		return nil, errno
	}
	return pages, nil
}
