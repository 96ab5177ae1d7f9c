package pg

import (
	"fmt"
	"strconv"
	"strings"
)

// Switchpoint is the end of an earlier timeline: the next timeline begins at LSN.
type Switchpoint struct {
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

// TimelineHistory is a timeline with its ancestors, as listed in its history file. The zero TimelineHistory is unknown.
type TimelineHistory struct {
	Timeline Timeline `json:"timeline"`
	// Ancestors are the earlier timelines, oldest first. Timeline 1 has none.
	Ancestors []Switchpoint `json:"ancestors,omitempty"`
}

// ParseTimelineHistory parses the history file of timeline t as PostgreSQL does. Each line has an earlier timeline, its
// switchpoint and the reason for the switch. It returns an error if a line is malformed, or if the timelines are not in
// increasing order and lower than t.
func ParseTimelineHistory(t Timeline, text string) (TimelineHistory, error) {
	h := TimelineHistory{Timeline: t}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		fields := strings.Fields(line)
		if len(fields) < 2 {
			return TimelineHistory{}, fmt.Errorf("line %q has no switchpoint", line)
		}
		number, err := strconv.ParseUint(fields[0], 10, 32)
		if err != nil {
			return TimelineHistory{}, fmt.Errorf("line %q does not begin with a timeline", line)
		}
		lsn, err := ParseLSN(fields[1])
		if err != nil {
			return TimelineHistory{}, fmt.Errorf("line %q: %w", line, err)
		}
		ancestor := Timeline(number)
		if ancestor >= t || len(h.Ancestors) > 0 && ancestor <= h.Ancestors[len(h.Ancestors)-1].Timeline {
			return TimelineHistory{}, fmt.Errorf("line %q: the timelines must increase and be lower than %d", line, t)
		}
		h.Ancestors = append(h.Ancestors, Switchpoint{Timeline: ancestor, LSN: lsn})
	}
	return h, nil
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
