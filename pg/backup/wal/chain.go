package wal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Target is where a recovery is to end. At most one field is set. The zero Target is the end of the archive.
type Target struct {
	LSN  pg.LSN
	Time time.Time
}

// TransactionEnd is a commit or abort record. The zero value means none.
type TransactionEnd struct {
	LSN  pg.LSN // of the beginning of the record
	Time time.Time
}

// Chain is the result of reading the WAL of a recovery window in order. At most one of Reached, Damage and Unread is
// set. If none is, the whole window is intact, and has no record at which recovery to the target stops.
type Chain struct {
	// Reached is set if the WAL before To has the record at which PostgreSQL stops.
	Reached bool
	// Damage is why the segment that follows To cannot be restored.
	Damage error
	// Unread is the number of segments after To that were not read, because of the time limit or of KeyError.
	Unread int
	// KeyError is why this host cannot decrypt the segment that follows To. Another host may have the key.
	KeyError error
	// To is the end of the WAL that was read and is intact.
	To pg.LSN
	// LastTransaction is the last one that ends between the backup's end and To.
	LastTransaction TransactionEnd
}

// concurrentReads is the number of segments that VerifyChain reads at the same time.
const concurrentReads = 4

// VerifyChain reads the segments of a backup's recovery window up to a target. A listing does not show that an object
// is truncated or cannot be decrypted, nor whether a commit follows a point in time.
//
// It starts no further reads after limit, but always reads the first segments. Zero means no limit. An error means that
// the repository could not be read, and says nothing about the WAL.
func VerifyChain(ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, target Target,
	limit time.Duration,
) (Chain, error) {
	started := time.Now()
	chain := Chain{To: window.From}
	if window.To <= window.From {
		return chain, nil
	}
	known, err := readHistories(ctx, r)
	if err != nil {
		return chain, fmt.Errorf("verify the WAL after backup %s: %w", e.ID, err)
	}
	size := uint64(e.SegmentSize)
	for next, end := uint64(window.From)/size, uint64(window.To)/size; next < end; {
		if chain.To > window.From && limit > 0 && time.Since(started) > limit {
			chain.Unread = int(end - next)
			break
		}
		batch := make([]segmentSummary, min(concurrentReads, end-next))
		errs := make([]error, len(batch))
		var reads sync.WaitGroup
		for i := range batch {
			file := segmentOf(known.of(window.Timeline), next+uint64(i), e.SegmentSize)
			reads.Go(func() { batch[i], errs[i] = readSegment(ctx, r, file, e.SystemID) })
		}
		reads.Wait()
		for i, s := range batch {
			if errors.Is(errs[i], backup.ErrKey) {
				chain.KeyError, chain.Unread = errs[i], int(end-next)
				return chain, nil
			}
			if isDamage(errs[i]) {
				chain.Damage = errs[i]
				return chain, nil
			}
			if errs[i] != nil {
				return chain, fmt.Errorf("verify the WAL after backup %s: %w", e.ID, errs[i])
			}
			next++
			chain.To = pg.LSN(next * size)
			if s.lastTransaction.LSN >= window.From {
				chain.LastTransaction = s.lastTransaction
			}
			if chain.Reached = s.reaches(target); chain.Reached {
				return chain, nil
			}
		}
	}
	return chain, nil
}

// isDamage reports whether an error is caused by an object, and not by the access to the repository.
func isDamage(err error) bool {
	return errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrUnauthenticated) ||
		errors.Is(err, backup.ErrNotFound)
}

// readSegment reads a segment from the repository to its end.
func readSegment(ctx context.Context, r *backup.Repository, file string, id pg.SystemID) (segmentSummary, error) {
	object, err := backup.WALName(file)
	if err != nil {
		return segmentSummary{}, err
	}
	in, err := r.Read(ctx, object)
	if err != nil {
		return segmentSummary{}, err
	}
	defer in.Close()
	return scanSegment(in, file, id)
}
