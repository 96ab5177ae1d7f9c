package daemon

import (
	"context"
	"fmt"

	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// rejectRemovedFeatures returns an error if a proposed spec uses a feature that this version lacks. A leader of this
// version rejects such a spec itself, but one of ram 0.2 does so only if the check of a host fails.
func rejectRemovedFeatures(c *spec.Cluster) error {
	for _, db := range c.Databases {
		if db.Origin != nil {
			return fmt.Errorf("database %s: %s: %s", db.Name, spec.OriginRemoved, spec.OriginRemedy)
		}
	}
	return nil
}

// watchRemovedFeatures returns an error, which stops ramd, if the cluster has begun to use a removed feature while this
// data node was unreachable. It returns nil when ctx is done.
func watchRemovedFeatures(ctx context.Context, store statestore.Store, catchUp *local.CatchUp) error {
	// A new node replays the whole log, which may contain a migration that has ended.
	for !catchUp.Done() {
		if !local.Tick(ctx, reportInterval) {
			return nil
		}
	}
	for {
		changed := store.Changed()
		if err := state.CheckRemovedFeatures(store.Record()); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
