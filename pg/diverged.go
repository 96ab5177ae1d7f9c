package pg

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Fork returns the point at which two histories diverge: their last common position and its timeline. It returns false
// if the histories are identical or have nothing in common.
func (h TimelineHistory) Fork(other TimelineHistory) (Switchpoint, bool) {
	one, two := h.ranges(), other.ranges()
	var last Switchpoint
	for i := range min(len(one), len(two)) {
		if one[i].Timeline != two[i].Timeline {
			break
		}
		last = Switchpoint{Timeline: one[i].Timeline, LSN: min(one[i].LSN, two[i].LSN)}
		if one[i].LSN != two[i].LSN {
			break
		}
	}
	return last, last.LSN != 0 && last.LSN != maxLSN
}

// maxLSN stands for the end of the last timeline of a history, which is still open.
const maxLSN = LSN(math.MaxUint64)

// ranges returns all timelines of a history, oldest first, with their ends.
func (h TimelineHistory) ranges() []Switchpoint {
	return append(h.Ancestors[:len(h.Ancestors):len(h.Ancestors)], Switchpoint{Timeline: h.Timeline, LSN: maxLSN})
}

// After returns the part of the history that follows fork, oldest first. Each element has a timeline and the position
// at which that timeline begins, or fork.LSN if fork.LSN is later.
func (h TimelineHistory) After(fork Switchpoint) []Switchpoint {
	var parts []Switchpoint
	begin := LSN(0)
	for _, r := range h.ranges() {
		if r.LSN > fork.LSN {
			parts = append(parts, Switchpoint{Timeline: r.Timeline, LSN: max(begin, fork.LSN)})
		}
		begin = r.LSN
	}
	return parts
}

// DivergedWAL describes WAL that one server has and another lacks, because their histories have diverged.
type DivergedWAL struct {
	// Timeline is the timeline on which this WAL ends. From is the start of the WAL, and To is the start of its last
	// record.
	Timeline Timeline `json:"timeline"`
	From     LSN      `json:"from"`
	To       LSN      `json:"to"`
	// Transactions is the number of committed transactions that changed data. First and Last are the earliest and
	// latest commit times.
	Transactions int       `json:"transactions" compare:"-"`
	First        time.Time `json:"first,omitzero"`
	Last         time.Time `json:"last,omitzero"`
}

// String describes the amount and the commit times, such as "500 transactions (64 kB of WAL), committed from 2026-12-23
// 19:01:41 to 19:03:02 UTC".
func (w DivergedWAL) String() string {
	size := w.From.Behind(w.To).Human()
	switch w.Transactions {
	case 0:
		return fmt.Sprintf("%s of WAL (or more: not all of it could be read)", size)
	case 1:
		return fmt.Sprintf("1 transaction (%s of WAL), committed at %s", size, w.First.UTC().Format("2006-01-02 15:04:05 MST"))
	}
	last := "15:04:05 MST"
	if w.First.UTC().Format(time.DateOnly) != w.Last.UTC().Format(time.DateOnly) {
		last = "2006-01-02 " + last
	}
	return fmt.Sprintf("%d transactions (%s of WAL), committed from %s to %s", w.Transactions, size,
		w.First.UTC().Format(time.DateTime), w.Last.UTC().Format(last))
}

// WALDump summarizes the output of pg_waldump for diverged WAL. pg_waldump must run in the UTC time zone.
type WALDump struct {
	DivergedWAL
	writing map[uint64]bool // open transactions that have changed data
}

// walRecord matches a line of pg_waldump.
var walRecord = regexp.MustCompile(`^rmgr: (\S+) .*?, tx: +(\d+), lsn: ([0-9A-F]+/[0-9A-F]+), .*?desc: (\S+)(.*)`)

var commitTime = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?`)

// Add processes one line of output. Records that were already added are ignored.
func (d *WALDump) Add(line string) {
	match := walRecord.FindStringSubmatch(line)
	if match == nil {
		return
	}
	lsn, err := ParseLSN(match[3])
	if err != nil || lsn <= d.To {
		return
	}
	d.To = lsn
	id, _ := strconv.ParseUint(match[2], 10, 64)
	switch kind, operation := match[1], match[4]; {
	case kind == "Transaction" && strings.HasPrefix(operation, "COMMIT"):
		d.commit(id, match[5])
	case kind == "Transaction" && strings.HasPrefix(operation, "ABORT"):
		delete(d.writing, id)
	case kind == "Transaction", kind == "LogicalMessage", kind == "Standby", kind == "XLOG", id == 0:
		// These records change no data. ramd itself commits logical messages to check that a primary is writable.
	default:
		if d.writing == nil {
			d.writing = map[uint64]bool{}
		}
		d.writing[id] = true
	}
}

// commit counts a transaction if it has changed data. details is the description of its commit record. id is zero for
// COMMIT PREPARED.
func (d *WALDump) commit(id uint64, details string) {
	if prepared, _, ok := strings.Cut(strings.TrimSpace(details), ":"); ok {
		if n, err := strconv.ParseUint(prepared, 10, 64); err == nil {
			id = cmp.Or(id, n) // COMMIT_PREPARED names the transaction
		}
	}
	// The changes of a subtransaction have its own ID, so a commit that lists any is assumed to have changed data.
	wrote := d.writing[id] || strings.Contains(details, "subxacts: ")
	delete(d.writing, id)
	if !wrote {
		return
	}
	d.Transactions++
	if at, err := time.Parse(time.DateTime, commitTime.FindString(details)); err == nil {
		if d.First.IsZero() {
			d.First = at
		}
		d.Last = at
	}
}
