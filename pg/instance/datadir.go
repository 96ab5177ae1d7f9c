package instance

import (
	"context"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/standby"
)

// Init creates a new cluster with initdb; see datadir.Dir.Init.
func (i *Instance) Init(ctx context.Context, o datadir.InitOptions) error {
	i.Sessions.loginCache.ExpectNew()
	return i.dir.Init(ctx, o)
}

// Clone replaces the data directory with a clone of another server; see standby.Clone.
func (i *Instance) Clone(ctx context.Context, o standby.CloneOptions) error {
	return standby.Clone(ctx, i.dir, o)
}

// Rewind resynchronizes the data directory of a stopped server with a primary; see standby.Rewind.
func (i *Instance) Rewind(ctx context.Context, o standby.RewindOptions) error {
	return standby.Rewind(ctx, i.dir, o)
}
