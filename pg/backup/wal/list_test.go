package wal

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/objstore"
)

// With segments of 1 MB, a directory holds 4,096 of them.
func TestRecoveryWindowDoesNotListOldWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, open := newDistantBucket(t)
		r, err := open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		storeIn(t, r, "00000011.history", []byte(historyTexts(t, "17<1:65537")[17]))
		const old, needed = "1:1-9", "1:65534-65536 17:65537-65538 17:90000"
		for _, file := range segments(t, old+" "+needed) {
			storeIn(t, r, file, nil)
		}
		b.listed = 0
		w, err := FindRecoveryWindow(t.Context(), r, entries(t, "1:65533-65534")[0])
		if err != nil || w.Timeline != 17 || w.To != 65539<<20 || len(w.Gaps) != 1 {
			t.Errorf("FindRecoveryWindow() = %+v, %v", w, err)
		}
		if want := len(segments(t, needed)) + 1; b.listed != want { // and the history file
			t.Errorf("listed %d objects, want %d", b.listed, want)
		}
	})
}

// directoriesOf lists segments of 1 MB. The time of each is its number in seconds.
func directoriesOf(files []string) []backup.SegmentDirectory {
	var list backup.SegmentList
	for _, file := range files {
		f, _ := pg.ParseWALFile(file)
		name, _ := backup.WALName(file)
		list.Add(objstore.Object{Key: name, At: time.Unix(int64(f.Number(1<<20)), 0)})
	}
	return list.Directories()
}

// The expected window comes from a walk over the names that recovery requests.
func TestRecoveryWindowAcrossDirectories(t *testing.T) {
	const size, last = 1 << 28, 99 // 16 segments in a directory
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		history := pg.TimelineHistory{Timeline: 3, Ancestors: []pg.Switchpoint{{Timeline: 1, LSN: pg.LSN(random.Int64N(last * size))}}}
		stored := map[string]bool{}
		for number := range uint64(last) {
			for timeline := pg.Timeline(1); timeline <= 3; timeline++ {
				stored[pg.SegmentName(timeline, number, size)] = random.IntN(80) > 0
			}
		}
		maps.DeleteFunc(stored, func(_ string, kept bool) bool { return !kept })
		e := backup.Entry{SegmentSize: size, StopLSN: pg.LSN(random.Int64N(last * size))}
		to, missing := e.StopLSN, []string(nil)
		for number := uint64(e.StopLSN) / size; number < last; number++ {
			if file := segmentOf(history, number, size); !stored[file] {
				missing = append(missing, file)
			} else if missing == nil {
				to = pg.LSN((number + 1) * size)
			}
		}
		w := recoveryWindow(e, listing{directoriesOf(slices.Collect(maps.Keys(stored))), history, size})
		followed := stored[segmentOf(history, last-1, size)] && missing != nil
		if w.To != to || followed && (len(w.Gaps) == 0 || w.Gaps[0].First != missing[0] || w.Gaps[len(w.Gaps)-1].Last != missing[len(missing)-1]) ||
			missing == nil && w.Gaps != nil {
			t.Fatalf("seed %d: the window ends at %s with the gaps %v, want %s without %v", seed, w.To, w.Gaps, to, missing)
		}
	}
}
