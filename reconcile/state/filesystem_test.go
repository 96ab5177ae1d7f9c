package state_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestLimitsOfDiskSpace(t *testing.T) {
	for _, c := range []struct {
		size, warn, room, full pg.Bytes // the warning threshold, and the least free space for HasRoom and for !IsFull
	}{
		{256 * pg.MB, 80 * pg.MB, 80 * pg.MB, 32 * pg.MB},
		{pg.GB, 320 * pg.MB, 320 * pg.MB, 128 * pg.MB},
		{100 * pg.GB, 15 * pg.GB, 5 * pg.GB, 2 * pg.GB},
		{8 * pg.TB, 20 * pg.GB, 5 * pg.GB, 2 * pg.GB},
	} {
		at := func(free pg.Bytes) state.FileSystem { return state.FileSystem{Size: c.size, Free: free} }
		if got := at(0).WarnBelow(); got != c.warn {
			t.Errorf("%s: warning threshold %s, want %s", c.size, got, c.warn)
		}
		if !at(c.room).HasRoom() || at(c.room-1).HasRoom() {
			t.Errorf("%s: HasRoom must be true only from %s", c.size, c.room)
		}
		if at(c.full).IsFull() || !at(c.full-1).IsFull() {
			t.Errorf("%s: the disk must be full only below %s", c.size, c.full)
		}
	}
	if unknown := (state.FileSystem{}); unknown.IsFull() || unknown.HasRoom() {
		t.Error("a file system of unknown size is full, or has room")
	}
}

func TestTheReserveIsCreatedInTimeAndDeletedOnce(t *testing.T) {
	const size, reserve = 100 * pg.GB, pg.GB
	have := pg.Bytes(0)
	for _, step := range []struct{ free, want pg.Bytes }{
		{15 * pg.GB, 0}, // there is enough space
		{14 * pg.GB, reserve},
		{60 * pg.GB, reserve},
		{2 * pg.GB, reserve},
		{2*pg.GB - 1, 0}, // deleting the reserve adds 1 GB to the remaining 1 GB
		{2 * pg.GB, 0},
		{4 * pg.GB, 0}, // a new reserve would soon have to be deleted again
		{5 * pg.GB, reserve},
	} {
		have = state.FileSystem{Size: size, Free: step.free, Reserve: have}.WantedReserve()
		if have != step.want {
			t.Errorf("with %s free: %s, want %s", step.free, have, step.want)
		}
	}
	if small := (state.FileSystem{Size: pg.GB - 1, Free: 400 * pg.MB}).WantedReserve(); small != 0 {
		t.Errorf("a small disk has a reserve of %s", small)
	}
}
