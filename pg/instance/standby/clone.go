package standby

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/ramhq/ram/pg"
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
	// SourceNode is the name of the source, for errors.
	SourceNode string
	// Source has the host, port and user of the source server, and any other libpq option except the password.
	Source   pg.Conninfo
	Password string
	// SuperuserPassword is for the session in which the source is prepared and its tablespaces are listed.
	SuperuserPassword string
	// Primary has the connection parameters of the primary if the source is a standby, and is nil otherwise.
	Primary pg.Conninfo
	// Compress makes the source compress its files, if both installations support that. WAL is never compressed.
	Compress bool
	// Slot is an existing physical replication slot on the source, which retains WAL until the clone starts streaming.
	// It may be empty.
	Slot string
	// MaxRate limits the transfer of files in bytes per second, from 32kB to 1GB. Zero means no limit.
	MaxRate pg.Bytes
	// Files replace the configuration files of the source. Standby should be set in them.
	Files pg.ConfigFiles
	// Retain and Diverged are as in datadir.Build.
	Retain   string
	Diverged *pg.DivergedWAL
	// CheckWAL may be nil. A clone that does not pass it is discarded.
	CheckWAL WALCheck `json:"-"`
	// Progress is called about every second with the copied bytes and the estimated total. It
	// may be nil.
	Progress func(done, total pg.Bytes) `json:"-"`
}

// Clone replaces the data directory with a clone of another server. The old directory is not modified, and is kept
// until datadir.Dir.RemoveReplaced. After a failure or a kill, the next call begins again.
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
	source, err := d.prepareSource(ctx, o)
	if err != nil {
		// pg_basebackup needs no session, and rejects the location of a tablespace if that is not empty.
		d.Logger.Warn().Err(err).Msg("could not prepare the source of the clone")
	}
	m := datadir.Marker{Cluster: d.Cluster, Node: d.Node, Generation: o.Generation, Cloned: true}
	fill := func(data string) error {
		if err := d.receive(ctx, data, &m, source, o); err != nil {
			// A failover may need the space to start the old directory.
			return errors.Join(fmt.Errorf("clone from %s: %w", o.Source.Redacted(), err), d.Staging.DiscardFailed())
		}
		return nil
	}
	return d.Staging.Replace(datadir.Build{
		Marker: &m, Files: o.Files, Retain: o.Retain, Diverged: o.Diverged, Fill: fill,
	})
}

// receive fills the empty directory data with a durable base backup of the source.
func (d dir) receive(ctx context.Context, data string, m *datadir.Marker, source cloneSource, o CloneOptions) error {
	if err := d.WALLink.CheckClone(d.WALDir); err != nil {
		return err
	}
	walDir, err := d.Staging.NewWALDir()
	if err != nil {
		return err
	}
	tablespaces, err := d.Staging.PlaceTablespaces(m, source.tablespaces)
	if err != nil {
		return err
	}
	backup := baseBackup{
		data: data, walDir: walDir, tablespaces: tablespaces,
		compress: o.Compress && source.hasZstd && d.hasZstd(ctx), skipChecksums: source.mistakesFiles,
	}
	if backup.skipChecksums {
		d.Logger.Warn().Msg("the source has files that are no relations, so the clone cannot verify its page checksums")
	}
	if err := d.runBaseBackup(ctx, backup, o); err != nil {
		return err
	}
	if walDir != "" {
		// pg_basebackup flushes the directory that it has created, but not the entry in its parent.
		if err := d.User.WithoutRoot().SyncDir(filepath.Dir(walDir)); err != nil {
			return err
		}
	}
	copied, err := d.Describe(ctx, data)
	if errors.Is(err, pg.ErrControlDamaged) {
		// See pg.DefectTornControlFile. The advice in err is for a directory that is in use.
		return errors.New("the server sent a copy of global/pg_control with a wrong checksum; " +
			"check its storage if this recurs")
	}
	if err != nil {
		return err
	}
	if copied.SystemID != o.SystemID {
		return datadir.WrongSystem("the new clone", copied.SystemID, o.SystemID)
	}
	if err := d.checkClonedWAL(ctx, data, o); err != nil {
		return fmt.Errorf("the clone may have the wrong data, and has to be repeated: %w", err)
	}
	d.Logger.Info().Str("source", o.Source["host"]).Bool("compressed", backup.compress).Msg("received a clone")
	return nil
}
