package standby

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// dir is a data directory that is being prepared for a standby.
type dir struct{ *datadir.Dir }

// CloneOptions are the options of Clone.
type CloneOptions struct {
	// Generation is written into the marker. If the data directory already has this generation,
	// Clone does nothing.
	Generation uint64
	// SystemID is the system identifier of the cluster. Clone fails with datadir.ErrWrongSystem if the source, or the
	// data directory to be replaced, has a different identifier.
	SystemID pg.SystemID
	// Source has the host, port and user of the source server, and any other libpq option except the password.
	Source   pg.Conninfo
	Password string
	// Connect sends a request to the ramd on the source host, and returns the stream that carries the base backup; see
	// take.Relay.
	Connect func(context.Context, delta.Request) (io.ReadWriteCloser, error) `json:"-"`
	// Basis is an older data directory of this node, usually the one to be replaced. Blocks that this directory already
	// contains are not transferred. The directory is never modified, and may be damaged or absent. Empty means none.
	Basis string
	// Slot is an existing physical replication slot on the source, which retains WAL until the clone starts streaming.
	// It may be empty.
	Slot string
	// MaxRate limits the rate at which the source reads its files, in bytes per second. Zero means no limit.
	MaxRate pg.Bytes
	// Files replace the configuration files of the source. Standby should be set in them.
	Files pg.ConfigFiles
	// Retain and Diverged are as in datadir.Build.
	Retain   string
	Diverged *pg.DivergedWAL
	// Progress is called about every second with the copied bytes and the estimated total. It
	// may be nil.
	Progress func(done, total pg.Bytes) `json:"-"`
}

// Clone replaces the data directory with a clone of another server. The old directory is not modified, and is kept
// until datadir.Dir.RemoveReplaced. After a failure or a kill, the next call for the same generation resumes.
//
// The system identifier is checked before anything is transferred, and again before the clone is swapped in; a mismatch
// returns datadir.ErrWrongSystem. Clone returns datadir.ErrForeign if the path is neither empty nor a data directory,
// and datadir.ErrRunning if a server is running on it.
func Clone(ctx context.Context, d *datadir.Dir, o CloneOptions) error {
	return d.Change(func() error { return dir{d}.clone(ctx, o) })
}

func (d dir) clone(ctx context.Context, o CloneOptions) error {
	// done is true if the directory already has the generation.
	if done, err := d.CheckReplaceable(ctx, o.Generation, o.SystemID); done || err != nil {
		return err
	}
	if err := d.checkSource(ctx, o); err != nil {
		return err
	}
	m := datadir.Marker{Cluster: d.Cluster, Node: d.Node, Generation: o.Generation, Cloned: true}
	fill := func(data string) error {
		err := d.receive(ctx, data, &m, o)
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
			err = errors.Join(err, d.Staging.DiscardFailed()) // a failover may need the space to start the old directory
		}
		if err != nil {
			return fmt.Errorf("clone from %s: %w", o.Source.Redacted(), err)
		}
		copied, err := d.Describe(ctx, data)
		if err != nil {
			return err
		}
		if copied.SystemID != o.SystemID {
			return datadir.WrongSystem("the new clone", copied.SystemID, o.SystemID)
		}
		return nil
	}
	return d.Staging.Replace(datadir.Build{
		Marker: &m, Files: o.Files, Retain: o.Retain, Diverged: o.Diverged, Fill: fill,
	})
}

// receive fills the directory data with a base backup of the source.
func (d dir) receive(ctx context.Context, data string, m *datadir.Marker, o CloneOptions) error {
	if err := d.Staging.LinkWAL(); err != nil {
		return err
	}
	stream, err := o.Connect(ctx, delta.Request{SystemID: o.SystemID, Slot: o.Slot, MaxRate: o.MaxRate})
	if err != nil {
		return err
	}
	var systems *datadir.FileSystems
	defer func() {
		if systems != nil {
			systems.Close()
		}
	}()
	stats, err := delta.Receive(ctx, stream, delta.Options{
		Dir: data, Basis: o.Basis, User: d.User, Progress: o.Progress,
		Prepare: func(h delta.Header) (err error) {
			if err = d.Staging.LinkTablespaces(m, h.Tablespaces); err != nil {
				return err
			}
			systems, err = datadir.OpenFileSystems(d.User, data)
			return err
		},
		// If Flush returns false, Receive flushes each file instead of the whole file systems.
		Flush: func() (bool, error) {
			if !systems.PreferSyncfs(o.Files) {
				return false, nil
			}
			return true, systems.Flush()
		},
	})
	if err != nil {
		return err
	}
	d.Logger.Info().Int64("size", int64(stats.Size)).Int64("transferred", int64(stats.Transferred)).
		Msg("received a clone")
	return nil
}
