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

// Owner returns the cluster that owns the repository, or ErrNotFound if none has claimed it. One cluster owns all
// database systems of a repository (see System). The result's SystemID identifies the system that r gives access to.
func (r *Repository) Owner(ctx context.Context) (Owner, error) {
	o, err := r.readOwner(ctx)
	if err != nil || r.systemID == 0 {
		return o, err
	}
	if r.hasMoved(o) {
		return o, fmt.Errorf("repository %s: %w: its %s was replaced while it was open", r.location, ErrUnavailable, ownerObject)
	}
	o.SystemID = r.systemID
	return o, nil
}

// hasMoved reports whether r.prefix is outdated, given the current content of ram.json. The system named in ram.json
// has no prefix, and every other system has one.
func (r *Repository) hasMoved(holder Owner) bool {
	return r.systemID != 0 && (holder.SystemID == r.systemID) != (r.prefix == "")
}

// readOwner returns the content of ram.json.
func (r *Repository) readOwner(ctx context.Context) (Owner, error) {
	var o Owner
	err := r.readRecord(ctx, ownerObject, &o)
	if errors.Is(err, errNoOwnerFile) {
		// A directory without ram.json is either unclaimed or unmounted, so the error matches both ErrNotFound and
		// ErrUnavailable.
		err = fmt.Errorf("%w: owner: %w", err, ErrNotFound)
	} else if errors.Is(err, ErrNotFound) {
		// Some stores report a missing bucket like a missing object. Only a listing distinguishes the two.
		if _, listErr := listStored(ctx, r.store, ownerObject); listErr != nil {
			err = listErr
		}
	}
	return o, err
}

// ownerRecord returns the content of ram.json for an owner of r's system.
func (r *Repository) ownerRecord(o Owner) (Owner, error) {
	switch {
	case o.ClusterID == "" || o.SystemID == 0:
		return o, errors.New("a cluster without a system identifier and a cluster identifier cannot claim a repository")
	case r.systemID != 0 && r.systemID != o.SystemID:
		return o, fmt.Errorf("repository %s was opened for system identifier %s, not %s", r.location, r.systemID, o.SystemID)
	case r.prefix != "":
		// ram.json keeps naming the first system.
		o.SystemID = pg.SystemID(r.first.Load())
	}
	o.Format = formatVersion
	return o, nil
}

// Claim makes a cluster the owner of an unowned repository. It returns nil if the cluster already owns the repository,
// and ErrForeign if the owner has a different cluster identifier. Of several concurrent claims, only one succeeds.
//
// r must give access to the system o.SystemID; see System. If that system is new, Claim adds it to the repository.
func (r *Repository) Claim(ctx context.Context, o Owner) error {
	record, err := r.ownerRecord(o)
	if err != nil {
		return err
	}
	holder, err := r.readOwner(ctx)
	if errors.Is(err, ErrNotFound) {
		holder = record
		if err = r.writeRecord(ctx, ownerObject, true, record); errors.Is(err, ErrExists) {
			holder, err = r.readOwner(ctx)
		}
	}
	if err != nil {
		return err
	}
	return r.confirm(ctx, holder, o)
}

// ConfirmClaim is like Claim, but returns ErrNotFound if the repository has no owner.
func (r *Repository) ConfirmClaim(ctx context.Context, o Owner) error {
	holder, err := r.readOwner(ctx)
	if err != nil {
		return err
	}
	return r.confirm(ctx, holder, o)
}

// confirm completes the claim of o, given the content of ram.json. It returns ErrForeign unless that names o's cluster.
// If r's system is a later one, confirm adds it to the repository's list of systems.
func (r *Repository) confirm(ctx context.Context, holder, o Owner) error {
	record, err := r.ownerRecord(o)
	if err != nil {
		return err
	}
	if holder.SystemID != record.SystemID || holder.ClusterID != o.ClusterID {
		return r.foreignError(ctx, holder, o)
	}
	r.first.Store(uint64(record.SystemID))
	return r.recordSystem(ctx)
}

func (r *Repository) foreignError(ctx context.Context, holder, o Owner) error {
	advice := "give this cluster a separate repository URL"
	if related, _ := r.HasSystem(ctx, o.SystemID); related { // an error only makes the advice less specific
		advice = "both clusters have the same origin: " + advice +
			", or, if the other cluster no longer exists, run ramctrl backup claim"
	} else if holder.Cluster == o.Cluster {
		advice = "this cluster has the same name, but none of that data: to recover it, create a cluster with a " +
			"bootstrap block that restores from this repository; otherwise " + advice
	}
	return fmt.Errorf("repository %s: %w: cluster %q (system identifier %s, cluster identifier %s) claimed it at %s; %s",
		r.view(0, 0).location, ErrForeign, holder.Cluster, holder.SystemID, holder.ClusterID,
		holder.At.UTC().Format(time.RFC3339), advice)
}

// TransferOwnership makes o the owner of the repository, with all its systems. The previous owner must no longer exist,
// because two writers would corrupt each other's archive. TransferOwnership returns ErrForeign unless the repository
// contains the system o.SystemID.
func (r *Repository) TransferOwnership(ctx context.Context, o Owner) error {
	holder, err := r.readOwner(ctx)
	if errors.Is(err, ErrNotFound) {
		return r.Claim(ctx, o)
	}
	if err != nil {
		return err
	}
	related, err := r.HasSystem(ctx, o.SystemID)
	if err != nil {
		return err
	}
	if !related {
		return r.foreignError(ctx, holder, o)
	}
	// The first system must stay the same, because the location of all objects and their MACs depend on it.
	o.Format, o.SystemID = formatVersion, holder.SystemID
	return r.writeRecord(ctx, ownerObject, false, o)
}

// successorsPrefix holds one record for each owner that has a successor.
const successorsPrefix = "successors/"

// successorRecord names the cluster that may replace an owner without an operator's request.
type successorRecord struct {
	Format    int    `json:"format"`
	ClusterID string `json:"cluster_id"`
}

// ProposeSuccessor records candidate as the successor of a cluster, unless that has one, and returns the recorded
// successor. All three are cluster identifiers. Concurrent calls return the same result. The owner is unchanged.
func (r *Repository) ProposeSuccessor(ctx context.Context, of, candidate string) (string, error) {
	name, record := successorsPrefix+of+".json", successorRecord{Format: formatVersion, ClusterID: candidate}
	if err := validObject(name); err != nil {
		return "", err
	}
	err := r.writeRecord(ctx, name, true, record)
	if errors.Is(err, ErrExists) {
		err = r.readRecord(ctx, name, &record)
	}
	return record.ClusterID, err
}

// marksPrefix holds one record for each takeover that has reached the repository. In a takeover, a site replaces a lost
// one and forms a new cluster. Its marks are values by which the replaced cluster, if it returns, detects that it was
// superseded.
const marksPrefix = successorsPrefix + "marks/"

// maxMarkRecords limits the records that TakeoverMarks reads. Anyone with write access could create any number.
const maxMarkRecords = 100

// marksRecord has the values with which a takeover proves itself to the clusters that it has superseded.
type marksRecord struct {
	Format int      `json:"format"`
	Marks  []string `json:"marks"`
}

// PublishTakeover stores the marks of the takeover that has founded a cluster. It is idempotent.
func (r *Repository) PublishTakeover(ctx context.Context, clusterID string, marks []string) error {
	name := marksPrefix + clusterID + ".json"
	if err := validObject(name); err != nil {
		return err
	}
	err := r.writeRecord(ctx, name, true, marksRecord{Format: formatVersion, Marks: marks})
	if errors.Is(err, ErrExists) {
		return nil
	}
	return err
}

// TakeoverMarks returns the marks of all calls of PublishTakeover. They are not authenticated. After an error, it
// returns those that it could read.
func (r *Repository) TakeoverMarks(ctx context.Context) (marks []string, _ error) {
	top := r.view(0, 0)
	objects, err := top.List(ctx, marksPrefix)
	for _, o := range objects[:min(len(objects), maxMarkRecords)] {
		var record marksRecord
		err = errors.Join(err, top.readRecord(ctx, o.Stored, &record))
		marks = append(marks, record.Marks...)
	}
	return marks, err
}
