package state

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestWALHistoryIsBoundedAndUnderstatesNoAge(t *testing.T) {
	const seconds = 3 * maxWALSamples
	var h walHistory
	for i := range int64(seconds) {
		h.add(pg.LSN(i+1), time.Unix(i, 0))
	}
	if len(h) > maxWALSamples {
		t.Errorf("there are %d samples", len(h))
	}
	for lsn := range pg.LSN(seconds + 1) {
		got, want := h.ageAfter(lsn, time.Unix(seconds, 0)), time.Duration(seconds-lsn)*time.Second
		if got < want || got > want+want/10 {
			t.Fatalf("the WAL after %s is %s old, want about %s", lsn, got, want)
		}
	}
	h.add(5, time.Unix(seconds, 0))
	if got := h.ageAfter(5, time.Unix(seconds+1, 0)); got != 0 {
		t.Errorf("after a restore, a current standby is %s behind", got)
	}
}
