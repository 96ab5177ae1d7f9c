package restore

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/base/pace"
)

// Choice is the result of Options.Select for one file.
type Choice int

// The ways to restore a file.
const (
	Whole Choice = iota // restore the file
	Omit                // do not create the file
)

// choose applies Options.Select to a regular file. The files that are written last are always restored.
func (o Options) choose(file string, size int64) Choice {
	// Backups of 0.3.0 and earlier include such a file, with which PostgreSQL cannot recover.
	if path.Dir(file) == "pg_tblspc" {
		return Omit
	}
	if o.Select == nil || slices.Contains(writtenLast, file) {
		return Whole
	}
	return o.Select(file, size)
}

// The limits of a batch. Each batch reads every pack at most once, and its files are open at the same time.
const (
	batchFiles   = 500
	batchExtents = 1 << 17
	batchBytes   = 2 << 30
	// downloadBytes raises batchBytes for many downloads, so that each gets several ranges before it waits for the others.
	downloadBytes = 128 << 20
)

// batch collects the requests of consecutive files.
type batch struct {
	requests []blocks.Request
	extents  int
	bytes    int64
}

// add adds a request and reports whether the batch is full.
func (b *batch) add(r blocks.Request, downloads int) (full bool) {
	b.requests = append(b.requests, r)
	b.extents += len(r.File.Extents)
	b.bytes += r.File.Size
	return len(b.requests) >= batchFiles || b.extents >= batchExtents ||
		b.bytes >= max(batchBytes, int64(downloads)*downloadBytes)
}

// fetchFiles restores the files in the map of a backup.
func fetchFiles(ctx context.Context, o Options) error {
	if err := checkEntry(o.Entry); err != nil {
		return err
	}
	from, err := blocks.Open(ctx, o.Repository, o.Entry)
	if err != nil {
		return err
	}
	defer from.Close()
	from.ScratchDir = filepath.Dir(o.Dir)
	needed, err := neededSpace(ctx, o, from)
	if err != nil {
		return err
	}
	targets, err := openTargets(o, needed)
	if err != nil {
		return err
	}
	defer targets.close()
	f := &fileFetcher{options: o, from: from, targets: targets}
	total := int64(0)
	for _, size := range needed {
		total += size
	}
	stop := reportProgress(o.Progress, &f.done, total)
	err = f.run(ctx)
	stop()
	if err != nil {
		return targets.explainNoSpace(err)
	}
	if !o.NoFlush {
		if err := targets.flush(ctx); err != nil {
			return targets.explainNoSpace(err)
		}
	}
	return targets.explainNoSpace(targets.finish())
}

// neededSpace returns the bytes that are written to each tablespace. It reads the map, so a wrong key or a damaged map
// is reported before anything is created. The map must also list the files of writtenLast, and all WAL segments from
// the start to the end of the backup.
func neededSpace(ctx context.Context, o Options, from *blocks.Backup) (map[uint32]int64, error) {
	needed := map[uint32]int64{}
	walFiles := map[string]int64{}
	missing := slices.Clone(writtenLast)
	for f, err := range from.Files(ctx) {
		if err != nil {
			return nil, err
		}
		oid, _, err := o.locate(f.Path)
		if err != nil {
			return nil, fmt.Errorf("object %s: %w: %w", o.Entry.Map.Object, backup.ErrDamaged, err)
		}
		if !f.Dir && o.choose(f.Path, f.Size) == Whole {
			needed[oid] += f.Size
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == f.Path })
		if path.Dir(f.Path) == "pg_wal" {
			walFiles[path.Base(f.Path)] = f.Size
		}
	}
	if err := checkWAL(o.Entry, walFiles); err != nil {
		return nil, err
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("%w: the backup has no %s", backup.ErrDamaged, missing[0])
	}
	return needed, nil
}

// checkWAL returns an error unless a backup has every WAL segment from its start to its end. sizes has the size in bytes of
// each file in its pg_wal.
func checkWAL(e backup.Entry, sizes map[string]int64) error {
	if e.SegmentSize <= 0 || e.StopLSN <= e.StartLSN {
		return nil
	}
	// A backup that ends on a segment boundary does not need the following segment.
	first, last := uint64(e.StartLSN)/uint64(e.SegmentSize), uint64(e.StopLSN-1)/uint64(e.SegmentSize)
	for number := first; number <= last; number++ {
		if name := pg.SegmentName(e.Timeline, number, e.SegmentSize); sizes[name] != e.SegmentSize {
			return fmt.Errorf("%w: WAL segment %s, which the backup needs, has %d bytes instead of %d", backup.ErrDamaged,
				name, sizes[name], e.SegmentSize)
		}
	}
	return nil
}

// locate returns the tablespace of a path in a backup, and the path relative to the directory of that tablespace. It
// returns an error for a path in a tablespace that PostgreSQL would not create there.
func (o Options) locate(file string) (oid uint32, name string, err error) {
	if top, rest, _ := strings.Cut(file, "/"); top == "pg_wal" && o.linkedWAL != "" {
		return walOID, path.Clean(rest), nil
	}
	rest, found := strings.CutPrefix(file, "pg_tblspc/")
	link, name, _ := strings.Cut(rest, "/")
	for _, t := range o.Entry.Tablespaces {
		if found && link == strconv.FormatUint(uint64(t.OID), 10) {
			name = path.Clean(name)
			return t.OID, name, checkTablespaceName(name)
		}
	}
	return 0, file, nil
}

// fileFetcher restores the files of a map in batches.
type fileFetcher struct {
	options Options
	from    *blocks.Backup
	targets *targets
	done    atomic.Int64 // bytes of the selected files that have been restored

	batch batch
	open  []*countedFile // the files of the batch

	// writingBack is held while the workers must pause. It guards the fields below.
	writingBack  sync.Mutex
	unchecked    int64 // bytes since the last call of Options.NeedsWriteBack
	writeBackErr error
}

func (f *fileFetcher) run(ctx context.Context) error {
	defer func() {
		for _, file := range f.open {
			file.Close()
		}
	}()
	for file, err := range f.from.Files(ctx) {
		if err != nil {
			return err
		}
		if err := f.add(ctx, file); err != nil {
			return err
		}
	}
	return f.flush(ctx)
}

// add creates a directory or a file, and adds the file to the batch.
func (f *fileFetcher) add(ctx context.Context, file blocks.File) error {
	oid, name, err := f.options.locate(file.Path)
	if err != nil {
		return fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	}
	target := f.targets.byOID[oid]
	if file.Dir {
		return target.makeDir(name)
	}
	if f.options.choose(file.Path, file.Size) == Omit {
		return nil
	}
	to, err := target.create(name, file)
	if err != nil {
		return err
	}
	counted := &countedFile{targetFile: to, size: file.Size, add: func(n int64) { f.advance(ctx, n) }}
	f.open = append(f.open, counted)
	if f.batch.add(blocks.Request{File: file, To: counted}, f.options.downloads()) {
		return f.flush(ctx)
	}
	return nil
}

// flush downloads the batch and closes its files.
func (f *fileFetcher) flush(ctx context.Context) error {
	// Only the blocks that an older data directory (Options.Basis) does not have remain to be downloaded.
	requests, err := f.reuseBasis(ctx)
	if err != nil {
		return err
	}
	if err := f.from.Read(ctx, requests, f.options.downloads()); err != nil {
		return err
	}
	err = f.writeBackErr // the workers have ended
	for _, file := range f.open {
		f.done.Add(file.size - file.written.Load()) // blocks of zeros
		err = errors.Join(err, file.Close())
	}
	f.batch, f.open = batch{}, nil
	return err
}

// paceBytes is the interval between calls of Options.Pace.
const paceBytes = 1 << 20

// advance counts restored bytes, and waits until the work may continue. It is safe for concurrent use.
func (f *fileFetcher) advance(ctx context.Context, bytes int64) {
	done := f.done.Add(bytes)
	intervals := done/paceBytes - (done-bytes)/paceBytes
	if f.options.Pace != nil && intervals > 0 {
		_ = f.options.Pace(ctx, int(intervals*paceBytes)) // the readers detect a cancellation themselves
	}
	if f.options.NeedsWriteBack != nil && intervals > 0 {
		f.limitBacklog(ctx, intervals*paceBytes)
	}
}

// backlogBytes is the interval between calls of Options.NeedsWriteBack.
const backlogBytes = 32 << 20

// maxWriteBackPause limits one pause of the workers, so that the restore does not appear to have stalled.
const maxWriteBackPause = 10 * time.Second

// limitBacklog counts restored bytes, and writes the files of the batch to disk if that is due. Concurrent calls wait for
// that. flush returns the error.
func (f *fileFetcher) limitBacklog(ctx context.Context, bytes int64) {
	f.writingBack.Lock()
	defer f.writingBack.Unlock()
	f.unchecked += bytes
	if f.unchecked < backlogBytes {
		return
	}
	f.unchecked = 0
	if !f.options.NeedsWriteBack() {
		return
	}
	pause, cancel := context.WithTimeout(ctx, maxWriteBackPause)
	defer cancel()
	for _, file := range f.open {
		disk, onDisk := file.targetFile.(*diskFile)
		if !onDisk {
			continue
		}
		err := pace.WriteBack(pause, disk.File, file.size, nil)
		if errors.Is(err, context.DeadlineExceeded) {
			return // the next call continues
		}
		if err != nil {
			f.writeBackErr = err
			return
		}
	}
}

// countedFile is a file that passes the number of bytes written to add.
type countedFile struct {
	targetFile
	size    int64
	written atomic.Int64
	add     func(bytes int64)
}

// WriteAt implements io.WriterAt.
func (c *countedFile) WriteAt(p []byte, offset int64) (int, error) {
	n, err := c.targetFile.WriteAt(p, offset)
	c.count(n)
	return n, err
}

func (c *countedFile) count(n int) {
	c.written.Add(int64(n))
	c.add(int64(n))
}
