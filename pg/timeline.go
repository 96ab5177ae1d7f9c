package pg

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Switchpoint is the end of an earlier timeline: the next timeline begins at LSN.
type Switchpoint struct {
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

// TimelineHistory is a timeline with the ancestors whose WAL leads to it. The zero TimelineHistory is unknown.
type TimelineHistory struct {
	Timeline Timeline `json:"timeline"`
	// Ancestors are the earlier timelines, oldest first. Their switchpoints never decrease. Timeline 1 has none.
	Ancestors []Switchpoint `json:"ancestors,omitempty"`
}

// HistoryEntry is a line of a timeline history file.
type HistoryEntry struct {
	Switchpoint
	// Reason is PostgreSQL's description of the end of recovery, such as ReasonPromotion.
	Reason string
}

// ReasonPromotion is the HistoryEntry.Reason of a recovery that had no target, such as that of a standby.
const ReasonPromotion = "no recovery target specified"

// HistoryFile is the content of a timeline history file, oldest entry first.
//
// Its switchpoints may decrease. PostgreSQL lists the timeline that a recovery was to follow as the parent, even if the
// recovery ended before that timeline began. See the call of writeTimeLineHistory in xlog.c.
type HistoryFile []HistoryEntry

// ParseHistoryFile parses the history file of timeline t as PostgreSQL does. It returns an error if a line is
// malformed, or if the timelines are not in increasing order and lower than t.
func ParseHistoryFile(t Timeline, text string) (f HistoryFile, err error) {
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		fields := strings.Fields(line)
		if len(fields) < 2 {
			return nil, fmt.Errorf("line %q has no switchpoint", line)
		}
		number, err := strconv.ParseUint(fields[0], 10, 32)
		if err != nil {
			return nil, fmt.Errorf("line %q does not begin with a timeline", line)
		}
		lsn, err := ParseLSN(fields[1])
		if err != nil {
			return nil, fmt.Errorf("line %q: %w", line, err)
		}
		ancestor := Timeline(number)
		if ancestor >= t || len(f) > 0 && ancestor <= f[len(f)-1].Timeline {
			return nil, fmt.Errorf("line %q: the timelines must increase and be lower than %d", line, t)
		}
		f = append(f, HistoryEntry{Switchpoint{Timeline: ancestor, LSN: lsn}, strings.Join(fields[2:], " ")})
	}
	return f, nil
}

// Effective returns the file that PostgreSQL would have written if each recovery had followed the timeline on which it
// ended. Its switchpoints never decrease. Recovery reads the same WAL with both files, because it searches the entries
// from the newest to the oldest; see tliOfPointInHistory in timeline.c.
func (f HistoryFile) Effective() (effective HistoryFile) {
	for _, e := range f {
		// A switchpoint before that of the previous entry shows that the recovery ended on the timeline of that entry,
		// which it therefore replaces.
		for n := len(effective); n > 0 && e.LSN < effective[n-1].LSN; n-- {
			e.Timeline, effective = effective[n-1].Timeline, effective[:n-1]
		}
		effective = append(effective, e)
	}
	return effective
}

// History returns the history of timeline t, to which the file belongs.
func (f HistoryFile) History(t Timeline) TimelineHistory {
	h := TimelineHistory{Timeline: t}
	for _, e := range f.Effective() {
		h.Ancestors = append(h.Ancestors, e.Switchpoint)
	}
	return h
}

// String returns the text of the file.
func (f HistoryFile) String() string {
	var text strings.Builder
	for _, e := range f {
		fmt.Fprintf(&text, "%d\t%s\t%s\n", e.Timeline, e.LSN, e.Reason)
	}
	return text.String()
}

// ParseTimelineHistory returns the history of timeline t from its file. The errors are those of ParseHistoryFile.
func ParseTimelineHistory(t Timeline, text string) (TimelineHistory, error) {
	f, err := ParseHistoryFile(t, text)
	if err != nil {
		return TimelineHistory{}, err
	}
	return f.History(t), nil
}

// Switchpoint returns the position at which the history leaves timeline t. It returns false if t is not an ancestor.
func (h TimelineHistory) Switchpoint(t Timeline) (LSN, bool) {
	for _, a := range h.Ancestors {
		if a.Timeline == t {
			return a.LSN, true
		}
	}
	return 0, false
}

// Begin returns the position at which the timeline begins. It is zero for a timeline without ancestors.
func (h TimelineHistory) Begin() LSN {
	if len(h.Ancestors) == 0 {
		return 0
	}
	return h.Ancestors[len(h.Ancestors)-1].LSN
}

// Contains reports whether a position on timeline t is part of the history, so that a server at that position can
// follow the history to its last timeline.
func (h TimelineHistory) Contains(t Timeline, lsn LSN) bool {
	if t == h.Timeline {
		return true
	}
	end, ok := h.Switchpoint(t)
	return ok && lsn <= end
}

// OldestWAL returns the position from which the files of a WAL directory have the history's WAL without a gap, up to
// their last segment that begins at or before end. It returns zero if they have no such segment. segmentSize is in bytes.
//
// The lowest number does not show that: a segment that has yet to be archived outlasts later ones, and a segment with a
// switchpoint is read only from the newer timeline.
func (h TimelineHistory) OldestWAL(files []string, end LSN, segmentSize int64) LSN {
	var numbers []uint64
	for _, name := range files {
		f, err := ParseWALFile(name)
		if err != nil || f.Kind != WALSegment || f.StartLSN(segmentSize) > end {
			continue
		}
		if n := f.Number(segmentSize); f.Timeline == h.SegmentTimeline(n, segmentSize) {
			numbers = append(numbers, n)
		}
	}
	if len(numbers) == 0 {
		return 0
	}
	slices.Sort(numbers)
	first := len(numbers) - 1
	for first > 0 && numbers[first-1] == numbers[first]-1 {
		first--
	}
	return LSN(numbers[first] * uint64(segmentSize))
}

// SegmentTimeline returns the timeline from which recovery reads the WAL segment with the given number. If the segment
// contains a switchpoint, that is the newer timeline. segmentSize is in bytes.
func (h TimelineHistory) SegmentTimeline(number uint64, segmentSize int64) Timeline {
	for _, a := range h.Ancestors {
		if uint64(a.LSN)/uint64(segmentSize) > number {
			return a.Timeline
		}
	}
	return h.Timeline
}

// HasSegment reports whether a segment file can have WAL of the history: its timeline is part of the history, and has
// begun by the end of the segment. If the ancestors are unknown, every earlier timeline counts. segmentSize is in bytes.
func (h TimelineHistory) HasSegment(f WALFile, segmentSize int64) bool {
	if f.Timeline > h.SegmentTimeline(f.Number(segmentSize), segmentSize) {
		return false
	}
	if f.Timeline == h.Timeline || len(h.Ancestors) == 0 {
		return true
	}
	_, isAncestor := h.Switchpoint(f.Timeline)
	return isAncestor
}
