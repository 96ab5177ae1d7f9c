// Package repositories opens the backup repositories in the cluster's spec by name, and prevents writes to another
// cluster's repository or below an empty mount point. It also chooses the backup for a restore. The daemon and the
// other node packages use it; package pg/backup implements the repositories.
//
// A backup is unauthenticated if the repository's key does not prove that the cluster wrote it. A standalone backup is
// kept without the WAL that follows it. A window is the range of archived WAL through which a backup can be recovered.
// A branch is the sequence of timelines that leads to a target. It is abandoned if the cluster has since left it, as
// after a restore. The zero target is the end of the archived WAL, and Immediate is the end of the backup itself.
package repositories

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Set is the set of repositories in the applied spec.
type Set struct {
	// Record returns the cluster state.
	Record func() *state.Record
	// Allow returns an error if this host does not allow initializing a repository. If nil, all are allowed.
	Allow func(spec.Repository) error
	// Retry is how long the repositories that Set opens wait for an object store that is unavailable.
	Retry backup.Retry
	// System selects the database system whose backups and WAL the Set opens. Zero is the cluster's current one.
	System pg.SystemID
	// FirstUnarchived returns the result of archive.Archive.FirstUnarchived on a node. It may be nil.
	FirstUnarchived func(ctx context.Context, node string) (string, error)
	// UploadWait is the wal.Uploads.Wait of the repositories that may receive WAL.
	UploadWait time.Duration
	// Node is the name of the local node, whose spec.Node.Workers applies. If it is empty, the default applies.
	Node string
	// stateDir is a local directory with a marker file for each repository that the cluster uses.
	stateDir string
	segments *backup.SegmentCache
}

// New returns the repositories of the spec in the cluster state. stateDir is a local directory in which the Set records
// the repositories that the cluster uses. It may be empty if the caller only uses Find.
func New(record func() *state.Record, stateDir string) Set {
	return Set{Record: record, UploadWait: wal.UploadWait, stateDir: stateDir, segments: new(backup.SegmentCache)}
}

// Find returns the spec's block for a repository, or an error if there is none. The name may be empty if the spec has
// only one repository.
func (s Set) Find(name string) (spec.Repository, error) {
	c := s.Record().Spec
	if c == nil || len(c.Repositories) == 0 {
		return spec.Repository{}, fmt.Errorf("the spec has no repository: add repository \"main\" { url = \"...\" } and apply it")
	}
	if name == "" && len(c.Repositories) == 1 {
		return c.Repositories[0], nil
	}
	names := make([]string, len(c.Repositories))
	for i, r := range c.Repositories {
		names[i] = r.Name
		if r.Name == name {
			return r, nil
		}
	}
	if name == "" {
		return spec.Repository{}, fmt.Errorf("there are several repositories: name one of %q with --repository", names)
	}
	return spec.Repository{}, fmt.Errorf("there is no repository %q in the spec: name one of %q", name, names)
}

// Open opens the Set's system in a repository for reading. It returns the errors of Find, backup.Open and
// backup.Repository.System. The caller must close the repository.
func (s Set) Open(ctx context.Context, name string) (*backup.Repository, error) {
	r, err := s.Find(name)
	if err != nil {
		return nil, err
	}
	config := ConfigOf(r)
	config.Retry, config.Segments = s.Retry, s.segments
	node, _ := s.Record().Spec.Node(s.Node)
	config.Workers = node.Workers
	repository, err := backup.Open(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("repository %s: %w", r.Name, err)
	}
	system, err := repository.System(ctx, s.Owner().SystemID)
	if err != nil {
		repository.Close()
	}
	return system, err
}

// ConfigOf returns the configuration of a valid repository block.
func ConfigOf(r spec.Repository) backup.Config {
	config := backup.Config{URL: r.URL, Compression: r.Compression, StorageClass: r.StorageClass, WALStorageClass: r.WALStorageClass}
	config.AsOf, _ = pg.ParseTimestamp(r.AsOf, nil) // zero if it is empty
	if r.Encryption != nil {
		config.KeyFile, config.AllowUnauthenticated = r.Encryption.KeyFile, r.Encryption.AllowUnauthenticated
	}
	if l := r.ObjectLock; l != nil {
		config.Lock = backup.ObjectLock{Compliance: l.Mode == spec.LockCompliance, Days: l.Days}
	}
	return config
}

// OpenForWriting opens a repository for writing, and claims it if it has no owner. The caller must close it. It returns
// backup.ErrForeign for another cluster's repository. It also rejects an empty repository that this cluster has used
// before, because its file system is probably not mounted.
func (s Set) OpenForWriting(ctx context.Context, name string) (*backup.Repository, error) {
	owner := s.Owner()
	s.System = owner.SystemID
	if s.System == 0 {
		return nil, fmt.Errorf("the cluster has no data yet: set up PostgreSQL with ramctrl apply first")
	}
	repository, err := s.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := s.claim(ctx, name, repository, owner); err != nil {
		repository.Close()
		return nil, err
	}
	return repository, nil
}

// claim ensures that this cluster owns a repository and has its key, and records on this host that it is in use. The
// host's policy applies only to a repository without an owner.
func (s Set) claim(ctx context.Context, name string, repository *backup.Repository, owner backup.Owner) error {
	block, err := s.Find(name)
	if err != nil {
		return err
	}
	if err := CheckWritable(block); err != nil {
		return err
	}
	owned, err := s.hasOwner(ctx, block, repository)
	if err != nil {
		return err
	}
	claim := repository.Claim
	if owned {
		// ConfirmClaim never writes a first owner. It therefore does not claim the empty mount point of a file system
		// that is unmounted meanwhile, or while a rebuilt cluster awaits ramctrl backup claim.
		claim = repository.ConfirmClaim
		_ = s.rememberUsed(block) // repeated below; a full disk must not prevent the fencing in inherit
	} else if s.Allow != nil {
		if err := s.Allow(block); err != nil {
			return fmt.Errorf("repository %s: %w", name, err)
		}
	}
	// After a failover to a site with a new Raft group, this takes the repository from the old site.
	if err := s.inherit(ctx, repository, owner); err != nil {
		return err
	}
	if err := claim(ctx, owner); err != nil {
		return err
	}
	if err := repository.VerifyKey(ctx); err != nil {
		return err
	}
	return s.rememberUsed(block)
}

// CheckWritable returns an error if a repository block is read-only.
func CheckWritable(r spec.Repository) error {
	if r.AsOf != "" {
		return fmt.Errorf("repository %s is read-only, because it has as_of: name another one with --repository", r.Name)
	}
	return nil
}

// TestWrite writes and deletes a node's test object if this cluster owns a repository. It also returns the errors of
// HasOwner.
func (s Set) TestWrite(ctx context.Context, name, node string) error {
	if owned, err := s.HasOwner(ctx, name); !owned {
		return err
	}
	repository, err := s.Open(ctx, name)
	if err != nil {
		return err
	}
	defer repository.Close()
	if owner, err := repository.Owner(ctx); err != nil || owner.ClusterID != s.Owner().ClusterID {
		return err
	}
	return repository.RecheckWritable(ctx, node)
}

// HasOwner opens a repository, and reports whether it has an owner. It returns the errors of Open, and one for an empty
// repository that this cluster has used.
func (s Set) HasOwner(ctx context.Context, name string) (bool, error) {
	block, err := s.Find(name)
	if err != nil {
		return false, err
	}
	repository, err := s.Open(ctx, name)
	if err != nil {
		return false, err
	}
	defer repository.Close()
	return s.hasOwner(ctx, block, repository)
}

// hasOwner reports whether a repository has an owner. It returns an error if the repository has no owner although this
// cluster was restored from it, has written to it, or has tried to while it had one.
func (s Set) hasOwner(ctx context.Context, block spec.Repository, repository *backup.Repository) (bool, error) {
	// A concurrent first claim writes the owner and then the local file, so they are read in the opposite order.
	used, err := s.usedBefore(block)
	if err != nil {
		return false, err
	}
	rec := s.Record()
	used = used || len(rec.Catalogs[block.Name].Backups) > 0 || rec.SourceRepository == block.Name
	if _, err := repository.Owner(ctx); !errors.Is(err, backup.ErrNotFound) {
		return err == nil, err
	}
	if block.AsOf != "" {
		return false, fmt.Errorf("repository %s was empty at %s, or its bucket no longer has the versions of that time: "+
			"choose another as_of", block.Name, block.AsOf)
	}
	if used {
		return false, fmt.Errorf("repository %s (%s) was used by this cluster and is now empty: "+
			"is its file system mounted? If it was emptied on purpose, run ramctrl backup claim", block.Name, block.URL)
	}
	return false, nil
}

// rememberUsed records on this host that the cluster writes to a repository that has an owner.
func (s Set) rememberUsed(block spec.Repository) error {
	if used, err := s.usedBefore(block); used || err != nil {
		return err
	}
	return renameio.WriteFile(s.usedFile(block), []byte(s.Record().ClusterID), 0o600)
}

// usedBefore reports whether rememberUsed has recorded a repository.
func (s Set) usedBefore(block spec.Repository) (bool, error) {
	id, err := os.ReadFile(s.usedFile(block))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil && string(id) == s.Record().ClusterID, err
}

func (s Set) usedFile(block spec.Repository) string {
	return filepath.Join(s.stateDir, fmt.Sprintf("claimed-%x", sha256.Sum256([]byte(block.URL)))[:24])
}

// List returns the backups of all systems in a repository, oldest first. There are none before the cluster's first
// write to it.
func (s Set) List(ctx context.Context, name string, repository *backup.Repository) ([]Listed, error) {
	block, err := s.Find(name)
	if err != nil {
		return nil, err
	}
	if owned, err := s.hasOwner(ctx, block, repository); !owned {
		return nil, err
	}
	return list(ctx, repository)
}

// Backups returns the backups of one system in a repository. There are none before the cluster's first write to it.
func (s Set) Backups(ctx context.Context, name string, repository *backup.Repository) ([]backup.Entry, error) {
	block, err := s.Find(name)
	if err != nil {
		return nil, err
	}
	if owned, err := s.hasOwner(ctx, block, repository); !owned {
		return nil, err
	}
	return repository.Backups(ctx)
}

// Owner returns this cluster as the owner of a repository.
func (s Set) Owner() backup.Owner {
	rec := s.Record()
	return backup.Owner{
		Cluster: rec.Cluster, ClusterID: rec.ClusterID, SystemID: cmp.Or(s.System, rec.SystemID), At: time.Now().UTC(),
	}
}
