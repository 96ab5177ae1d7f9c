package pg_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestStoredWALResume(t *testing.T) {
	history := func(last pg.Timeline, ancestors ...pg.LSN) pg.TimelineHistory {
		h := pg.TimelineHistory{Timeline: last}
		for i, at := range ancestors {
			h.Ancestors = append(h.Ancestors, pg.Switchpoint{Timeline: pg.Timeline(i + 1), LSN: at})
		}
		return h
	}
	stored := pg.StoredWAL{SystemID: 7, History: history(2, 250), Start: 200, End: 450}
	type result struct{ start, end, catchUpTo pg.LSN } // zero for an error
	for _, c := range []struct {
		rule       string
		history    pg.TimelineHistory
		generation uint64
		retention  pg.WALRetention
		want       result
	}{
		{"the same timeline continues", history(2, 250), 0, pg.WALRetention{}, result{200, 450, 0}},
		{"WAL beyond a switchpoint is discarded", history(3, 250, 400), 0, pg.WALRetention{}, result{200, 400, 0}},
		{"an abandoned timeline is discarded", history(3, 400), 0, pg.WALRetention{}, result{200, 250, 0}},
		{"a sibling with the same switchpoint differs", history(3, 250), 0, pg.WALRetention{}, result{200, 250, 0}},
		{"an earlier timeline is rejected", history(1), 0, pg.WALRetention{From: 120}, result{}},
		{"a restore begins a new store", history(2, 250), 1, pg.WALRetention{From: 320}, result{300, 300, 900}},
		{"a new store needs a standby", history(2, 250), 1, pg.WALRetention{}, result{}},
		{"WAL that all have is skipped", history(2, 250), 0, pg.WALRetention{From: 820, Everywhere: 820}, result{800, 800, 900}},
		{"the only copy is kept despite a gap", history(2, 250), 0, pg.WALRetention{Oldest: 600, From: 620}, result{}},
		{"later confirmations of others permit a gap", history(2, 250), 0, pg.WALRetention{Oldest: 600, From: 620, Confirmed: 451}, result{600, 600, 900}},
		{"its own confirmations do not", history(2, 250), 0, pg.WALRetention{Oldest: 600, From: 620, Confirmed: 450}, result{}},
		{"another copy permits a gap", history(2, 250), 0, pg.WALRetention{Oldest: 600, From: 620, Elsewhere: 450}, result{600, 600, 900}},
	} {
		primary := pg.WALSource{SystemID: 7, Generation: c.generation, History: c.history, End: 900, SegmentSize: 100}
		var got result
		if next, err := stored.Resume(primary, c.retention); err == nil {
			got = result{next.Start, next.End, next.CatchUpTo}
		}
		if got != c.want {
			t.Errorf("%s: got %d, want %d", c.rule, got, c.want)
		}
	}
}
