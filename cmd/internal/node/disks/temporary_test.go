package disks

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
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

func TestConstantFilesAreRemovedOnlyAsALastResort(t *testing.T) {
	type sizes = map[int]pg.Bytes
	full := time.Unix(1000, 0)
	h := history{
		fullSince: full,
		baseline:  &datadir.Unreplicated{FilesByPID: sizes{1: 100, 2: 5000}, TablesByBackend: sizes{1: 9000, 2: 8000}},
		// Table 2 has hardly grown, and table 3 was complete before the files began to grow.
		files: datadir.Unreplicated{
			FilesByPID: sizes{1: 900, 2: 5000, 3: 400}, TablesByBackend: sizes{1: 9000, 2: 8008, 3: 2000},
			FilesWritten:  map[int]time.Time{1: full, 2: full, 3: full},
			TablesWritten: map[int]time.Time{2: full, 3: full.Add(-time.Second)},
		},
	}
	growing := datadir.Unreplicated{FilesByPID: sizes{1: 900, 3: 400}, TablesByBackend: sizes{}}
	for _, c := range []struct {
		rule            string
		terminated, now time.Time
		want            datadir.Unreplicated
	}{
		{"the disk has just become full", time.Time{}, full, growing},
		{"a terminated session is slow to exit", full.Add(time.Second), full.Add(growthWait), growing},
		{"the disk stays full", time.Time{}, full.Add(growthWait), h.files},
	} {
		got, _ := h.culprits(1000, c.terminated, c.now)
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s: %s", c.rule, diff)
		}
	}
}

func TestTheLastWriterIsTheCulpritIfTheDiskFilledBetweenTwoScans(t *testing.T) {
	type sizes = map[int]pg.Bytes
	full := time.Unix(1000, 0)
	files := datadir.Unreplicated{
		FilesByPID: sizes{1: 1300}, FilesWritten: map[int]time.Time{1: full},
		TablesByBackend: sizes{2: 1400}, TablesWritten: map[int]time.Time{2: full.Add(-time.Second)},
	}
	h := history{fullSince: full, baseline: &files, files: files}
	got, _ := h.culprits(1000, time.Time{}, full.Add(growthWait/2))
	if diff := cmp.Diff(datadir.Unreplicated{FilesByPID: sizes{1: 1300}, TablesByBackend: sizes{}}, got); diff != "" {
		t.Error(diff)
	}
}
