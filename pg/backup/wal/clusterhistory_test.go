package wal

import (
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestIsAbandoned(t *testing.T) {
	// The switchpoints are in the middle of segment 3 and at the end of segment 5.
	l, known, err := ParseClusterHistory(4, "1\t0/3800000\tno recovery target specified\n2\t0/6000000\tbefore 2026-11-22\n")
	if err != nil || !known {
		t.Fatal(known, err)
	}
	const size = 16 << 20
	for file, want := range map[string]bool{
		"000000010000000000000002":         false, // before the switchpoint
		"000000010000000000000003":         true,  // it contains the switchpoint
		"000000010000000000000004":         true,
		"000000020000000000000005":         false, // up to the switchpoint
		"000000020000000000000006":         true,
		"000000030000000000000002":         true,  // timeline 3 is not an ancestor
		"000000040000000000000009":         false, // the timeline itself
		"000000050000000000000009":         false, // a later timeline
		"00000002.history":                 false,
		"000000010000000000000004.partial": false,
	} {
		if got := l.IsAbandoned(file, size); got != want {
			t.Errorf("IsAbandoned(%s) = %t, want %t", file, got, want)
		}
	}
	for _, at := range []struct {
		timeline pg.Timeline
		lsn      pg.LSN
		want     bool
	}{
		{1, 0x3800000, true},
		{1, 0x3800001, false},
		{2, 0x5000000, true},
		{2, 0x7000000, false},
		{3, 0x100, false},
		{4, 0x9000000, true},
		{5, 0x9000000, true},
	} {
		if got := l.ReachableFrom(at.timeline, at.lsn); got != at.want {
			t.Errorf("reachable from LSN %s of timeline %d: %t, want %t", at.lsn, at.timeline, got, at.want)
		}
	}
	if l.superseded = true; l.ReachableFrom(5, 0x9000000) || !l.ReachableFrom(4, 0x9000000) {
		t.Error("a superseded history must be reachable from its last timeline, but not from a later one")
	}
	if !(ClusterHistory{}).ReachableFrom(1, 0x100) {
		t.Error("an unknown history must be reachable from timeline 1")
	}
	if _, known, err := ParseClusterHistory(4, "# reserved\n"); known || err != nil {
		t.Errorf("a history file without entries: known %t, %v", known, err)
	}
}
