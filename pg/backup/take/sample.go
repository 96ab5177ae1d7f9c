package take

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/blocks"
)

// ErrStale is returned if a backup lacks a change that the server had made before the backup started.
var ErrStale = errors.New("the backup differs from the server")

// OpenFunc opens a file of a running server by its path relative to the data directory.
type OpenFunc func(path string) (*os.File, error)

const (
	// sampledBlocks is the approximate number of evenly spaced blocks in a sample. If a backup lacks the changes to a
	// thousandth of its blocks, the sample detects that with a probability of 98 %.
	sampledBlocks = 4096
	// The last block of each of the first sampledFiles files is added to the sample, so that small tables are
	// represented. The last block of each later file is added with decreasing probability.
	sampledFiles = 1000
)

// Sample compares an incremental backup with the files of a server, independently of the reader and of
// WAL summaries. The server may be any node whose history includes the backup, and may have changed since.
//
// The bytes of a page differ between nodes, so page LSNs are compared: if the server last modified a page between Since
// and Start, the backup's copy must not be older than Since.
type Sample struct {
	Open OpenFunc
	// Since and Start are the start positions of the parent and of the backup.
	Since, Start pg.LSN
	// Size is the size of the backup in bytes.
	Size int64
	// Recent adds a check: if a page is empty on the server, the backup's copy must be empty too, or not older than
	// Since. Set Recent only immediately after the backup, because a later truncation can make the check fail.
	Recent bool
}

// Compare compares a sample of b's pages, and returns the number of pages that it has read from the server. It returns
// ErrStale at the first difference, and another error if either side cannot be read.
func (s Sample) Compare(ctx context.Context, b *blocks.Backup) (pages int, err error) {
	stride := s.Size/blocks.Size/sampledBlocks + 1
	next := rand.Int64N(stride) // the next block of the sample, counted from the start of the current file
	files := 0
	for f, err := range b.Files(ctx) {
		if err != nil {
			return pages, err
		}
		// Only the pages of a main fork reliably get a new LSN with each change.
		if f.Size == 0 || !pg.IsMainFork(f.Path) {
			continue
		}
		var chosen []uint32
		for ; next < int64(f.Blocks()); next += stride {
			chosen = append(chosen, uint32(next))
		}
		next -= int64(f.Blocks())
		// Add the last block of each of the first sampledFiles files, and of later files with a decreasing probability.
		files++
		hasLastBlock := chosen != nil && chosen[len(chosen)-1] == f.Blocks()-1
		if rand.IntN(files) < sampledFiles && !hasLastBlock {
			chosen = append(chosen, f.Blocks()-1)
		}
		if chosen == nil {
			continue
		}
		n, err := s.compareFile(ctx, b, f, chosen)
		pages += n
		if err != nil {
			return pages, err
		}
	}
	return pages, nil
}

// compareFile compares the chosen blocks of one file, in ascending order, and returns the number of pages read from the
// server.
func (s Sample) compareFile(ctx context.Context, b *blocks.Backup, f blocks.File, chosen []uint32) (pages int, err error) {
	live, err := s.Open(f.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil // dropped since
	}
	if err != nil {
		return 0, err
	}
	defer live.Close()
	var digests []blocks.Digest
	for _, block := range chosen {
		lsn, isEmpty, err := readPageHeader(live, block)
		if errors.Is(err, io.EOF) {
			break // truncated since
		}
		if err != nil {
			return pages, err
		}
		pages++
		changed := lsn >= s.Since && lsn < s.Start
		mayHaveChanged := isEmpty && s.Recent
		// An older page needed no update, and a newer one no longer shows its state at the time of the backup.
		if !changed && !mayHaveChanged {
			continue
		}
		if digests == nil {
			if digests, err = b.Digests(ctx, f); err != nil {
				return pages, err
			}
		}
		// A copy from before the parent's start lacks the change, unless it is an empty page like the server's.
		if stored := digests[block].LSN; stored < s.Since && stored != lsn {
			return pages, fmt.Errorf("%w: block %d of %s has LSN %s in the backup, but %s on the server",
				ErrStale, block, f.Path, stored, lsn)
		}
	}
	return pages, nil
}

// readPageHeader returns pd_lsn, and whether the page was never initialized.
//
// See https://www.postgresql.org/docs/current/storage-page-layout.html.
func readPageHeader(f *os.File, block uint32) (lsn pg.LSN, isEmpty bool, err error) {
	var header [16]byte
	if _, err := f.ReadAt(header[:], int64(block)*blocks.Size); err != nil {
		return 0, false, err
	}
	return pg.PageLSN(header[:]), header == [16]byte{}, nil
}
