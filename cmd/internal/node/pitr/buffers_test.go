package pitr

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestARecoveryTakesOnlySpareMemory(t *testing.T) {
	for _, rule := range []struct {
		name, own        string
		wal, spare, want pg.Bytes
	}{
		{"little WAL needs few buffers", "", 100 * pg.MB, 30 * pg.GB, 200 * pg.MB},
		{"the running server keeps its buffers", "6GB", pg.TB, 9 * pg.GB, pg.GB},
		{"also if they are given in blocks", "786432", pg.TB, 9 * pg.GB, pg.GB},
		{"nothing is spare", "6GB", pg.TB, pg.GB, 0},
		{"a large host", "", pg.TB, pg.TB, 16 * pg.GB},
	} {
		config := state.Config{Server: state.Server{Version: 17}, Settings: map[string]string{"shared_buffers": rule.own}}
		rec := &state.Record{SystemID: 7, Assignments: map[string]state.Assignment{"a": {Config: config}}}
		if got := buffersFor(rule.wal, rule.spare, ownBuffers(rec, "a")); got != rule.want {
			t.Errorf("%s: got %s, want %s", rule.name, got, rule.want)
		}
	}
}
