package pg

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseTimelineHistory(t *testing.T) {
	for _, c := range []struct {
		rule, text string
		want       []Switchpoint
		valid      bool
	}{
		{"two promotions", "1\t0/3000158\tno recovery target specified\n\n2\t1/5000000\tbefore 2026-01-02\n", []Switchpoint{{1, 0x3000158}, {2, 0x105000000}}, true},
		{"a recovery that ended before its timeline began", "1\t0/50\tx\n2\t0/30\ty\n", []Switchpoint{{1, 0x30}}, true},
		{"a lower switchpoint cuts several timelines", "1\t0/10\tx\n2\t0/50\tx\n3\t0/70\tx\n4\t0/30\ty\n", []Switchpoint{{1, 0x10}, {2, 0x30}}, true},
		{"a timeline after such a recovery", "1\t0/50\tx\n2\t0/30\ty\n3\t0/90\tx\n", []Switchpoint{{1, 0x30}, {3, 0x90}}, true},
		{"comments are skipped", "# reserved by ramd\n", nil, true},
		{"timelines must increase", "2\t0/1\tx\n1\t0/2\ty\n", nil, false},
		{"a timeline is not its own parent", "5\t0/1\tx\n", nil, false},
		{"a switchpoint is required", "1\n", nil, false},
		{"a timeline is required", "x\t0/1\n", nil, false},
	} {
		t.Run(c.rule, func(t *testing.T) {
			h, err := ParseTimelineHistory(5, c.text)
			if (err == nil) != c.valid {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.want, h.Ancestors); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestTimelineHistoryContainsAncestors(t *testing.T) {
	h := TimelineHistory{Timeline: 4, Ancestors: []Switchpoint{{1, 0x3800000}, {2, 0x6000000}}}
	if begin := h.Begin(); begin != 0x6000000 {
		t.Errorf("timeline 4 begins at %s, want 0/6000000", begin)
	}
	for _, c := range []struct {
		timeline Timeline
		lsn      LSN
		want     bool
	}{
		{1, 0x3800000, true},
		{1, 0x3800001, false},
		{2, 0x5000000, true},
		{3, 0x100, false},
		{4, 0x9000000, true},
		{5, 0x9000000, false},
	} {
		if got := h.Contains(c.timeline, c.lsn); got != c.want {
			t.Errorf("contains LSN %s of timeline %d: %t, want %t", c.lsn, c.timeline, got, c.want)
		}
	}
	// Timeline 1 ends in segment 3, and timeline 2 at the end of segment 5.
	for number, want := range []Timeline{1, 1, 1, 2, 2, 2, 4, 4} {
		if got := h.SegmentTimeline(uint64(number), 16<<20); got != want {
			t.Errorf("segment %d is read from timeline %d, want %d", number, got, want)
		}
	}
}

func TestWALFileNames(t *testing.T) {
	for name, want := range map[string]WALFile{
		"000000020000000A000000FE":                 {WALSegment, 2, 10, 0xFE},
		"000000020000000A000000FE.partial":         {PartialWALSegment, 2, 10, 0xFE},
		"000000020000000A000000FE.00000028.backup": {BackupHistoryFile, 2, 10, 0xFE},
		"00000002.history":                         {TimelineHistoryFile, 2, 0, 0},
		"000000000000000A000000FE":                 {},
		"000000020000000a000000fe":                 {},
		"000000020000000A000000FE\n":               {},
		"../000000020000000A000000FE":              {},
		"":                                         {},
	} {
		got, err := ParseWALFile(name)
		if got != want || (err == nil) != (want != WALFile{}) {
			t.Errorf("ParseWALFile(%q) = %+v, %v; want %+v", name, got, err, want)
		}
	}
	f, _ := ParseWALFile("000000020000000A000000FE")
	if got := SegmentName(2, f.Number(16<<20), 16<<20); got != "000000020000000A000000FE" {
		t.Errorf("the segment number yields the name %s", got)
	}
	if got := f.StartLSN(16 << 20); got != 0xAFE000000 {
		t.Errorf("the segment starts at %s, want A/FE000000", got)
	}
	if !f.Fits(16<<20) || f.Fits(32<<20) {
		t.Error("the name must be valid for a segment size of 16 MB, but not for 32 MB")
	}
	if got := Timeline(18).HistoryFileName(); got != "00000012.history" {
		t.Errorf("the history of timeline 18 is %s", got)
	}
}

func TestOldestWALHasNoGap(t *testing.T) {
	const size = 1 << 20
	h := TimelineHistory{Timeline: 2, Ancestors: []Switchpoint{{Timeline: 1, LSN: 6*size + 100}}}
	for _, c := range []struct {
		rule     string
		segments [][2]uint64 // timeline and number
		want     LSN
	}{
		{"it crosses a switchpoint", [][2]uint64{{1, 5}, {1, 6}, {2, 6}, {2, 7}, {2, 8}}, 5 * size},
		{"the older timeline is no substitute", [][2]uint64{{1, 5}, {1, 6}, {2, 7}, {2, 8}}, 7 * size},
		{"a segment has outlasted later ones", [][2]uint64{{1, 3}, {2, 8}}, 8 * size},
		{"recycled files do not count", [][2]uint64{{2, 7}, {2, 8}, {2, 10}}, 7 * size},
		{"a standby has yet to cross the switchpoint", [][2]uint64{{1, 4}, {1, 5}, {1, 6}}, 4 * size},
		{"there is no segment", nil, 0},
	} {
		var files []string
		for _, s := range c.segments {
			files = append(files, SegmentName(Timeline(s[0]), s[1], size))
		}
		if got := h.OldestWAL(files, 8*size+1, size); got != c.want {
			t.Errorf("%s: got %s, want %s", c.rule, got, c.want)
		}
	}
}
