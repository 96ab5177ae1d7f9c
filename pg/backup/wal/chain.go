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

// Target is a recovery target. At most one field may be set. The zero value means the end of the archive.
type Target struct {
	LSN  pg.LSN
	Time time.Time
}

// TransactionEnd is a commit or abort record. The zero value means none.
type TransactionEnd struct {
	LSN, End pg.LSN // start and end of the record
	Time     time.Time
}

// Chain is the result of VerifyChain. At most one of Reached, Damage and Unread is set. If none is set, the whole
// recovery window is intact, but contains no record at which recovery to the target would stop.
type Chain struct {
	// Reached is set if the WAL before To is all that a recovery to the target needs.
	Reached bool
	// Damage, if not nil, is the reason why the segment after To cannot be restored.
	Damage error
	// Unread is the number of segments after To that were skipped because of the time limit or KeyError.
	Unread int
	// KeyError, if not nil, is the reason why this host cannot decrypt the segment after To. Another host may have the
	// key.
	KeyError error
	// To is the end of the WAL that was read and found intact.
	To pg.LSN
	// LastTransaction is the last commit or abort between the end of the backup and To.
	LastTransaction TransactionEnd
	// BeforeTablespace is like LastTransaction, but precedes the first segment with a CREATE TABLESPACE.
	BeforeTablespace TransactionEnd

	read              map[storedSegment]segmentSummary // the intact segments
	createsTablespace bool
}

// storedSegment identifies one version of a segment's object.
type storedSegment struct {
	file string
	reachableSegment
}

// VerifyChain reads firstBatch segments concurrently, and doubles that up to backup.Repository.SmallReads.
const firstBatch = 4

// VerifyChain reads the segments of a backup's recovery window up to target. A listing alone cannot show whether an
// object is truncated or undecryptable, or whether a commit follows a given time.
//
// No new reads start once limit has elapsed, but the first batch of segments is always read. A zero limit means no
// limit. Damaged WAL is reported in the Chain; an error means only that the repository could not be read.
func VerifyChain(ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, target Target,
	limit time.Duration,
) (Chain, error) {
	return Chain{}.Repeat(ctx, r, e, window, target, limit)
}

// Repeat is like VerifyChain, but does not read the segments of c again if they are listed with the same size and time.
// c must be a recent result for the same repository, or zero.
func (c Chain) Repeat(ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, target Target,
	limit time.Duration,
) (Chain, error) {
	started := time.Now()
	chain := Chain{To: window.From, read: map[storedSegment]segmentSummary{}}
	if window.To <= window.From {
		return chain, nil
	}
	stored := func(number uint64) storedSegment {
		return storedSegment{window.listing.file(number), window.listing.segment(number)}
	}
	batchSize := uint64(firstBatch)
	size := uint64(e.SegmentSize)
	for next, end := uint64(window.From)/size, uint64(window.To)/size; next < end; {
		// The first condition exempts the first batch from the limit.
		if chain.To > window.From && limit > 0 && time.Since(started) > limit {
			chain.Unread = int(end - next)
			break
		}
		batch := make([]segmentSummary, min(batchSize, end-next))
		batchSize = min(2*batchSize, uint64(r.SmallReads()))
		errs := make([]error, len(batch))
		var reads sync.WaitGroup
		for i := range batch {
			segment := stored(next + uint64(i))
			if summary, known := c.read[segment]; known {
				batch[i] = summary
				continue
			}
			scanner := recordScanner{visit: batch[i].add}
			reads.Go(func() { errs[i] = scanner.read(ctx, r, segment.file, e.SystemID) })
		}
		reads.Wait()
		// Evaluate in order, because only the first unusable segment, or the first that reaches the target, matters.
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
			chain.read[stored(next)] = s
			next++
			chain.To = pg.LSN(next * size)
			chain.addTransactions(s, window.From)
			chain.Reached = s.reaches(target)
			if chain.Reached {
				return chain, nil
			}
		}
	}
	return chain, nil
}

// addTransactions adds those of the next segment. from is the end of the backup.
func (c *Chain) addTransactions(s segmentSummary, from pg.LSN) {
	if s.lastTransaction.LSN >= from {
		c.LastTransaction = s.lastTransaction
	}
	c.createsTablespace = c.createsTablespace || s.createsTablespace
	if !c.createsTablespace {
		c.BeforeTablespace = c.LastTransaction
	}
}

// isDamage reports whether err is a problem with the object itself rather than with access to the repository.
func isDamage(err error) bool {
	return errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrUnauthenticated) ||
		errors.Is(err, backup.ErrNotFound)
}
