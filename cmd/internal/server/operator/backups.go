package operator

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Backups implements api.Backend. If name is empty, it lists the backups in all repositories of the spec.
func (b *Backend) Backups(ctx context.Context, name string) ([]api.BackupInfo, error) {
	names := []string{name}
	if c := b.Store.Record().Spec; name == "" {
		names = nil
		for _, r := range cmp.Or(c, &spec.Cluster{}).Repositories {
			names = append(names, r.Name)
		}
	}
	list := []api.BackupInfo{}
	for _, name := range names {
		found, err := b.backupsIn(ctx, name)
		if err != nil {
			return nil, err
		}
		list = append(list, found...)
	}
	slices.SortStableFunc(list, func(a, b api.BackupInfo) int { return a.Started.Compare(b.Started) })
	return list, nil
}

func (b *Backend) backupsIn(ctx context.Context, name string) ([]api.BackupInfo, error) {
	repository, err := b.openRepository(ctx, name)
	if err != nil {
		return nil, err
	}
	defer repository.Close()
	entries, err := b.Repositories.List(ctx, repository.name, repository.Repository)
	if err != nil {
		return nil, err
	}
	list := make([]api.BackupInfo, len(entries))
	for i, e := range entries {
		list[i] = b.backupInfo(name, e.Entry, e.History)
	}
	return list, nil
}

// namedRepository is an open repository with the name of its block in the spec.
type namedRepository struct {
	*backup.Repository
	name string
}

// openRepository opens a repository for reading, or returns an API error. The name may be empty if the spec has only
// one repository.
func (b *Backend) openRepository(ctx context.Context, name string) (namedRepository, error) {
	block, err := b.Repositories.Find(name)
	if err != nil {
		return namedRepository{}, badRequest(err)
	}
	repository, err := b.Repositories.Open(ctx, block.Name)
	if err != nil {
		return namedRepository{}, unavailable(err)
	}
	return namedRepository{repository, block.Name}, nil
}

// openSystemOf is like openRepository, but opens the system that contains a backup; see repositories.Locate.
func (b *Backend) openSystemOf(ctx context.Context, name, id string) (namedRepository, error) {
	repository, err := b.openRepository(ctx, name)
	if err != nil {
		return namedRepository{}, err
	}
	system, err := repositories.Locate(ctx, repository.Repository, id)
	if err != nil {
		repository.Close()
		return namedRepository{}, unavailable(err)
	}
	return namedRepository{system, repository.name}, nil
}

// Backup implements api.Backend.
func (b *Backend) Backup(ctx context.Context, name, id string) (api.BackupDetail, error) {
	var detail api.BackupDetail
	repository, err := b.openSystemOf(ctx, name, id)
	if err != nil {
		return detail, err
	}
	defer repository.Close()
	entry, err := b.findBackup(ctx, repository, id)
	if err != nil {
		return detail, err
	}
	history := repositories.HistoryOf(ctx, repository.Repository)
	detail.BackupInfo = b.backupInfo(repository.name, entry, history)
	var objects []backup.Stored
	if entry.CheckUsable() == nil {
		// A damaged list of packs must not hide the backup's other details. A verification reports the damage.
		if objects, err = repository.BackupObjects(ctx, entry); errors.Is(err, backup.ErrUnavailable) {
			return detail, unavailable(err)
		}
	}
	for _, p := range objects {
		detail.Objects = append(detail.Objects, api.BackupObject{
			Name:   repository.Prefix() + p.Object,
			Stored: pg.Bytes(p.Size), Plain: pg.Bytes(p.Plain), SHA256: p.SHA256,
		})
	}
	if entry.Retention.Standalone {
		detail.Range = recoveryRange(entry, wal.RecoveryWindow{})
	} else if entry.Damaged == "" {
		rec := b.Store.Record()
		archive, archives := b.archiveOf(rec, repository.name)
		window, err := wal.FindRecoveryWindow(ctx, repository.Repository, entry)
		detail.Range = recoveryRange(entry, window)
		detail.Range.UntilNow = err == nil && detail.Range.Gap == "" && entry.SystemID == rec.SystemID &&
			history.ReachableFrom(entry.Timeline, entry.StopLSN) &&
			archives && archiveProblem(archive, window, entry.SegmentSize) == ""
	}
	return detail, nil
}

// findBackup returns the backup with an ID or a name, or the latest one.
func (b *Backend) findBackup(ctx context.Context, repository namedRepository, id string) (backup.Entry, error) {
	entries, err := b.Repositories.Backups(ctx, repository.name, repository.Repository)
	if err != nil {
		return backup.Entry{}, err
	}
	history := repositories.HistoryOf(ctx, repository.Repository)
	if !repositories.IsBackupID(id) {
		e, err := repositories.LatestBackup(entries, history)
		if err != nil {
			return e, api.Errorf(http.StatusNotFound, "%s", err)
		}
		return e, nil
	}
	if e, ok := repositories.FindBackup(entries, id, history); ok {
		return e, nil
	}
	return backup.Entry{}, errNoBackup(id)
}

func errNoBackup(id string) error {
	return api.Errorf(http.StatusNotFound, "there is no backup %q: see ramctrl backup list", id)
}

// recoveryRange describes the recovery window of a backup. If found is the zero value, the range is only the backup's
// end.
func recoveryRange(e backup.Entry, found wal.RecoveryWindow) *api.RecoveryRange {
	window := &api.RecoveryRange{From: e.StopLSN, To: e.StopLSN, Timeline: e.Timeline, Since: e.Finished, Until: e.Finished}
	window.Timeline = cmp.Or(found.Timeline, e.Timeline)
	if found.To > window.To {
		window.To, window.Until = found.To, found.Until
	}
	if len(found.Gaps) > 0 {
		window.Gap = found.Gaps[0].First
	}
	return window
}

func (b *Backend) backupInfo(repository string, e backup.Entry, history wal.ClusterHistory) api.BackupInfo {
	info := api.BackupInfo{
		CatalogBackup: repositories.CatalogEntry(e, history).RelativeTo(b.Store.Record()),
		Repository:    repository, Cluster: e.Cluster, Role: e.Role, Version: e.ServerVersion,
		Compression: e.Compression, Encrypted: e.Encrypted, Parts: e.PackCount, By: e.By,
		Parent: e.Parent,
	}
	if v := e.Verification; v != nil {
		info.Verification = &api.BackupVerification{
			At: v.At, Node: v.Node, OK: v.OK, Error: v.Error, Took: v.Took, LSN: v.RestoredLSN, Timeline: v.Timeline,
			Pages: v.Pages, Indexes: v.Indexes,
		}
	}
	return info
}

// ClaimRepository implements api.Backend: it makes this cluster the owner of a repository.
func (b *Backend) ClaimRepository(ctx context.Context, r api.ClaimRepositoryRequest) (api.ClaimRepositoryResponse, error) {
	var resp api.ClaimRepositoryResponse
	repository, err := b.openRepository(ctx, r.Repository)
	if err != nil {
		return resp, err
	}
	defer repository.Close()
	self := b.Repositories.Owner()
	owner, err := repository.Owner(ctx)
	switch {
	case errors.Is(err, backup.ErrNotFound) && r.DryRun:
		return api.ClaimRepositoryResponse{Repository: repository.name}, nil
	case errors.Is(err, backup.ErrNotFound):
		return api.ClaimRepositoryResponse{Repository: repository.name}, repository.Claim(ctx, self)
	case err != nil:
		return resp, unavailable(err)
	}
	resp = api.ClaimRepositoryResponse{
		Repository: repository.name, Cluster: owner.Cluster, ClusterID: owner.ClusterID, Since: owner.At,
		Own: owner.ClusterID == self.ClusterID,
	}
	related, err := repository.HasSystem(ctx, self.SystemID)
	if err != nil {
		return resp, unavailable(err)
	}
	if !related && !resp.Own {
		return resp, api.Conflictf(state.CodeWrongCluster, "repository %s belongs to another PostgreSQL cluster "+
			"(none of its backups has system identifier %s): give this cluster a separate repository URL", repository.name, self.SystemID)
	}
	if resp.Own {
		return resp, nil
	}
	if err := b.checkClaim(ctx, repository.name); err != nil || r.DryRun {
		return resp, err
	}
	return resp, repository.TransferOwnership(ctx, self)
}

// checkClaimTimeout limits the comparison of a primary with a repository.
const checkClaimTimeout = time.Minute

// checkClaim returns an error unless this cluster's WAL can continue the archive in another cluster's repository.
func (b *Backend) checkClaim(ctx context.Context, repository string) error {
	primary := b.Store.Record().Primary
	if primary == "" {
		return api.Conflictf(state.CodeNoPrimary, "repository %s cannot be claimed without a primary, whose WAL must be "+
			"compared with the archive: retry when the cluster has one", repository)
	}
	ctx, cancel := context.WithTimeout(ctx, checkClaimTimeout)
	defer cancel()
	blocker, err := b.Calls.CheckClaim(ctx, primary, repository)
	if err != nil {
		return api.Errorf(http.StatusServiceUnavailable, "node %s cannot compare its WAL with repository %s: %s; "+
			"check the node with ramctrl status, and retry", primary, repository, err)
	}
	if blocker != "" {
		return api.Conflictf(state.CodeWrongCluster, "repository %s cannot be claimed: %s; give this cluster a separate "+
			"repository URL: change url in the repository block, and apply the spec", repository, blocker)
	}
	return nil
}
