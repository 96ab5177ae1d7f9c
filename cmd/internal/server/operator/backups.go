package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// BackupService describes the backups in repositories, and claims repositories.
type BackupService struct {
	store        statestore.Store
	repositories repositories.Set
	catalog      *catalog

	callCheckClaim peer.Func[string, string]
}

// Backups implements api.BackupService. If name is empty, it lists the backups in all repositories of the spec.
func (s *BackupService) Backups(ctx context.Context, name string) ([]api.BackupInfo, error) {
	list := []api.BackupInfo{}
	for _, name := range s.repositoryNames(name) {
		found, err := s.backupsIn(ctx, name)
		if err != nil {
			return nil, err
		}
		list = append(list, found...)
	}
	slices.SortStableFunc(list, func(a, b api.BackupInfo) int { return a.Started.Compare(b.Started) })
	return list, nil
}

// repositoryNames returns name, or the names of all repositories if it is empty.
func (s *BackupService) repositoryNames(name string) (names []string) {
	if name != "" {
		return []string{name}
	}
	for _, r := range cmp.Or(s.store.Record().Spec, &spec.Cluster{}).Repositories {
		names = append(names, r.Name)
	}
	return names
}

func (s *BackupService) backupsIn(ctx context.Context, name string) ([]api.BackupInfo, error) {
	repository, err := s.catalog.openRepository(ctx, name)
	if err != nil {
		return nil, err
	}
	defer repository.Close()
	entries, err := s.catalog.listBackups(ctx, repository)
	if err != nil {
		return nil, err
	}
	list := make([]api.BackupInfo, len(entries))
	for i, e := range entries {
		list[i] = s.catalog.backupInfo(name, e.Entry, e.History)
	}
	return list, nil
}

// Backup implements api.BackupService. It describes one backup, its objects, and the range of targets to which it can
// be restored.
func (s *BackupService) Backup(ctx context.Context, name, id string) (api.BackupDetail, error) {
	var detail api.BackupDetail
	repository, err := s.catalog.openSystemOf(ctx, name, id)
	if err != nil {
		return detail, err
	}
	defer repository.Close()
	entry, err := s.catalog.findBackup(ctx, repository, id)
	if err != nil {
		return detail, err
	}
	checked := []backup.Entry{entry}
	if err := restore.MarkIncomplete(ctx, repository.Repository, checked); err != nil {
		return detail, unavailable(err)
	}
	entry = checked[0]
	history := repositories.HistoryOf(ctx, repository.Repository)
	detail.BackupInfo = s.catalog.backupInfo(repository.name, entry, history)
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
		// Retention no longer keeps the WAL after this backup, so it can be restored only to its end.
		detail.Range = recoveryRange(entry, wal.RecoveryWindow{})
		return detail, nil
	}
	if entry.Damaged != "" {
		return detail, nil
	}
	var uploads wal.Uploads
	if rec := s.store.Record(); entry.SystemID == rec.SystemID {
		uploads, _ = s.catalog.uploadsTo(ctx, rec, repository.name)
	}
	if detail.Invalid != "" {
		uploads.Archiver = wal.ArchiverUnknown // no further WAL makes this backup lead to the present
	}
	// After an error the window is zero, and the backup's end can still be restored.
	window, _ := wal.FindRecoveryWindowOn(ctx, repository.Repository, entry, 0, uploads)
	detail.Range = recoveryRange(entry, window)
	return detail, nil
}

// recoveryRange describes the recovery window of a backup. If found is the zero value, the range is only the backup's
// end.
func recoveryRange(e backup.Entry, found wal.RecoveryWindow) *api.RecoveryRange {
	window := &api.RecoveryRange{
		From: e.StopLSN, To: e.StopLSN, Timeline: cmp.Or(found.Timeline, e.Timeline),
		Since: e.Finished, Until: e.Finished, UntilNow: found.UntilNow,
	}
	if found.To > window.To {
		window.To, window.Until = found.To, found.Until
	}
	if len(found.Gaps) > 0 {
		window.Gap = found.Gaps[0].First
	}
	return window
}

// ClaimRepository implements api.BackupService: it makes this cluster the owner of a repository.
func (s *BackupService) ClaimRepository(
	ctx context.Context, r api.ClaimRepositoryRequest,
) (api.ClaimRepositoryResponse, error) {
	resp, err := s.claim(ctx, r)
	resp.Isolated = s.store.Record().Isolated()
	return resp, err
}

// claim makes this cluster the owner of a repository. A repository with another owner must contain this cluster's
// system; claim then transfers it and ends the isolation. The response describes the previous owner. A system is the
// data of one system identifier. A cluster that was created from a backup is isolated at first: it runs no
// archive_command, holds no endpoint and sends no notifications.
func (s *BackupService) claim(ctx context.Context, r api.ClaimRepositoryRequest) (api.ClaimRepositoryResponse, error) {
	var resp api.ClaimRepositoryResponse
	if r.EndIsolation {
		return resp, s.endIsolation(ctx, r)
	}
	repository, err := s.catalog.openRepository(ctx, r.Repository)
	if err != nil {
		return resp, err
	}
	defer repository.Close()
	self := s.repositories.Owner()
	owner, err := repository.Owner(ctx)
	switch {
	case errors.Is(err, backup.ErrNotFound) && r.DryRun:
		// In this case and the next, the repository has no owner yet.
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
	if err := s.checkClaim(ctx, repository.name); err != nil || r.DryRun {
		return resp, err
	}
	if err := repository.TransferOwnership(ctx, self); err != nil {
		return resp, err
	}
	if err := s.endIsolation(ctx, r); err != nil {
		return resp, fmt.Errorf("the repository was claimed, but the cluster is still isolated: %w; run ramctrl backup "+
			"claim --end-isolation", err)
	}
	return resp, nil
}

// endIsolation does nothing in a dry run, or unless state.Record.Isolated.
func (s *BackupService) endIsolation(ctx context.Context, r api.ClaimRepositoryRequest) error {
	rec := s.store.Record()
	if r.DryRun || !rec.Isolated() {
		return nil
	}
	if rec.SystemID == 0 {
		return api.Conflictf(state.CodeNoPrimary, "the cluster is still being restored: retry when it has a primary")
	}
	return s.store.Propose(ctx, state.Command{At: time.Now().UTC(), By: requestedBy(ctx, r.By), EndIsolation: true})
}

// checkClaimTimeout limits the comparison of a primary with a repository.
const checkClaimTimeout = time.Minute

// checkClaim returns an error unless this cluster's WAL can continue the archive in another cluster's repository.
func (s *BackupService) checkClaim(ctx context.Context, repository string) error {
	primary := s.store.Record().Primary
	if primary == "" {
		return api.Conflictf(state.CodeNoPrimary, "repository %s cannot be claimed without a primary, whose WAL must be "+
			"compared with the archive: retry when the cluster has one", repository)
	}
	ctx, cancel := context.WithTimeout(ctx, checkClaimTimeout)
	defer cancel()
	blocker, err := s.callCheckClaim(ctx, primary, repository)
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
