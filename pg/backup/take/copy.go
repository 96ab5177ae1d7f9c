package take

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/base/pace"
)

// result describes a backup whose files have been stored.
type result struct {
	start       position
	stop        pg.LSN
	tablespaces []backup.Tablespace
	sizes       map[uint32]int64 // bytes of the files of each tablespace; the data directory has OID zero
}

// copier stores the files of one backup.
type copier struct {
	Options
	writer   *blocks.Writer
	source   *source
	pacer    *pace.Pacer
	progress *progress
	changes  changes // nil without Options.Summaries
	damage   damage
	// shrunk has the OIDs of the databases in which a file has vanished since the listing.
	shrunk map[uint32]bool
	result
}

// copy puts the server into backup mode, stores its files and WAL, and ends backup mode.
func (o Options) copy(ctx context.Context, w *blocks.Writer, src *source) (result, error) {
	c := &copier{Options: o, writer: w, source: src, shrunk: map[uint32]bool{}, result: result{sizes: map[uint32]int64{}}}
	err := c.run(ctx)
	return c.result, err
}

func (c *copier) run(ctx context.Context) (err error) {
	if c.start, err = c.source.start(ctx, "ram "+c.ID); err != nil {
		return err
	}
	if c.mayComparePageLSNs() {
		c.writer.TrustPageLSNs()
	}
	var control []byte
	if c.mistake == readControlFileFirst {
		control, _ = c.readControlFile(ctx)
	}
	wal := newWALCopier(c)
	if err := wal.followDuring(ctx, c.copyFiles); err != nil {
		return err
	}
	// A standby writes no record at the end of a backup. Recovery takes the end from the control file, which must
	// therefore be at least as new as every page.
	if control == nil {
		if control, err = c.readControlFile(ctx); err != nil {
			return err
		}
	}
	end, err := c.source.stop(ctx, c.start)
	if err != nil {
		return err
	}
	c.stop = end.lsn
	// Pages can look damaged for reasons that stop has just ruled out.
	if err := c.checkPages(); err != nil {
		return err
	}
	if err := wal.finish(ctx); err != nil {
		return err
	}
	if err := wal.checkRepeatable(); err != nil {
		return err
	}
	if err := c.addContent("backup_label", end.label); err != nil {
		return err
	}
	if err := c.addContent("tablespace_map", end.tablespaceMap); err != nil {
		return err
	}
	return c.addContent(controlFile, control)
}

// addContent adds a file of the data directory that is in memory.
func (c *copier) addContent(name string, content []byte) error {
	c.sizes[0] += int64(len(content))
	return c.writer.AddFile(name, int64(len(content)), bytes.NewReader(content))
}

// mayComparePageLSNs reports whether the conditions of blocks.Writer.TrustPageLSNs hold.
func (c *copier) mayComparePageLSNs() bool {
	// Without checksums, hint bits can change a page without a new LSN.
	if c.Parent == nil || !c.Parent.Checksums || !c.source.checksums {
		return false
	}
	// Descendant is a timeline whose history includes all of the parent's WAL. If the backup also starts after the
	// parent's end, equal LSNs denote equal pages, even if they come from different nodes.
	return c.start.timeline == c.Descendant && c.start.lsn >= c.Parent.StopLSN
}

// useSummaries sets c.changes if the backup uses WAL summaries.
func (c *copier) useSummaries(ctx context.Context) (err error) {
	if c.Summaries == nil {
		return nil
	}
	if c.writer.Parent() == nil {
		return summariesError{fmt.Errorf("backup %s is damaged, or has another key or compression method", c.Parent.ID)}
	}
	if c.changes, err = c.readChanges(ctx, c.start); err != nil {
		return summariesError{err}
	}
	return nil
}

// copyFiles stores all files but the WAL and the control file. Between their tasks, its workers also take those of wal.
func (c *copier) copyFiles(ctx context.Context, wal <-chan func()) error {
	files, err := c.list(c.source)
	if err != nil {
		return fmt.Errorf("list the data directory: %w", err)
	}
	if size := pg.Bytes(files.size); size > blocks.MaxSize {
		return fmt.Errorf("the server has %s of data, but a backup holds at most %s; move some databases to another cluster",
			size.Human(), blocks.MaxSize.Human())
	}
	if err := c.useSummaries(ctx); err != nil {
		return err
	}
	c.tablespaces = files.tablespaces
	c.pacer = pace.New(pace.Options{MaxRate: int64(c.MaxRate)})
	c.progress = &progress{report: c.Progress, now: c.Now, total: pg.Bytes(files.size)}

	// The workers take tasks in the order of the listing, and the map receives them in the same order.
	tasks, inOrder := make(chan *task), make(chan *task, maxUnmappedTasks*c.Workers)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return distribute(ctx, files.entries, tasks, inOrder) })
	for range c.Workers {
		group.Go(func() error {
			return pace.WithLowDiskPriority(func() error { return c.work(ctx, tasks, wal) })
		})
	}
	group.Go(func() error { return c.mapTasks(ctx, inOrder) })
	return group.Wait()
}

// work runs tasks until there are no more.
func (c *copier) work(ctx context.Context, tasks <-chan *task, wal <-chan func()) error {
	for {
		// WAL comes first, because the server retains only a limited amount.
		select {
		case store := <-wal:
			store()
			continue
		default:
		}
		t, ok := <-tasks
		if !ok {
			return nil
		}
		for i := range t.pieces {
			if err := c.store(ctx, &t.pieces[i]); err != nil {
				return err
			}
		}
		close(t.done)
	}
}

// open opens a file of the data directory, with the privileges of the server's user.
func (c *copier) open(name string) (*os.File, error) {
	return c.User.WithoutRoot().OpenRegular(filepath.Join(c.source.dataDir, name))
}

// store reads and stores a piece.
func (c *copier) store(ctx context.Context, p *piece) error {
	if p.kind == directory {
		return nil
	}
	r := &fileReader{copier: c, ctx: ctx, path: p.path}
	// Bytes that need not be read count as done too.
	listed := p.listedSize()
	defer func() {
		if ctx.Err() == nil {
			c.progress.add(max(listed-r.done, 0))
		}
	}()
	source := blocks.Source{Path: p.path, Size: p.size, Content: r}
	var err error
	r.file, err = c.open(p.path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && p.number == 0:
		p.vanished = true
		return nil
	case errors.Is(err, fs.ErrNotExist):
		// The first part may have been stored. The others are zeros, as after a truncation.
	case err != nil:
		return err
	default:
		defer r.file.Close()
		pace.ReadOnce(r.file)
	}
	if p.kind == otherFile {
		info, err := r.file.Stat()
		if err != nil {
			return err
		}
		source.Size = info.Size()
		p.size = source.Size
		p.parts, err = c.writer.StoreAll(source)
		return err
	}
	relation, _ := pg.ParseRelationFile(p.path)
	r.firstPage, r.hasChecksums = relation.Segment*c.source.segmentPages, c.source.checksums
	if c.changes != nil && relation.Fork == pg.MainFork {
		source.Unchanged = c.changes.unchanged(relation.Relation, r.firstPage)
	}
	part, err := c.writer.Store(source, p.number)
	p.parts = []blocks.Part{part}
	return err
}

// mapTasks adds the files of each task to the map, once the task is done.
func (c *copier) mapTasks(ctx context.Context, inOrder <-chan *task) error {
	var file piece // the first piece of the current file, with the parts of all its pieces so far
	for t := range inOrder {
		select {
		case <-t.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		for _, p := range t.pieces {
			if p.number == 0 {
				file = p
			} else {
				file.parts = append(file.parts, p.parts...)
			}
			if !p.isLast() {
				continue
			}
			if err := c.mapFile(file); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *copier) mapFile(file piece) error {
	if file.kind == directory {
		return c.writer.AddDir(file.path)
	}
	if file.vanished {
		if database, err := strconv.ParseUint(path.Base(path.Dir(file.path)), 10, 32); err == nil {
			c.shrunk[uint32(database)] = true
		}
		return nil
	}
	oid := uint32(0)
	if rest, found := strings.CutPrefix(file.path, tablespacesDir+"/"); found {
		link, _, _ := strings.Cut(rest, "/")
		oid, _ = tablespaceOID(tablespacesDir + "/" + link)
	}
	c.sizes[oid] += file.size
	return c.writer.AddParts(file.path, file.parts)
}
