package disks

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestADiskIsReportedAsFullOnlyIfItStaysFull(t *testing.T) {
	var h history
	for _, step := range []struct {
		name     string
		second   int64
		free     pg.Bytes
		relieved bool
		full     bool
		next     time.Duration
	}{
		{"it has space", 0, 60, false, false, idleDiskInterval},
		{"it fills quickly", 3, 30, false, false, urgentDiskInterval},
		{"it is full for a moment", 4, 1, false, false, urgentDiskInterval},
		{"the statement has failed", 5, 30, false, false, diskInterval},
		{"a session is terminated", 6, 1, true, false, urgentDiskInterval},
		{"its files are being removed", 9, 1, false, false, urgentDiskInterval},
		{"terminations do not help", 16, 1, true, true, diskInterval},
		{"space is freed", 17, 30, false, false, diskInterval},
		{"other files fill it", 18, 1, false, false, urgentDiskInterval},
		{"they stay", 19, 1, false, true, diskInterval},
	} {
		next := h.add(state.FileSystem{Size: 100 * pg.GB, Free: step.free * pg.GB}, step.relieved, time.Unix(step.second, 0))
		if full := h.reported.IsFull(); full != step.full || next != step.next {
			t.Errorf("%+v: full is %t, and the next check is in %s", step, full, next)
		}
	}
}
