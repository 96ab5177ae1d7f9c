package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// target is a directory that files are restored to: the data directory or a tablespace. Its contents are created with
// the privileges of the directory's owner. All paths are resolved through os.Root, so nothing is written outside the
// directory even if another process creates symbolic links in it. A target is safe for concurrent use.
type target struct {
	path string
	root *os.Root
	// dir is the directory itself. It is opened before any writes, because syncfs reports only writeback errors that
	// occur after the descriptor was opened.
	dir       *os.File
	user      sysuser.User // the owner
	isDataDir bool         // false for a tablespace
	needed    int64        // bytes
	resumed   bool         // it may have the files of an interrupted fetch

	mu      sync.Mutex
	created map[string]bool       // directories below root
	last    map[string]memoryFile // contents of the files that are written last
}

// targets holds the directories of a backup, keyed by tablespace OID. The data directory has OID zero.
type targets struct {
	dataDir *target
	// byOID has the tablespaces, the data directory under OID zero, and a linked pg_wal under walOID.
	byOID map[uint32]*target
}

// walOID stands for the target of a linked pg_wal. No tablespace has this OID, which is that of the database template1.
const walOID = 1

// openTargets creates the directories and the links to the tablespaces. The directories must be
// empty or absent, and have enough free space for the bytes needed in each.
func openTargets(o Options, needed map[uint32]int64) (*targets, error) {
	t := &targets{byOID: make(map[uint32]*target)}
	t.dataDir = &target{path: o.Dir, user: o.User, isDataDir: true}
	t.dataDir.resumed = o.resumes()
	t.byOID[0] = t.dataDir
	for _, tablespace := range o.Entry.Tablespaces {
		location, resumed := o.placeTablespace(tablespace)
		// The location may come from the untrusted catalog, so its files are not written with root's privileges.
		t.byOID[tablespace.OID] = &target{path: location, user: o.User.WithoutRoot(), resumed: resumed}
	}
	if o.linkedWAL != "" {
		t.byOID[walOID] = &target{path: o.linkedWAL, user: o.User.WithoutRoot()}
	}
	for oid, size := range needed {
		t.byOID[oid].needed = size - t.byOID[oid].fetchedSize()
	}
	if err := errors.Join(t.checkPaths(), t.checkEmpty()); err != nil {
		return nil, err
	}
	if err := t.checkSpace(); err != nil {
		return nil, err
	}
	if err := t.create(o); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

// create makes and opens all directories, and links them. The caller closes t after an error.
func (t *targets) create(o Options) error {
	for oid, d := range t.byOID {
		makeDir := d.make
		if isTablespace(oid) && o.MakeTablespace != nil {
			makeDir = o.MakeTablespace
		}
		if err := makeDir(d.path); err != nil {
			return err
		}
		if err := d.open(); err != nil {
			return err
		}
	}
	return t.createLinks()
}

// checkPaths checks that all paths are absolute and that no directory contains another.
func (t *targets) checkPaths() error {
	for oid, d := range t.byOID {
		if !filepath.IsAbs(d.path) || strings.ContainsAny(d.path, "\x00\n\r") {
			return fmt.Errorf("%s needs an absolute path, not %q", describeTarget(oid), d.path)
		}
		d.path = filepath.Clean(d.path)
	}
	for oid, a := range t.byOID {
		for other, b := range t.byOID {
			isWithin := a.path == b.path || strings.HasPrefix(a.path, b.path+string(filepath.Separator))
			if oid != other && isWithin {
				return fmt.Errorf("%s (%s) overlaps %s (%s); choose a separate directory for each",
					describeTarget(oid), a.path, describeTarget(other), b.path)
			}
		}
	}
	return nil
}

// isTablespace reports whether a key of targets.byOID is that of a tablespace.
func isTablespace(oid uint32) bool { return oid != 0 && oid != walOID }

// describeTarget names the target with an OID, for error messages.
func describeTarget(oid uint32) string {
	switch oid {
	case 0:
		return "the data directory"
	case walOID:
		return "the WAL directory"
	}
	return fmt.Sprintf("tablespace %d", oid)
}

func (t *targets) checkEmpty() error {
	for oid, d := range t.byOID {
		if d.resumed {
			continue
		}
		entries, err := d.user.ReadDir(d.path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return err
		}
		if d == t.dataDir && t.byOID[walOID] != nil {
			entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "pg_wal" })
		}
		if len(entries) == 0 {
			continue // an unreadable directory is rejected later, when it is opened
		}
		if !isTablespace(oid) {
			return fmt.Errorf("%s is not empty; remove its content or choose another directory", d.path)
		}
		return fmt.Errorf("%s, the directory for tablespace %d, is not empty; move its content away", d.path, oid)
	}
	return nil
}

// make creates the directory if it is absent.
func (d *target) make(path string) error {
	return errors.Join(d.user.MakeParents(path), d.user.MakeDir(path))
}

func (d *target) open() (err error) {
	d.dir, err = d.user.OpenDir(d.path)
	if err != nil {
		return err
	}
	d.created, d.last = map[string]bool{".": true}, make(map[string]memoryFile)
	return d.user.Do(func() (err error) {
		d.root, err = os.OpenRoot(d.path)
		return err
	})
}

// createLinks creates the data directory's links to the tablespaces.
func (t *targets) createLinks() error {
	for oid, d := range t.byOID {
		if !isTablespace(oid) || d.resumed {
			continue
		}
		if err := t.dataDir.makeDir("pg_tblspc"); err != nil {
			return err
		}
		name := filepath.Join("pg_tblspc", strconv.FormatUint(uint64(oid), 10))
		if err := t.dataDir.user.Do(func() error { return t.dataDir.root.Symlink(d.path, name) }); err != nil {
			return err
		}
	}
	return nil
}

// makeDir creates a directory and its parents.
func (d *target) makeDir(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.makeDirs(name)
}

func (d *target) makeDirs(name string) error {
	if d.created[name] {
		return nil
	}
	if err := d.makeDirs(filepath.Dir(name)); err != nil {
		return err
	}
	err := d.user.Do(func() error { return d.root.Mkdir(name, 0o700) })
	if err != nil && !d.isFromEarlierFetch(err) {
		return err
	}
	d.created[name] = true
	return nil
}

// maxLastFile limits the size in bytes of the files that are held in memory and written last.
const maxLastFile = 1 << 20

// targetFile is a file that is being restored. WriteAt may be called concurrently, and Close twice.
type targetFile interface {
	io.WriterAt
	io.Closer
}

// create creates a file that has the size of content, and consists of zeros unless it is resumed. The files of
// writtenLast are held in memory until finish writes them. So is an omitted file, which is only verified.
func (d *target) create(name string, content blocks.File) (targetFile, error) {
	size := content.Size
	if err := d.makeDir(filepath.Dir(name)); err != nil {
		return nil, err
	}
	if d.isDataDir && (isOmitted(name) || slices.Contains(writtenLast, name)) {
		if size > maxLastFile {
			return nil, fmt.Errorf("%w: %s has %d bytes in the backup, but the limit is %d; restore another backup",
				backup.ErrDamaged, name, size, maxLastFile)
		}
		inMemory := make(memoryFile, size)
		d.mu.Lock()
		d.last[name] = inMemory
		d.mu.Unlock()
		return inMemory, nil
	}
	f, err := d.createFile(name)
	if err != nil {
		return nil, err
	}
	if err := f.allocate(size); err != nil {
		f.Close()
		return nil, err
	}
	f.pending = pendingRangesOf(content)
	return f, nil
}

func (d *target) createFile(name string) (*diskFile, error) {
	f := &diskFile{}
	err := d.user.Do(func() (err error) {
		f.File, err = d.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if d.isFromEarlierFetch(err) {
			f.resumed = true
			f.File, err = d.root.OpenFile(name, os.O_RDWR, 0)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// memoryFile is a file that is discarded or written to disk later.
type memoryFile []byte

// WriteAt implements io.WriterAt within the size of the file.
func (f memoryFile) WriteAt(p []byte, offset int64) (int, error) { return copy(f[offset:], p), nil }

// Close does nothing.
func (memoryFile) Close() error { return nil }

// diskFile starts writeback before the file is complete, so that dirty pages do not accumulate and the final flush is
// short. See https://man7.org/linux/man-pages/man2/sync_file_range.2.html.
type diskFile struct {
	*os.File
	pending pendingRanges
	resumed bool // an interrupted fetch has created it
}

const writeBackInterval = 4 << 20 // bytes

// pendingRanges has the bytes that have yet to be written in each whole range of writeBackInterval of a file. It is safe
// for concurrent use.
type pendingRanges []atomic.Int32

// pendingRangesOf counts only the extents of a file, because its blocks of zeros need no write.
func pendingRangesOf(file blocks.File) pendingRanges {
	p := make(pendingRanges, file.Size/writeBackInterval)
	for _, e := range file.Extents {
		for i, bytes := range p.split(int64(e.Block)*blocks.Size, int64(e.Count)*blocks.Size) {
			p[i].Add(bytes)
		}
	}
	return p
}

// split yields the index of each range that overlaps length bytes at offset, and the bytes of that overlap.
func (p pendingRanges) split(offset, length int64) iter.Seq2[int64, int32] {
	end := min(offset+length, int64(len(p))*writeBackInterval)
	return func(yield func(int64, int32) bool) {
		for at := offset; at < end; {
			i := at / writeBackInterval
			next := min(end, (i+1)*writeBackInterval)
			if !yield(i, int32(next-at)) {
				return
			}
			at = next
		}
	}
}

// written records a write, and returns the offsets of the ranges that it has completed.
func (p pendingRanges) written(offset, length int64) (completed []int64) {
	for i, bytes := range p.split(offset, length) {
		// The count can become negative, because zeros are written if they are copied from a basis.
		left := p[i].Add(-bytes)
		if left <= 0 && left+bytes > 0 {
			completed = append(completed, i*writeBackInterval)
		}
	}
	return completed
}

// allocate sets the size of the file and reserves its space. Blocks of zeros are never written, and the others arrive in
// any order, so the file would otherwise be sparse and fragmented.
func (f *diskFile) allocate(size int64) error {
	if size == 0 {
		return nil
	}
	err := unix.Fallocate(int(f.Fd()), 0, 0, size)
	for errors.Is(err, unix.EINTR) {
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	if errors.Is(err, unix.EOPNOTSUPP) {
		return f.Truncate(size)
	}
	if err != nil {
		return &os.PathError{Op: "allocate", Path: f.Name(), Err: err}
	}
	return nil
}

// WriteAt implements io.WriterAt. It starts writeback for a range only once the range is complete, so that scattered
// blocks do not cause scattered I/O.
func (f *diskFile) WriteAt(p []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(p, offset)
	for _, start := range f.pending.written(offset, int64(n)) {
		_ = unix.SyncFileRange(int(f.Fd()), start, writeBackInterval, unix.SYNC_FILE_RANGE_WRITE)
		// Wait for all but the last maxWriteBack bytes before the end of this range.
		if err := f.awaitWriteBack(start + writeBackInterval - maxWriteBack); err != nil {
			return n, err
		}
	}
	return n, err
}

// maxWriteBack limits the bytes of a file that are queued for the disk. The commits of a server on a throttled disk
// wait behind them.
const maxWriteBack = 64 << 20

// awaitWriteBack waits for the writes that have been started before an offset, which may be negative.
func (f *diskFile) awaitWriteBack(offset int64) error {
	if offset <= 0 {
		return nil
	}
	err := unix.SyncFileRange(int(f.Fd()), 0, offset, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return &os.PathError{Op: "write", Path: f.Name(), Err: err}
	}
	return nil
}

// flush makes all files durable.
func (t *targets) flush(ctx context.Context) error {
	for _, d := range t.byOID {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := unix.Syncfs(int(d.dir.Fd())); err != nil {
			return fmt.Errorf("flush %s to disk: %w", d.path, err)
		}
	}
	return nil
}

// finish writes pg_control and PG_VERSION. Until these two exist, PostgreSQL rejects the data directory.
func (t *targets) finish() error {
	for _, name := range writtenLast {
		content := t.dataDir.last[name]
		if content == nil {
			return fmt.Errorf("%w: the backup has no %s", backup.ErrDamaged, name)
		}
		if err := t.dataDir.writeDurably(name, content); err != nil {
			return err
		}
	}
	return t.dataDir.dir.Sync()
}

func (d *target) writeDurably(name string, content []byte) error {
	f, err := d.createFile(name)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	dir, err := d.root.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

func (t *targets) close() {
	for _, d := range t.byOID {
		if d.root != nil {
			d.root.Close()
		}
		if d.dir != nil {
			d.dir.Close()
		}
	}
}

// tablespaceDir matches the version-specific subdirectory that PostgreSQL creates in a tablespace location. See
// https://www.postgresql.org/docs/current/storage-file-layout.html.
var tablespaceDir = regexp.MustCompile(`^PG_[0-9]+_[0-9]+$`)

// checkTablespaceName rejects paths that PostgreSQL would not create in a tablespace. The tablespace location can be
// any directory, and other software may read files placed there.
func checkTablespaceName(name string) error {
	first, _, _ := strings.Cut(name, "/")
	if name != "." && !tablespaceDir.MatchString(first) {
		return fmt.Errorf("%q is in a tablespace, but PostgreSQL's files are in a directory such as PG_15_202209061 there", name)
	}
	return nil
}

// writtenLast lists the files of the data directory that are written after all others, in order. An incomplete
// directory is therefore never used.
var writtenLast = []string{"global/pg_control", "PG_VERSION"}

// isOmitted reports whether a file is verified but not written. PostgreSQL would use tablespace_map to recreate links
// to the original tablespace locations.
func isOmitted(name string) bool { return strings.EqualFold(name, "tablespace_map") }
