package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
)

// Owner identifies the cluster that a repository belongs to, like a pgBackRest stanza. Other clusters may read the
// repository but not write to it.
type Owner struct {
	Format    int         `json:"format"` // set by Claim and TransferOwnership
	Cluster   string      `json:"cluster"`
	ClusterID string      `json:"cluster_id"`
	SystemID  pg.SystemID `json:"system_id"`
	At        time.Time   `json:"at"` // the time of the claim
}

// Owner returns the cluster that owns the repository, or ErrNotFound if none has claimed it.
func (r *Repository) Owner(ctx context.Context) (Owner, error) {
	var o Owner
	err := r.readRecord(ctx, ownerObject, &o)
	if errors.Is(err, errNoRepository) {
		err = fmt.Errorf("%w: owner: %w", err, ErrNotFound)
	} else if errors.Is(err, ErrNotFound) {
		// Some stores report a missing bucket like a missing object. Only a listing distinguishes the two.
		if _, listErr := r.store.list(ctx, ownerObject); listErr != nil {
			err = listErr
		}
	}
	return o, err
}

// Claim makes a cluster the owner of an unowned repository. It returns nil if the cluster already owns the repository,
// and ErrForeign if the owner has a different system identifier or cluster identifier. Of several concurrent claims,
// only one succeeds.
func (r *Repository) Claim(ctx context.Context, o Owner) error {
	o.Format = formatVersion
	if o.ClusterID == "" || o.SystemID == 0 {
		return errors.New("a cluster without a system identifier and a cluster identifier cannot claim a repository")
	}
	holder, err := r.Owner(ctx)
	if errors.Is(err, ErrNotFound) {
		if err = r.writeRecord(ctx, ownerObject, true, o); err == nil {
			r.system.Store(uint64(o.SystemID))
			return nil
		}
		if errors.Is(err, ErrExists) {
			holder, err = r.Owner(ctx)
		}
	}
	if err != nil {
		return err
	}
	if holder.SystemID != o.SystemID || holder.ClusterID != o.ClusterID {
		return r.foreignError(holder, o)
	}
	r.system.Store(uint64(o.SystemID))
	return nil
}

func (r *Repository) foreignError(holder, o Owner) error {
	text := fmt.Sprintf("repository %s: %%w: cluster %q (system identifier %s, cluster identifier %s) claimed it at %s",
		r.location, holder.Cluster, holder.SystemID, holder.ClusterID, holder.At.UTC().Format(time.RFC3339))
	if holder.SystemID == o.SystemID {
		return fmt.Errorf(text+"; both clusters have the same origin: give this cluster a repository URL of its own, "+
			"or, if the other cluster no longer exists, run ramctrl backup claim", ErrForeign)
	}
	return fmt.Errorf(text+"; give this cluster a repository URL of its own", ErrForeign)
}

// TransferOwnership makes o the owner of the repository. The previous owner must no longer exist, because two writers
// would corrupt each other's archive. TransferOwnership returns ErrForeign if the two clusters have different system
// identifiers.
func (r *Repository) TransferOwnership(ctx context.Context, o Owner) error {
	o.Format = formatVersion
	holder, err := r.Owner(ctx)
	if errors.Is(err, ErrNotFound) {
		return r.Claim(ctx, o)
	}
	if err != nil {
		return err
	}
	if holder.SystemID != o.SystemID {
		return r.foreignError(holder, o)
	}
	return r.writeRecord(ctx, ownerObject, false, o)
}
