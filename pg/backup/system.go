package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/objstore"
)

// systemsPrefix holds one record for each later system, so that the systems can be found without listing their objects.
const systemsPrefix = "systems/"

// laterSystemPrefix begins the name of the directory with the objects of a later system.
const laterSystemPrefix = "system-"

// maxSystems limits the result of Systems. Anyone with write access could create any number of records.
const maxSystems = 100

func systemRecordName(id pg.SystemID) string { return systemsPrefix + id.String() + ".json" }
func systemPrefix(id pg.SystemID) string     { return laterSystemPrefix + id.String() + "/" }

// isOwnership reports whether name is ram.json, or the record of a later system or of a successor. These records are at
// the top level of the repository and have no MAC.
func isOwnership(name string) bool {
	return name == ownerObject || strings.HasPrefix(name, systemsPrefix) || strings.HasPrefix(name, successorsPrefix)
}

// systemRecord is the record of a later system.
type systemRecord struct {
	Format int `json:"format"`
	// First is the system identifier in ram.json. It lets Claim re-create that file if it is lost.
	First pg.SystemID `json:"first_system_id"`
}

// System returns the part of the repository that contains the backups and WAL of a database system. No object of
// another system can be read, listed, written or deleted through the result. If the repository has no such system, the
// result contains no objects, and Claim adds the system. The zero identifier selects the first system, as Open does.
// System returns an error if ram.json exists but cannot be read.
//
// The result shares its connections with r, so only one of the two needs to be closed.
func (r *Repository) System(ctx context.Context, id pg.SystemID) (*Repository, error) {
	first := r.view(0, 0)
	if id == 0 {
		return first, nil
	}
	owner, err := first.Owner(ctx)
	if errors.Is(err, ErrNotFound) {
		// ram.json was never written or is lost. In the second case, the record of a later system still names the first
		// one, and so determines the prefix.
		var record systemRecord
		if err = first.readRecord(ctx, systemRecordName(id), &record); errors.Is(err, ErrNotFound) {
			return r.view(id, 0), nil
		}
		owner.SystemID = record.First
	}
	if err != nil {
		return nil, err
	}
	return r.view(id, owner.SystemID), nil
}

// Systems returns the result of System for every system in the repository, beginning with the first. It returns none if
// the repository has no owner, and ErrDamaged if it has more than maxSystems.
func (r *Repository) Systems(ctx context.Context) ([]*Repository, error) {
	top := r.view(0, 0)
	owner, err := top.Owner(ctx)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	records, err := top.List(ctx, systemsPrefix)
	if err != nil {
		return nil, err
	}
	systems := []*Repository{r.view(owner.SystemID, owner.SystemID)}
	for _, o := range records {
		id, err := pg.ParseSystemID(strings.TrimSuffix(strings.TrimPrefix(o.Stored, systemsPrefix), ".json"))
		isRecord := err == nil && id != 0 && o.Stored == systemRecordName(id)
		if isRecord && id != owner.SystemID {
			systems = append(systems, r.view(id, owner.SystemID))
		}
	}
	if len(systems) > maxSystems {
		return nil, fmt.Errorf("repository %s: %w: %s has more than %d records; delete those that ram did not write, "+
			"and review write access to the repository", top.location, ErrDamaged, systemsPrefix, maxSystems)
	}
	return systems, nil
}

// HasSystem reports whether a system is the first of the repository, or was added by Claim.
func (r *Repository) HasSystem(ctx context.Context, id pg.SystemID) (bool, error) {
	systems, err := r.Systems(ctx)
	return slices.ContainsFunc(systems, func(s *Repository) bool { return s.systemID == id }), err
}

// SystemID returns the identifier of the system that System or Systems selected. It is zero for the result of Open.
func (r *Repository) SystemID() pg.SystemID { return r.systemID }

// Prefix returns the path of r's objects below the repository's URL. It ends in a slash, or is empty.
func (r *Repository) Prefix() string { return r.prefix }

// view returns the Repository for system id. first is the system identifier in ram.json, or zero if it is unknown.
// view(0, 0) is the top level of the repository.
func (r *Repository) view(id, first pg.SystemID) *Repository {
	// Start from the top level, even if r is a later system.
	v := &Repository{
		location: strings.TrimSuffix(r.location, "/"+strings.TrimSuffix(r.prefix, "/")), store: r.store,
		codec: r.codec, ext: r.ext, key: r.key, allowUnauthenticated: r.allowUnauthenticated, systemID: id,
		workers: r.workers, segments: r.segments, headers: r.headers,
	}
	if p, later := r.store.(prefixedStore); later {
		v.store = p.whole
	}
	// Only a system that is known not to be the first has a prefix.
	if id != 0 && first != 0 && first != id {
		v.prefix = systemPrefix(id)
		v.store, v.location = prefixedStore{v.store, v.prefix}, v.location+"/"+strings.TrimSuffix(v.prefix, "/")
	}
	v.first.Store(uint64(first))
	return v
}

// recordSystem writes the record of a later system, unless it exists.
func (r *Repository) recordSystem(ctx context.Context) error {
	if r.prefix == "" {
		return nil
	}
	name := systemRecordName(r.systemID)
	err := r.readRecord(ctx, name, &systemRecord{})
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrDamaged) {
		return r.writeRecord(ctx, name, false, systemRecord{Format: formatVersion, First: pg.SystemID(r.first.Load())})
	}
	return err
}

// prefixedStore implements store for a later system. It adds a prefix to every name for which isOwnership is false. It
// does not embed the store, so that a new method cannot bypass the prefix.
type prefixedStore struct {
	whole  store
	prefix string
}

func (s prefixedStore) path(name string) string {
	if isOwnership(name) {
		return name
	}
	return s.prefix + name
}

func (s prefixedStore) create(ctx context.Context, name string, o CreateOptions) (upload, error) {
	return s.whole.create(ctx, s.path(name), o)
}

func (s prefixedStore) open(ctx context.Context, name string, part objstore.Range) (io.ReadCloser, error) {
	return s.whole.open(ctx, s.path(name), part)
}

func (s prefixedStore) walk(ctx context.Context, prefix string, visit func(objstore.Object)) error {
	return s.whole.walk(ctx, s.path(prefix), func(o objstore.Object) {
		o.Key = strings.TrimPrefix(o.Key, s.prefix)
		visit(o)
	})
}

func (s prefixedStore) versions(ctx context.Context, prefix string) (map[string]directoryVersion, error) {
	whole, err := s.whole.versions(ctx, s.path(prefix))
	if whole == nil {
		return nil, err
	}
	versions := make(map[string]directoryVersion, len(whole))
	for name, version := range whole {
		versions[strings.TrimPrefix(name, s.prefix)] = version
	}
	return versions, nil
}

func (s prefixedStore) remove(ctx context.Context, name string) error {
	return s.whole.remove(ctx, s.path(name))
}

func (s prefixedStore) close() error { return s.whole.close() }
