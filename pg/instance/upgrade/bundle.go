package upgrade

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/klauspost/compress/s2"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// The bundle is a tar archive of the primary's new data directory before its first start. It is compressed with S2,
// which also adds checksums. Its entries are:
//
//   - first, headerName with the header;
//   - for each relation that pg_upgrade has linked, one hard link that stands for all its forks and segments;
//   - a symbolic link without a target for each tablespace;
//   - all other directories and files;
//   - last, the control file, which shows that the archive is complete.
const (
	bundleFile    = "bundle.tar.s2"
	headerName    = "ram-upgrade.json"
	tablespaceDir = "pg_tblspc"
)

// header identifies the data from which a bundle was created.
type header struct {
	Attempt uint64 `json:"attempt"`
	// From is the system identifier before the upgrade, and Checkpoint is the shutdown checkpoint of the old primary.
	From       pg.SystemID `json:"from"`
	Checkpoint pg.LSN      `json:"checkpoint"`
}

// relationFile matches the name of a relation's file: its number, its fork and its segment.
//
// See https://www.postgresql.org/docs/current/storage-file-layout.html.
var relationFile = regexp.MustCompile(`^(\d+)(_fsm|_vm|_init)?(\.\d+)?$`)

// linkedFork returns the relation of a file that pg_upgrade would link, or an empty string. pg_upgrade does not link
// initialization forks.
func linkedFork(name string) (relation string) {
	match := relationFile.FindStringSubmatch(name)
	if match == nil || match[2] == "_init" {
		return ""
	}
	return match[1]
}

// walk calls visit with the entries of each directory of a data directory, parents first. Paths are relative to root.
// walk follows the links to tablespaces, where it visits only the files of the given major version. visit returns the
// entries into which walk may descend.
func walk(root, dir string, major int, visit func(dir string, entries []fs.DirEntry) ([]fs.DirEntry, error)) error {
	entries, err := os.ReadDir(filepath.Join(root, dir))
	if err != nil {
		return err
	}
	if filepath.Dir(dir) == tablespaceDir {
		entries = only(entries, func(name string) bool { return strings.HasPrefix(name, datadir.TablespacePrefix(major)) })
	}
	if entries, err = visit(dir, entries); err != nil {
		return err
	}
	for _, entry := range entries {
		isTablespace := dir == tablespaceDir && entry.Type() == fs.ModeSymlink
		if entry.IsDir() || isTablespace {
			if err := walk(root, filepath.Join(dir, entry.Name()), major, visit); err != nil {
				return err
			}
		}
	}
	return nil
}

// inode identifies a file on this host.
type inode struct{ device, number uint64 }

func inodeOf(entry fs.DirEntry) (inode, error) {
	info, err := entry.Info()
	if err != nil {
		return inode{}, err
	}
	stat := info.Sys().(*syscall.Stat_t)
	return inode{stat.Dev, stat.Ino}, nil
}

// indexRelations returns the path of the first file of each relation in a data directory.
func indexRelations(root string, major int) (map[inode]string, error) {
	paths := map[inode]string{}
	return paths, walk(root, ".", major, func(dir string, entries []fs.DirEntry) ([]fs.DirEntry, error) {
		if dir == "." { // other directories may be large or unreadable
			entries = only(entries, func(name string) bool { return name == "base" || name == tablespaceDir })
		}
		for _, entry := range entries {
			if entry.Type().IsRegular() && linkedFork(entry.Name()) == entry.Name() {
				id, err := inodeOf(entry)
				if err != nil {
					return nil, err
				}
				paths[id] = filepath.Join(dir, entry.Name())
			}
		}
		return entries, nil
	})
}

// only returns the entries whose names satisfy keep. It modifies its argument.
func only(entries []fs.DirEntry, keep func(name string) bool) []fs.DirEntry {
	return slices.DeleteFunc(entries, func(entry fs.DirEntry) bool { return !keep(entry.Name()) })
}

// flusher flushes files concurrently, so that the file system can combine their journal commits. Its goroutines open no
// files, so it may be used within sysuser.User.Do.
type flusher struct{ errgroup.Group }

func newFlusher() *flusher {
	f := new(flusher)
	f.SetLimit(64)
	return f
}

// add flushes and closes a file or directory in the background. Wait returns the first error.
func (f *flusher) add(file *os.File) {
	f.Go(func() error { return errors.Join(file.Sync(), file.Close()) })
}

// addPaths is like add for files that are not open.
func (f *flusher) addPaths(paths []string) error {
	for _, path := range paths {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		f.add(file)
	}
	return nil
}

// packer writes a bundle.
type packer struct {
	root string // the new data directory
	old  map[inode]string
	out  *tar.Writer
	buf  []byte
	// flush receives each file that is packed. written lists the other paths that must be flushed: the directories, and
	// the files that pg_upgrade has written but the bundle omits.
	flush   *flusher
	written []string
}

// pack creates the bundle from newDir, and flushes that directory. The standbys fetch the bundle meanwhile. newDir is
// the data directory that pg_upgrade has written, and h.dir.Path is still the old one. r.From and r.To are their major
// versions.
func (h *Host) pack(ctx context.Context, r record, head header) error {
	return h.dir.User.Do(func() error {
		old, err := indexRelations(h.dir.Path, r.From)
		if err != nil {
			return err
		}
		// The logs of pg_upgrade do not belong in the bundle.
		if err := sysuser.RemoveAll(filepath.Join(h.newDir(), outputDir)); err != nil {
			return err
		}
		file, err := h.createBundle()
		if err != nil {
			return err
		}
		defer file.Close()
		h.dir.Failpoint("bundle begun")
		compressed := s2.NewWriter(file)
		p := packer{
			root: h.newDir(), old: old, out: tar.NewWriter(compressed), buf: make([]byte, 256<<10), flush: newFlusher(),
		}
		defer func() { _ = p.flush.Wait() }() // after an error
		if err := errors.Join(p.write(ctx, head, r.To), compressed.Close()); err != nil {
			return fmt.Errorf("create the bundle for the standbys: %w", err)
		}
		if err := os.Rename(file.Name(), h.work(bundleFile)); err != nil {
			return err
		}
		h.dir.Failpoint("bundle published")
		return errors.Join(p.flush.addPaths(append(p.written, h.work(bundleFile))), p.flush.Wait())
	})
}

// createBundle creates the bundle under a temporary name.
func (h *Host) createBundle() (*os.File, error) {
	return os.OpenFile(h.work(bundleFile+sysuser.TempSuffix), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}

func (p *packer) write(ctx context.Context, head header, major int) error {
	text, err := json.Marshal(head)
	if err != nil {
		return err
	}
	if err := p.out.WriteHeader(&tar.Header{Name: headerName, Size: int64(len(text))}); err != nil {
		return err
	}
	if _, err := p.out.Write(text); err != nil {
		return err
	}
	err = walk(p.root, ".", major, func(dir string, entries []fs.DirEntry) ([]fs.DirEntry, error) {
		return entries, errors.Join(ctx.Err(), p.addDir(dir, entries))
	})
	if err != nil {
		return err
	}
	return errors.Join(p.addFile(controlFile), p.out.Close())
}

// addDir adds the entries of one directory. A relation counts as linked if its first file has the inode of a file in
// the old data directory. The inodes are compared because the kinds of relations that pg_upgrade links depend on both
// versions.
func (p *packer) addDir(dir string, entries []fs.DirEntry) error {
	p.written = append(p.written, filepath.Join(p.root, dir))
	linked := map[string]bool{}
	for _, entry := range entries { // the first file of a relation sorts before its other files
		path, relation := filepath.Join(dir, entry.Name()), linkedFork(entry.Name())
		var from string
		if relation == entry.Name() && entry.Type().IsRegular() {
			id, err := inodeOf(entry)
			if err != nil {
				return err
			}
			from = p.old[id]
		}
		var err error
		switch {
		case linked[relation], path == controlFile:
			// The link of the first file stands for this one. The control file is added last, by write.
		case from != "":
			linked[relation] = true
			err = p.out.WriteHeader(&tar.Header{Typeflag: tar.TypeLink, Name: path, Linkname: from})
		case isPrimaryOnly(path):
			if entry.Type().IsRegular() {
				p.written = append(p.written, filepath.Join(p.root, path))
			}
		case entry.IsDir():
			err = p.out.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: path})
		case dir == tablespaceDir:
			err = p.out.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: path})
		default:
			err = p.addFile(path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isPrimaryOnly reports whether a standby must not receive a path. pg_basebackup omits these too.
func isPrimaryOnly(path string) bool {
	return strings.HasPrefix(path, "pg_replslot/") || path == "postmaster.opts" || filepath.Base(path) == "pg_internal.init"
}

func (p *packer) addFile(path string) error {
	file, err := os.Open(filepath.Join(p.root, path))
	if err != nil {
		return err
	}
	defer p.flush.add(file)
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := p.out.WriteHeader(&tar.Header{Name: path, Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.CopyBuffer(p.out, io.LimitReader(file, info.Size()), p.buf)
	return err
}

// OpenBundle opens the bundle of an upgrade attempt. The primary and every converted standby keep the bundle until
// CleanUp. If this host is still converting its data directory, OpenBundle waits until the bundle file exists, and Read
// waits for further data. A standby can thus unpack the bundle while the primary writes it. OpenBundle and Read return
// an error if the conversion fails or ctx is done.
func (h *Host) OpenBundle(ctx context.Context, attempt uint64) (io.ReadCloser, error) {
	for {
		complete, err := h.bundleState(attempt)
		if err != nil {
			return nil, err
		}
		path := h.work(bundleFile)
		if !complete {
			path += sysuser.TempSuffix
		}
		file, err := h.dir.User.OpenRegular(path)
		if err == nil {
			return &bundleReader{ctx: ctx, host: h, attempt: attempt, file: file, complete: complete}, nil
		}
		if complete || !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if !clock.Sleep(ctx, 2*pollInterval) {
			return nil, ctx.Err()
		}
	}
}

// bundleState reports whether the bundle of an attempt is complete. It returns an error if it never will be.
func (h *Host) bundleState(attempt uint64) (complete bool, err error) {
	r, err := h.read()
	switch {
	case err != nil:
		return false, err
	// A node whose old directory was set aside is cloned instead of converted.
	case r.Attempt != attempt || r.Progress == pg.UpgradeSetAside:
		return false, errors.New("this node has no bundle of the upgrade")
	case r.Failure != "":
		return false, errors.New("the upgrade has failed on this node")
	}
	return r.Progress == pg.UpgradeConverted || h.exists(h.work(bundleFile)), nil
}

// bundleReader reads a bundle that may still be growing.
type bundleReader struct {
	ctx      context.Context
	host     *Host
	attempt  uint64
	file     *os.File
	complete bool
}

func (b *bundleReader) Read(p []byte) (int, error) {
	for {
		n, err := b.file.Read(p)
		if !errors.Is(err, io.EOF) || b.complete {
			return n, err
		}
		b.complete, err = b.host.bundleState(b.attempt)
		if err != nil {
			return 0, err
		}
		if !b.complete && !clock.Sleep(b.ctx, pollInterval) {
			return 0, b.ctx.Err()
		}
	}
}

func (b *bundleReader) Close() error { return b.file.Close() }
