package rejoin

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
)

// Repair is the way in which a data directory becomes a standby of the primary.
type Repair int

const (
	// Clone replaces the directory.
	Clone Repair = iota
	// Rewind runs pg_rewind.
	Rewind
	// Follow changes no data.
	Follow
)

// Verdict is the result of Verify. The zero Verdict is a clone.
type Verdict struct {
	Repair Repair
	// Reason tells an operator why the node is cloned. It is empty for the other repairs.
	Reason string
}

func clone(format string, args ...any) Verdict {
	return Verdict{Repair: Clone, Reason: fmt.Sprintf(format, args...)}
}

// Verify decides how a stopped data directory becomes a standby of the primary. c compares the directory's WAL with the
// primary's, from p.CompareFrom on. p.Custody records who can have written that WAL. Only a former primary that ram
// alone has run (Written) is ever rewound. Any other directory follows unchanged, or is cloned.
func Verify(p Proof, c pg.WALComparison) Verdict {
	switch {
	case p.Refutation != "":
		return clone("%s", p.Refutation)
	case p.Custody == Refuted:
		return clone("a server that ram did not control may have written to it, and its WAL can no longer show otherwise")
	case c.Match == pg.WALMatches:
		return Verdict{Repair: Follow}
	// WALUnavailable means that the timelines and positions fit, but that a server has removed WAL to be compared.
	case c.Match == pg.WALUnavailable && p.Standing() != pg.WALProven:
		return clone("a server that ram did not control may have written to it, and the WAL that would show that was removed")
	case c.Match == pg.WALUnavailable:
		// Each timeline has one writer, so the positions suffice for WAL that no other server can have written.
		return Verdict{Repair: Follow}

	// The directory has WAL that the primary lacks.
	case p.Custody == Broken:
		return clone("a server that ram did not control has run on it, and its WAL differs from the primary's")
	case p.Custody != Written:
		return clone("it has received WAL that the primary lacks, and pg_rewind is not safe for a standby")
	}
	return verifyRewind(p, c)
}

// verifyRewind admits pg_rewind only for a server that itself wrote the last checkpoint that both servers have.
//
// pg_rewind copies the pages that the WAL since that checkpoint names. A hint, such as the mark of a committed row or
// of a dead index entry, is logged only if it makes a clean page dirty. Only a checkpoint that the server has written
// itself has made all its pages clean. Pages that were still dirty from replay would keep the hints of the lost
// transactions.
//
// See https://www.postgresql.org/docs/current/app-pgrewind.html, and MarkBufferDirtyHint in PostgreSQL's source.
func verifyRewind(p Proof, c pg.WALComparison) Verdict {
	// c.End is the end of the directory's WAL, and c.Fork is where the primary's history leaves that WAL.
	if c.Fork.Timeline != c.End.Timeline {
		return clone("the primary does not descend from its timeline %d", c.End.Timeline)
	}
	// p.Checkpoint is the earliest checkpoint that the server is known to have written itself. The later checkpoints on
	// that timeline are its own too, so it suffices that p.Checkpoint precedes the fork.
	if p.Checkpoint.Timeline != c.Fork.Timeline || p.Checkpoint.LSN >= c.Fork.LSN {
		return clone("it was replaced at %s, before its first checkpoint as the primary, so pg_rewind is not safe", c.Fork.LSN)
	}
	return Verdict{Repair: Rewind}
}

// UnwatchedStart returns the first checkpoint from which a former primary may have written WAL beyond the fork in a run
// that ram has not seen, or zero. c is as for Verify, and scan as in Host. If a commit follows that checkpoint, the
// caller must Break the proof before Verify.
//
// Single-user mode changes neither Host.Start nor the role in the control file. Like every run of a primary, however, it
// begins with a shutdown checkpoint: that of the previous run, or the one that ends its crash recovery.
func (p Proof) UnwatchedStart(c pg.WALComparison, scan func(from, to pg.LSN) pg.WALScan) pg.LSN {
	if p.Custody != Written || c.Fork.LSN == 0 {
		return 0
	}
	diverged := scan(c.Fork.LSN, 0)
	if diverged.Previous == 0 {
		return 0 // no WAL follows the fork
	}
	// The standbys have received the checkpoint of a clean shutdown, so it is the last record before the fork.
	for _, s := range []pg.WALScan{scan(diverged.Previous, c.Fork.LSN), diverged} {
		for _, boundary := range s.Boundaries {
			if boundary > p.Watched && slices.Contains(s.Checkpoints, boundary) {
				return boundary
			}
		}
	}
	return 0
}

// Repaired returns the proof after a Verdict of Rewind or Follow has been carried out. c is the argument of Verify.
func (p Proof) Repaired(v Verdict, c pg.WALComparison) Proof {
	if v.Repair == Rewind {
		return Proof{Start: p.Start}
	}
	if p.Custody == Relayed && c.Match == pg.WALUnavailable {
		return p // no WAL was compared, so the proof has not advanced
	}
	return Proof{Start: p.Start, End: c.End.LSN}
}

// Compared returns the proof of a running standby with a Boundary, after a comparison with the primary that began there.
func (p Proof) Compared(c pg.WALComparison) Proof {
	if c.Match != pg.WALMatches {
		p.Custody = Refuted
		return p
	}
	p.End = c.End.LSN
	p.Boundary = 0
	return p
}

// NeedsComparison reports whether Compared can extend the proof of a running standby.
func (p Proof) NeedsComparison() bool {
	return p.Boundary != 0 && p.Custody != Refuted
}
