package repositories

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestChoose(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2026, 11, 22, hour, 0, 0, 0, time.UTC) }
	backupOf := func(id string, hour int, timeline pg.Timeline, stop pg.LSN) backup.Entry {
		return backup.Entry{ID: id, Finished: at(hour), Timeline: timeline, StopLSN: stop}
	}
	// At noon the cluster was restored to LSN 0/300, where timeline 2 began.
	entries := []backup.Entry{backupOf("old", 1, 1, 0x100), backupOf("abandoned", 2, 1, 0x500)}
	later := append(entries[:2:2], backupOf("new", 13, 2, 0x400))
	forged := append(later[:3:3], backupOf("forged", 14, 2, 0x410), backupOf("allowed", 15, 2, 0x420))
	forged[3].Unauthenticated, forged[3].Rejected, forged[4].Unauthenticated = true, "not authenticated", true
	named := append(forged[:5:5], backupOf("first", 16, 2, 0x430), backupOf("second", 17, 2, 0x440), backupOf("unauthenticated", 18, 2, 0x450))
	named[5].Name, named[6].Name, named[7].Name, named[7].Unauthenticated = "before-migration", "before-migration", "before-migration", true
	failed := append(later[:3:3], backupOf("bad index", 14, 2, 0x410), backupOf("failed", 15, 2, 0x420))
	failed[3].Verification = &backup.Verification{Error: "1 index", Fault: backup.FaultDatabase}
	failed[4].Verification = &backup.Verification{Error: "1 object", Fault: backup.FaultObjects}
	history, _, err := wal.ParseClusterHistory(2, "1\t0/300\tno recovery target specified\n")
	if err != nil {
		t.Fatal(err)
	}
	for _, rule := range []struct {
		name    string
		entries []backup.Entry
		id      string
		target  state.RecoveryTarget
		history wal.ClusterHistory
		want    string // an ID, or a part of the error
	}{
		{"the newest", later, "", state.RecoveryTarget{}, history, "new"},
		{"the newest that ended before the target", later, "latest", state.RecoveryTarget{Time: at(12)}, history, "old"},
		{"not one on an abandoned timeline", entries, "", state.RecoveryTarget{}, history, "old"},
		{"not one on an abandoned timeline, even if the target is later", entries, "", state.RecoveryTarget{LSN: 0x600}, history, "old"},
		{"any backup if the cluster was never restored", entries, "", state.RecoveryTarget{}, wal.ClusterHistory{}, "abandoned"},
		{"a backup on an abandoned timeline if it is named", entries, "abandoned", state.RecoveryTarget{}, history, "abandoned"},
		{"an error if the named backup ended after the target", entries, "abandoned", state.RecoveryTarget{Time: at(1)}, history, "after the recovery target"},
		{"an error if the named backup does not exist", entries, "other", state.RecoveryTarget{}, history, "no backup"},
		{"the newest authentic one", forged, "latest", state.RecoveryTarget{}, history, "new"},
		{"never a forged backup, even if it is named", forged, "forged", state.RecoveryTarget{}, history, "not authenticated"},
		{"an unauthenticated backup if it is allowed and named", forged, "allowed", state.RecoveryTarget{}, history, "allowed"},
		{"the newest authentic one with the name", named, "before-migration", state.RecoveryTarget{}, history, "second"},
		{"a backup of a damaged database, but not a damaged backup", failed, "", state.RecoveryTarget{}, history, "bad index"},
		{"a damaged backup if it is named", failed, "failed", state.RecoveryTarget{}, history, "failed"},
		{"an error that shows how to use the only backup", failed[4:], "", state.RecoveryTarget{}, history, "if you name it"},
		{"none if all are on abandoned timelines", entries[1:], "", state.RecoveryTarget{}, history, "has abandoned"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			got, err := ChooseBackup(rule.entries, rule.id, rule.target, rule.history)
			if got.ID != rule.want && (err == nil || !strings.Contains(err.Error(), rule.want)) {
				t.Errorf("chosen %q, %v; want %q", got.ID, err, rule.want)
			}
		})
	}
}

func TestLatestIsNotOnAnAbandonedTimeline(t *testing.T) {
	history, _, err := wal.ParseClusterHistory(2, "1\t0/300\tno recovery target specified\n")
	if err != nil {
		t.Fatal(err)
	}
	entries := []backup.Entry{
		{ID: "old", Name: "nightly", Timeline: 1, StopLSN: 0x100},
		{ID: "abandoned", Name: "nightly", Timeline: 1, StopLSN: 0x500},
		{ID: "uniquely named", Name: "manual", Timeline: 1, StopLSN: 0x600},
	}
	if got, err := LatestBackup(entries, history); got.ID != "old" {
		t.Errorf("latest is %q, %v", got.ID, err)
	}
	if _, err := LatestBackup(entries[1:], history); err == nil || !strings.Contains(err.Error(), "abandoned timeline") {
		t.Errorf("with only abandoned backups: %v", err)
	}
	for requested, want := range map[string]string{"nightly": "old", "abandoned": "abandoned", "manual": "uniquely named"} {
		if got, _ := FindBackup(entries, requested, history); got.ID != want {
			t.Errorf("%q is %q, want %q", requested, got.ID, want)
		}
	}
}

func TestBackupsBeforeTheFirstWriteAndAfterAnUnmount(t *testing.T) {
	block := spec.NewRepository("main")
	dir := filepath.Join(t.TempDir(), "repository")
	block.URL = "file://" + dir
	rec := &state.Record{Cluster: "test", ClusterID: "c1", SystemID: 7, Spec: &spec.Cluster{Repositories: []spec.Repository{block}}}
	repositories := New(func() *state.Record { return rec }, t.TempDir())
	repository, err := repositories.Open(t.Context(), "main")
	if err != nil {
		t.Fatal(err)
	}
	defer repository.Close()
	count := func() int {
		t.Helper()
		entries, err := repositories.Backups(t.Context(), "main", repository)
		if err != nil {
			t.Error(err)
		}
		return len(entries)
	}
	if n := count(); n != 0 {
		t.Errorf("%d backups without a directory", n)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if n := count(); n != 0 {
		t.Errorf("%d backups in an empty directory", n)
	}
	if err := repositories.claim(t.Context(), "main", repository, repositories.Owner()); err != nil {
		t.Fatal(err)
	}
	if err := repository.Publish(t.Context(), backup.Entry{ID: "20261122T020000Z-nightly", Finished: time.Now()}); err != nil {
		t.Fatal(err)
	}
	if n := count(); n != 1 {
		t.Errorf("%d backups, want 1", n)
	}
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	if _, err := repositories.Backups(t.Context(), "main", repository); err == nil || !strings.Contains(err.Error(), "is its file system mounted?") {
		t.Errorf("a repository that was unmounted: %v", err)
	}
}

// A rebuilt cluster has no catalog, and its hosts have not yet written to the repository.
func TestRebuiltClusterDoesNotClaimAnEmptyMountPoint(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "main")
	setOf := func(clusterID string) Set {
		c := &spec.Cluster{Repositories: []spec.Repository{{Name: "main", URL: "file://" + dir}}}
		rec := &state.Record{Cluster: "orders", ClusterID: clusterID, SystemID: 7, Spec: c}
		return New(func() *state.Record { return rec }, t.TempDir())
	}
	lost, rebuilt := setOf("1"), setOf("2")
	repository, err := lost.OpenForWriting(t.Context(), "main")
	if err != nil {
		t.Fatal(err)
	}
	defer repository.Close()
	if _, err := rebuilt.OpenForWriting(t.Context(), "main"); !errors.Is(err, backup.ErrForeign) {
		t.Fatalf("OpenForWriting() = %v, want ErrForeign", err)
	}

	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	_, err = rebuilt.OpenForWriting(t.Context(), "main")
	if err == nil || !strings.Contains(err.Error(), "is its file system mounted?") {
		t.Errorf("OpenForWriting() = %v, want an error about the file system", err)
	}
	if err := repository.ConfirmClaim(t.Context(), lost.Owner()); !errors.Is(err, backup.ErrNotFound) {
		t.Errorf("ConfirmClaim() = %v, want ErrNotFound", err)
	}
	if _, err := os.Lstat(dir); err == nil {
		t.Error("the repository was created again")
	}
}

// The archiver and the first backup claim a new repository at the same time.
func TestHasOwnerDuringConcurrentClaim(t *testing.T) {
	block := spec.Repository{Name: "main", URL: "file://" + filepath.Join(t.TempDir(), "main")}
	rec := &state.Record{
		Cluster: "orders", ClusterID: "1", SystemID: 7, Spec: &spec.Cluster{Repositories: []spec.Repository{block}},
	}
	stateDir := t.TempDir()
	other := New(func() *state.Record { return rec }, stateDir)
	claim := func() {
		if r, err := other.OpenForWriting(t.Context(), "main"); err != nil {
			t.Fatal(err)
		} else {
			r.Close()
		}
	}
	repository, err := other.Open(t.Context(), "main")
	if err != nil {
		t.Fatal(err)
	}
	defer repository.Close()
	// The other claim happens while hasOwner reads the cluster state, which is part of its evidence of earlier use.
	racing := New(func() *state.Record {
		claim()
		rec.Catalogs = map[string]state.Catalog{"main": {Backups: []state.CatalogBackup{{ID: "first"}}}}
		return rec
	}, stateDir)
	if owned, err := racing.hasOwner(t.Context(), block, repository); !owned || err != nil {
		t.Errorf("owned: %t, %v; want true", owned, err)
	}
}
