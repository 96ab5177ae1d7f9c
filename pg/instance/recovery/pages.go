package recovery

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/pace"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
)

// maxNamed limits the number of damaged pages or indexes listed in an error.
const maxNamed = 10

// readBytes is the size of one read of pages. It fits in a processor's cache, and is a multiple of every block size.
const readBytes = 256 << 10

// relationFile is a file with pages, and the result of its check.
type relationFile struct {
	path string
	size int64
	// invalid counts the pages with invalid checksums, and named has the first of them, by their number in the file.
	invalid int
	named   []int64
}

// relationFiles returns the files of the relations in a data directory, in a fixed order.
func (r *Recoverer) relationFiles(dir string) ([]relationFile, error) {
	paths, err := datadir.RelationFiles(r.dir.User, dir, r.dir.Major)
	if err != nil {
		return nil, err
	}
	files := make([]relationFile, len(paths))
	return files, r.dir.User.Do(func() error {
		for i, path := range paths {
			info, err := os.Lstat(path)
			if err != nil {
				return err
			}
			files[i] = relationFile{path: path, size: info.Size()}
		}
		return nil
	})
}

// checkPages verifies the checksums of all pages, and then disables checksums. The server must have been shut down
// cleanly.
func (r *Recoverer) checkPages(ctx context.Context, dir string, o VerifyOptions, checked *Checked) error {
	control, err := r.dir.Control.ReadIn(ctx, dir)
	if err != nil {
		return err
	}
	checked.Checksums = control.ChecksumVersion == checksumsOn
	if !checked.Checksums {
		return r.warnOfNoChecksums(dir)
	}
	report(o.Progress, RecoveryProgress{Phase: PhasePages})
	files, err := r.relationFiles(dir)
	if err != nil {
		return err
	}
	check := &pageCheck{r: r, dir: dir, options: o}
	if err := check.run(ctx, files); err != nil {
		return err
	}
	if err := describeInvalid(dir, files); err != nil {
		return err
	}
	checked.Pages = check.total / check.blockSize
	checked.Files = int64(len(files))
	// The check of the indexes would otherwise compute the checksum of a table's pages again for each index, and write
	// WAL for the hint bits that it sets.
	return r.dir.Run(ctx, program.Command{Program: "pg_checksums", Args: []string{"--disable", "--no-sync", "-D", dir}})
}

// checksumsOn is pg.ControlData.ChecksumVersion if every page has a checksum. Higher values denote a change in progress.
const checksumsOn = 1

func (r *Recoverer) warnOfNoChecksums(dir string) error {
	foreign, err := datadir.NonRelationFiles(r.dir.User, dir, r.dir.Major)
	if err != nil {
		return err
	}
	if len(foreign) > 0 {
		r.dir.Logger.Warn().Str("file", strings.TrimPrefix(foreign[0], dir+"/")).Msg("data checksums are off: the pages " +
			"of the backup cannot be checked; leave them off, because enabling them overwrites files that are no relations")
		return nil
	}
	r.dir.Logger.Warn().Msg("data checksums are off: the pages of the backup cannot be checked; " +
		"turn them on with pg_checksums --enable")
	return nil
}

// describeInvalid returns ErrPageChecksums if any of the checked files of a data directory has an invalid page.
func describeInvalid(dir string, files []relationFile) error {
	count := 0
	var named []string
	for _, f := range files {
		count += f.invalid
		for _, block := range f.named[:min(len(f.named), maxNamed-len(named))] {
			named = append(named, fmt.Sprintf("%s block %d", strings.TrimPrefix(f.path, dir+"/"), block))
		}
	}
	if count == 0 {
		return nil
	}
	more := ""
	if count > len(named) {
		more = fmt.Sprintf(" and %d more", count-len(named))
	}
	return fmt.Errorf("%w: %d pages have invalid checksums: %s%s", ErrPageChecksums, count, strings.Join(named, ", "), more)
}

// pageCheck reads files concurrently, and verifies their pages.
type pageCheck struct {
	r       *Recoverer
	dir     string // the data directory
	options VerifyOptions
	// blockSize is in bytes, and segmentBlocks is the number of pages in a full file.
	blockSize, segmentBlocks int64
	total                    int64 // bytes

	mu   sync.Mutex // serializes the reports of progress
	done int64      // bytes
}

// run checks the files, and stores the results in them. An invalid page is no error.
func (c *pageCheck) run(ctx context.Context, files []relationFile) (err error) {
	if c.blockSize, err = c.r.presetNumber(ctx, "block_size"); err != nil {
		return err
	}
	if c.segmentBlocks, err = c.r.presetNumber(ctx, "segment_size"); err != nil {
		return err
	}
	var bySize []*relationFile
	for i := range files {
		c.total += files[i].size
		if files[i].size > 0 {
			bySize = append(bySize, &files[i])
		}
	}
	slices.SortFunc(bySize, func(a, b *relationFile) int { return cmp.Compare(b.size, a.size) })
	queue := queueOf(bySize)
	group, ctx := errgroup.WithContext(ctx)
	for range c.options.Workers {
		group.Go(func() error {
			return pace.WithLowDiskPriority(func() error { return c.work(ctx, queue) })
		})
	}
	return group.Wait()
}

// work checks files until there are no more.
func (c *pageCheck) work(ctx context.Context, queue <-chan *relationFile) error {
	buffer := make([]byte, readBytes)
	for f := range queue {
		if err := c.checkFile(ctx, f, buffer); err != nil {
			return err
		}
	}
	return nil
}

// queueOf returns a closed channel with the items, from which workers take them in order.
func queueOf[T any](items []T) <-chan T {
	queue := make(chan T, len(items))
	for _, item := range items {
		queue <- item
	}
	close(queue)
	return queue
}

func (c *pageCheck) checkFile(ctx context.Context, f *relationFile, buffer []byte) error {
	name, ok := pg.ParseRelationFile(strings.TrimPrefix(f.path, c.dir+"/"))
	if !ok {
		return fmt.Errorf("%s is not named like the file of a relation", f.path)
	}
	if f.size%c.blockSize != 0 {
		return fmt.Errorf("%s has %d bytes, and so ends within a page", f.path, f.size)
	}
	file, err := c.r.dir.User.OpenRegular(f.path)
	if err != nil {
		return err
	}
	defer file.Close()
	// A checksum includes the number of the page in the relation, not in the file.
	first := int64(name.Segment) * c.segmentBlocks
	for block := int64(0); block*c.blockSize < f.size; {
		content := buffer[:min(int64(len(buffer)), f.size-block*c.blockSize)]
		if _, err := io.ReadFull(file, content); err != nil {
			return fmt.Errorf("read %s: %w", f.path, err)
		}
		for page := range slices.Chunk(content, int(c.blockSize)) {
			if !pg.PageIsValid(page, uint32(first+block)) {
				f.addInvalid(block)
			}
			block++
		}
		if err := c.advance(ctx, len(content)); err != nil {
			return err
		}
	}
	return nil
}

func (f *relationFile) addInvalid(block int64) {
	f.invalid++
	if len(f.named) < maxNamed {
		f.named = append(f.named, block)
	}
}

// advance reports that more bytes have been checked, and waits until the check may continue.
func (c *pageCheck) advance(ctx context.Context, bytes int) error {
	c.mu.Lock()
	c.done += int64(bytes)
	report(c.options.Progress, RecoveryProgress{Phase: PhasePages, Done: c.done, Total: c.total})
	c.mu.Unlock()
	if c.options.Pace != nil {
		return cmp.Or(c.options.Pace(ctx, bytes), ctx.Err())
	}
	return ctx.Err()
}

// presetNumber returns a parameter that is fixed when PostgreSQL is built, in the parameter's base unit.
func (r *Recoverer) presetNumber(ctx context.Context, name string) (int64, error) {
	var out bytes.Buffer
	// With -C, the server prints a setting and exits before it checks its data directory.
	args := []string{"-C", name, "-c", "config_file=/dev/null", "-D", "/"}
	if err := r.dir.Run(ctx, program.Command{Program: "postgres", Args: args, Stdout: &out}); err != nil {
		return 0, fmt.Errorf("determine %s: %w", name, err)
	}
	return strconv.ParseInt(strings.TrimSpace(out.String()), 10, 64)
}
