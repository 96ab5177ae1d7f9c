package disks

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	flushInterval = 10 * time.Second
	// sustainedMeasurements is the number of measurements in state.DiskSpeed.Sustained. It outlasts a checkpoint's sync.
	sustainedMeasurements = 3
	// A measurement is the mean of up to maxFlushes, within flushBudget. A disk with a rate limit completes some requests
	// at once, and then pauses.
	maxFlushes  = 20
	flushBudget = time.Second
	// flushTimeout is the result of a measurement that takes even longer.
	flushTimeout = 3 * time.Second
	// flushSize is that of a page of WAL.
	flushSize = 8192
)

// FlushTimer measures the speed of PostgreSQL's disks while the server writes or receives WAL. It implements
// local.Worker. The kernel's statistics cannot replace it: they omit network file systems and the limits of a cgroup.
type FlushTimer struct {
	monitor *Monitor
	latest  *local.Latest
	speeds  atomic.Pointer[[]state.DiskSpeed]
	// pending has the measurements in progress, by directory.
	pending singleflight.Group
	// recent has the latest consecutive measurements, by device. Only one goroutine uses it at a time.
	recent map[uint64][]time.Duration
}

// NewFlushTimer returns a FlushTimer for the directories of a Monitor.
func NewFlushTimer(monitor *Monitor, latest *local.Latest) *FlushTimer {
	return &FlushTimer{monitor: monitor, latest: latest, recent: map[uint64][]time.Duration{}}
}

// Run implements local.Worker.
func (t *FlushTimer) Run(ctx context.Context) error {
	var position pg.LSN
	var speeds []state.DiskSpeed
	for clock.Sleep(ctx, flushInterval) {
		server := t.latest.Observation().Server
		// Without a server, the directories may be about to be replaced.
		runs := server.State == pg.ServerRunning || server.State == pg.ServerUnresponsive
		// A disk that has driven the clients away has not recovered.
		wasSlow := slices.ContainsFunc(speeds, func(s state.DiskSpeed) bool { return s.Latest >= state.SlowFlush })
		isIdle := server.LSN == position && !wasSlow
		position = server.LSN
		if !runs || isIdle {
			clear(t.recent)
			t.speeds.Store(nil)
			continue
		}
		// A disk that hangs must not keep ramd from stopping.
		result := make(chan []state.DiskSpeed, 1)
		go func() { result <- t.measure() }()
		select {
		case speeds = <-result:
			t.speeds.Store(new(speeds))
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// AddToReport implements local.Worker.
func (t *FlushTimer) AddToReport(r *state.Report) {
	if speeds := t.speeds.Load(); speeds != nil {
		r.DiskSpeeds = *speeds
	}
}

// measure returns the speed of each file system of PostgreSQL. It omits one that is full or fails, which has another
// condition.
func (t *FlushTimer) measure() (speeds []state.DiskSpeed) {
	as, err := t.monitor.server.PostgresUser()
	if err != nil {
		return nil
	}
	index := map[uint64]int{} // by device
	for _, dir := range t.monitor.diskDirs(as) {
		if dir.use == state.UseBackups || dir.use == state.UseRamd {
			continue
		}
		device := measure(dir.path).device
		if i, known := index[device]; known {
			speeds[i].Contents = slices.Compact(append(speeds[i].Contents, dir.use))
			continue
		}
		took, err := t.awaitFlushes(as, dir.path)
		if err != nil {
			continue
		}
		speed := state.DiskSpeed{Path: dir.path, Contents: []state.DiskUse{dir.use}, Latest: took}
		if target, err := as.Readlink(dir.path); err == nil {
			speed.Path = target // as for wal_dir
		}
		recent := append(t.recent[device], took)
		if len(recent) == sustainedMeasurements {
			speed.Sustained = slices.Min(recent)
			recent = recent[1:]
		}
		t.recent[device] = recent
		index[device] = len(speeds)
		speeds = append(speeds, speed)
	}
	return speeds
}

// awaitFlushes is like timeFlushes, but returns flushTimeout after that time. The next call then continues to wait.
func (t *FlushTimer) awaitFlushes(as sysuser.User, dir string) (time.Duration, error) {
	select {
	case result := <-t.pending.DoChan(dir, func() (any, error) { return timeFlushes(as, dir) }):
		return result.Val.(time.Duration), result.Err
	case <-time.After(flushTimeout):
		return flushTimeout, nil
	}
}

// timeFlushes returns the mean time to overwrite and flush a page in a directory, as a commit does.
func timeFlushes(as sysuser.User, dir string) (time.Duration, error) {
	// Base backups and pg_rewind omit files with this prefix.
	path := filepath.Join(dir, "pgsql_tmp.ram-speed")
	as = as.WithoutRoot()
	f, err := as.OpenOrCreate(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if err := as.Remove(path); err != nil {
		return 0, err
	}
	// The first flush also allocates the page, and so waits for the file system's journal.
	if err := flushPage(f); err != nil {
		return 0, err
	}
	began := time.Now()
	for count := 1; ; count++ {
		err := flushPage(f)
		if took := time.Since(began); err != nil || count == maxFlushes || took >= flushBudget {
			return took / time.Duration(count), err
		}
	}
}

func flushPage(f *os.File) error {
	page := make([]byte, flushSize)
	rand.Read(page) // some storage omits the write of zeros, or of unchanged data
	if _, err := f.WriteAt(page, 0); err != nil {
		return err
	}
	return unix.Fdatasync(int(f.Fd()))
}
