package operator

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Retention implements api.BackupService. It shows which backups the retention policies would keep, with the changes in
// r.Keep, and deletes nothing. r.Schedule selects the backups of one backup block.
func (s *BackupService) Retention(ctx context.Context, r api.RetentionRequest) ([]api.RetainedBackup, error) {
	rec := s.store.Record()
	// Reject an unknown block, and a cluster without a spec.
	if _, err := backupBlock(rec, r.Schedule); err != nil {
		return nil, err
	}
	blocks := slices.Clone(rec.Spec.Backups)
	for i := range blocks {
		if err := changeKeep(&blocks[i].Keep, r.Keep); err != nil {
			return nil, err
		}
	}
	list, err := s.Backups(ctx, "")
	if err != nil {
		return nil, err
	}
	if r.Schedule != "" {
		list = slices.DeleteFunc(list, func(info api.BackupInfo) bool { return info.Name != r.Schedule })
	}
	return retained(list, blocks, time.Now()), nil
}

// changeKeep sets attributes of a keep block by name.
func changeKeep(k *spec.Keep, changes map[string]int) error {
	attributes := k.Attributes()
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		i := slices.IndexFunc(attributes, func(a spec.KeepAttribute) bool { return a.Name == name })
		if i < 0 {
			return api.Errorf(http.StatusBadRequest, "a keep block has no attribute %q", name)
		}
		if changes[name] < attributes[i].Min {
			return api.Errorf(http.StatusBadRequest, "keep.%s must be %d or more", name, attributes[i].Min)
		}
		*attributes[i].Value = changes[name]
	}
	return nil
}

// retained applies the retention policies in blocks, and returns the result for each backup, in the order of list.
func retained(list []api.BackupInfo, blocks []spec.Backup, now time.Time) []api.RetainedBackup {
	result := make([]api.RetainedBackup, len(list))
	catalogs := map[string][]state.CatalogBackup{}
	for i, info := range list {
		catalogs[info.Repository] = append(catalogs[info.Repository], info.CatalogBackup)
		result[i] = api.RetainedBackup{Repository: info.Repository, Verdict: backups.Unmanaged(info.CatalogBackup, now)}
	}
	for _, block := range blocks {
		for _, v := range backups.Retain(block, catalogs[block.Repository], now) {
			i := slices.IndexFunc(result, func(b api.RetainedBackup) bool { return b.Repository == block.Repository && b.ID == v.ID })
			result[i].Verdict = v
		}
	}
	return result
}
