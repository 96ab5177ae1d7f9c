package instance

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/standby"
)

// Inspect describes the data directory; see datadir.Dir.Inspect.
func (i *Instance) Inspect(ctx context.Context) (pg.DataDirectory, error) { return i.dir.Inspect(ctx) }

// OwnGeneration returns the generation in the data directory's marker; see datadir.Dir.OwnGeneration.
func (i *Instance) OwnGeneration() uint64 { return i.dir.OwnGeneration() }

// ReadConfig reads the configuration files of the data directory.
func (i *Instance) ReadConfig() (pg.ConfigFiles, error) { return i.dir.ReadConfig() }

// WriteConfig writes the configuration files that differ from files. A running server sees the
// change after Reload.
func (i *Instance) WriteConfig(files pg.ConfigFiles) error { return i.dir.WriteConfig(files) }

// Init creates a new cluster with initdb; see datadir.Dir.Init.
func (i *Instance) Init(ctx context.Context, o datadir.InitOptions) error {
	i.entrance.ExpectNew()
	return i.dir.Init(ctx, o)
}

// Clone replaces the data directory by a copy of another server; see standby.Clone.
func (i *Instance) Clone(ctx context.Context, o standby.CloneOptions) error {
	return standby.Clone(ctx, i.dir, o)
}

// Rewind makes the data directory of a stopped server follow a primary; see standby.Rewind.
func (i *Instance) Rewind(ctx context.Context, o standby.RewindOptions) error {
	return standby.Rewind(ctx, i.dir, o)
}

// UseCopy makes a data directory this node's standby that somebody has copied here; see standby.UseCopy.
func (i *Instance) UseCopy(ctx context.Context, o standby.RewindOptions) error {
	return standby.UseCopy(ctx, i.dir, o)
}

// Restore replaces the data directory by a recovered base backup; see
// recovery.Recoverer.Restore.
func (i *Instance) Restore(ctx context.Context, o recovery.RestoreOptions) (datadir.Recovered, error) {
	return i.recoverer.Restore(ctx, o)
}

// Verify recovers a base backup in a scratch directory and checks it; see
// recovery.Recoverer.Verify.
func (i *Instance) Verify(ctx context.Context, o recovery.VerifyOptions) (recovery.Checked, error) {
	return i.recoverer.Verify(ctx, o)
}

// RemoveScratch removes what a killed Verify has left; see recovery.Recoverer.RemoveScratch.
func (i *Instance) RemoveScratch(ctx context.Context, dir string) error {
	return i.recoverer.RemoveScratch(ctx, dir)
}

// PlaceTablespaces returns a function that chooses the directories for the tablespaces of a new
// data directory; see datadir.Dir.PlaceTablespaces.
func (i *Instance) PlaceTablespaces(generation uint64) func(location string) string {
	return i.dir.PlaceTablespaces(generation)
}

// MakeTablespace creates the directory of a tablespace of a new data directory; see datadir.Dir.MakeTablespace.
func (i *Instance) MakeTablespace(path string) error { return i.dir.MakeTablespace(path) }

// HasReplacedData reports whether a replaced data directory is left for RemoveReplacedData.
func (i *Instance) HasReplacedData() bool { return i.dir.HasReplaced() }

// RemoveReplacedData removes the data directories that were replaced; see datadir.Dir.RemoveReplacedData.
func (i *Instance) RemoveReplacedData(ctx context.Context, keep datadir.KeepWAL) error {
	return i.dir.RemoveReplaced(ctx, keep)
}

// Kept lists what is kept beside the data directory; see datadir.Dir.Kept.
func (i *Instance) Kept() ([]pg.KeptFiles, error) { return i.dir.Kept() }

// KeptSize returns the size of something that Kept lists; see datadir.Dir.KeptSize.
func (i *Instance) KeptSize(ctx context.Context, path string) (pg.Bytes, error) {
	return i.dir.KeptSize(ctx, path)
}

// RemoveKept removes some of what Kept lists; see datadir.Dir.RemoveKept.
func (i *Instance) RemoveKept(paths []string) error { return i.dir.RemoveKept(paths) }

// RemoveFormerData removes a data directory of this node from before its data moved; see
// datadir.Dir.RemoveFormer.
func (i *Instance) RemoveFormerData(path string) error { return i.dir.RemoveFormer(path) }

// RetireDataDir takes the data directory out of use and keeps it under another name; see
// datadir.Dir.RetireDataDir.
func (i *Instance) RetireDataDir(ctx context.Context, at time.Time, reason string) (string, error) {
	return i.dir.Retire(ctx, at, reason)
}

// ConfigNames returns the names of the configuration files in the data directory; see datadir.Dir.ConfigNames.
func (i *Instance) ConfigNames() ([]string, error) { return i.dir.ConfigNames() }

// AdoptData makes a data directory ram's that somebody else has made; see datadir.Dir.Adopt.
func (i *Instance) AdoptData(files []string, generation uint64) error {
	return i.dir.Adopt(files, generation)
}

// GiveBackData undoes AdoptData; see datadir.Dir.GiveBack.
func (i *Instance) GiveBackData(files []string) error { return i.dir.GiveBack(files) }

// MoveFormerConfig moves what an older ramd has kept; see datadir.Dir.MoveFormerConfig.
func (i *Instance) MoveFormerConfig() error { return i.dir.MoveFormerConfig() }

// FormerConfig returns where a configuration file from before ram is; see datadir.Dir.FormerConfig.
func (i *Instance) FormerConfig(path string) (former string, replaced bool) {
	return i.dir.FormerConfig(path)
}

// Unarchived returns the number of WAL segments that the server has yet to archive.
func (i *Instance) Unarchived() (int, error) { return i.dir.Unarchived() }

// WriteState writes a state file; see datadir.Dir.WriteState.
func (i *Instance) WriteState(name string, value any) error { return i.dir.WriteState(name, value) }

// ReadState reads a state file; see datadir.Dir.ReadState.
func (i *Instance) ReadState(name string, value any) (bool, error) {
	return i.dir.ReadState(name, value)
}
