package daemon

import (
	"context"
	"os"
	"time"
)

const (
	// storageTestInterval is the time from the end of a test of the storage, or from the request to stop, to the next test.
	storageTestInterval = 250 * time.Millisecond
	// storageTestTimeout is how long that test may take. It leaves most of the default lease for handing the primary over to
	// its standbys.
	storageTestTimeout = 2 * time.Second
)

// runUnlessBlocked returns the result of run, which runs the loops of m. If ramd is exiting (ctx is done) while the storage
// of the data directory blocks reads, it abandons the loops and returns nil, because no context interrupts their system
// calls. That is as safe as a kill of ramd (S9).
func (d *Daemon) runUnlessBlocked(ctx context.Context, m *membership, run func() error) error {
	ended := make(chan error, 1)
	go func() { ended <- run() }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	// A witness has no data directory. PostgreSQL needs that storage to shut down, so ramd waits for it as pg_ctl would.
	if m.local.host == nil || d.stopPostgres.Load() {
		return <-ended
	}
	// The path of pg_wal leads through the data directory, and may end on a disk of its own.
	dir := m.local.host.Server.WALDir()
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(storageTestInterval):
		}
		select {
		case err := <-ended:
			return err
		case <-tryOpen(dir):
		case <-time.After(storageTestTimeout):
			m.local.isAbandoned = true
			d.log.Warn().Str("path", dir).Msg("stopping without waiting for storage that does not respond")
			d.setStopWarning("the storage of " + dir + " does not respond, so PostgreSQL may hang; check the disks of the host")
			return nil
		}
	}
}

// tryOpen returns a channel that is closed when an attempt to open a file has ended, whatever its result.
func tryOpen(path string) <-chan struct{} {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if f, err := os.Open(path); err == nil {
			f.Close()
		}
	}()
	return ended
}
