package disks

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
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

// flushTimer measures the speed of PostgreSQL's disks. Only the measurements of its check use it.
type flushTimer struct {
	monitor *Monitor
	latest  *local.Latest
	// position is the server's WAL position at the previous measurement.
	position pg.LSN
	// flushes limits the duration of the test writes, by directory.
	flushes map[string]*local.Check[struct{}, time.Duration]
	// recent has the latest consecutive measurements, by device.
	recent map[uint64][]time.Duration
}

// NewSpeedCheck returns the check that measures the speed of PostgreSQL's disks while the server writes or receives WAL.
// It writes to a temporary file, because the kernel's statistics omit network file systems and the limits of a cgroup.
func NewSpeedCheck(monitor *Monitor, latest *local.Latest) local.Worker {
	t := &flushTimer{
		monitor: monitor, latest: latest,
		flushes: map[string]*local.Check[struct{}, time.Duration]{}, recent: map[uint64][]time.Duration{},
	}
	return local.NewCheck(local.CheckConfig[struct{}, []state.DiskSpeed]{
		Name: "the speed of the disks", Log: monitor.env.Log, Interval: flushInterval, Measure: t.measureIfBusy,
		Report: func(r *state.Report, latest local.Result[struct{}, []state.DiskSpeed]) { r.DiskSpeeds = latest.Value },
	})
}

// measureIfBusy measures the disks if the server's WAL position has moved since the previous call, or a disk was slow
// then. Otherwise, and for a stopped server, it returns no speeds and forgets the recent measurements.
func (t *flushTimer) measureIfBusy(ctx context.Context, _ struct{}, previous []state.DiskSpeed) ([]state.DiskSpeed, error) {
	server := t.latest.Observation().Server
	// Without a server, the directories may be about to be replaced.
	runs := server.State == pg.ServerRunning || server.State == pg.ServerUnresponsive
	// A slow disk may be the reason why no client writes, so an idle server does not show that the disk has recovered.
	wasSlow := slices.ContainsFunc(previous, func(s state.DiskSpeed) bool { return s.Latest >= state.SlowFlush })
	isIdle := server.LSN == t.position && !wasSlow
	t.position = server.LSN
	if !runs || isIdle {
		clear(t.recent)
		return nil, nil
	}
	return t.measure(ctx), nil
}

// measure returns the speed of each file system of PostgreSQL. It omits one that is full or fails, which has another
// condition.
func (t *flushTimer) measure(ctx context.Context) (speeds []state.DiskSpeed) {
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
		took, err := t.awaitFlushes(ctx, as, dir.path)
		if err != nil {
			continue
		}
		speed := state.DiskSpeed{Path: dir.path, Contents: []state.DiskUse{dir.use}, Latest: took}
		if target, err := as.Readlink(dir.path); err == nil {
			speed.Path = target // as for wal_dir
		}
		recent := append(t.recent[device], took)
		// The fastest of the consecutive measurements counts, so one slow measurement is not a sustained delay.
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

// awaitFlushes is like timeFlushes, but returns flushTimeout after that time.
func (t *flushTimer) awaitFlushes(ctx context.Context, as sysuser.User, dir string) (time.Duration, error) {
	if t.flushes[dir] == nil {
		t.flushes[dir] = local.NewCheck(local.CheckConfig[struct{}, time.Duration]{
			Name: "a write to " + dir, Log: t.monitor.env.Log, Timeout: flushTimeout,
		})
	}
	result := t.flushes[dir].Update(ctx, struct{}{}, func(context.Context, struct{}, time.Duration) (time.Duration, error) {
		return timeFlushes(as, dir)
	})
	if errors.Is(result.Err, local.ErrHang) {
		return flushTimeout, nil
	}
	return result.Value, result.Err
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
	// The open file needs no name, and its space is freed even if ramd is killed.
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
