package backup

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
)

const historyObject = "wal/history/00000002.history"

func system(t *testing.T, r *Repository, id pg.SystemID) *Repository {
	t.Helper()
	s, err := r.System(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// upgraded adds a system to a repository, as its owner does after a major upgrade, and returns it.
func upgraded(t *testing.T, r *Repository, id pg.SystemID) *Repository {
	t.Helper()
	s := system(t, r, id)
	if err := s.Claim(t.Context(), Owner{ClusterID: "1", SystemID: id}); err != nil {
		t.Fatal(err)
	}
	return s
}

func testSystems(t *testing.T, c Config) {
	first := repository(t, c)
	put(t, first, historyObject, []byte("first"))
	old := publish(t, first, time.Now())
	second := upgraded(t, first, 2)
	_, err := get(second, historyObject)
	wantError(t, "a file of the first system", err, ErrNotFound)
	checkCatalog(t, second)
	wantError(t, "deleting a backup of the first system", second.DeleteBackup(t.Context(), old.ID), ErrNotFound)
	put(t, second, historyObject, []byte("second"))
	third := upgraded(t, second, 3)
	put(t, third, historyObject, []byte("third"))

	systems, err := third.Systems(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	got := map[pg.SystemID]string{}
	for _, s := range systems {
		content, _ := get(s, historyObject)
		got[s.SystemID()] = string(content)
		if diff := cmp.Diff([]string{historyObject + s.ext}, names(t, s, "wal/")); diff != "" {
			t.Errorf("WAL of system %s: %s", s.SystemID(), diff)
		}
	}
	if diff := cmp.Diff(map[pg.SystemID]string{1: "first", 2: "second", 3: "third"}, got); diff != "" {
		t.Error(diff)
	}
	checkCatalog(t, upgraded(t, third, 1), old) // a rollback
}

func TestOneClusterOwnsAllSystems(t *testing.T) {
	r := repository(t, inDirectory(t))
	second := upgraded(t, r, 2)
	unrelated, restored := Owner{ClusterID: "other", SystemID: 3}, Owner{ClusterID: "restored", SystemID: 2}
	wantError(t, "a claim by another cluster", system(t, r, 3).Claim(t.Context(), unrelated), ErrForeign)
	wantError(t, "a transfer to another cluster", system(t, r, 3).TransferOwnership(t.Context(), unrelated), ErrForeign)
	wantError(t, "a claim by a restored cluster", second.Claim(t.Context(), restored), ErrForeign)
	if err := second.TransferOwnership(t.Context(), restored); err != nil {
		t.Fatal(err)
	}
	for _, id := range []pg.SystemID{1, 2, 4} {
		err := system(t, r, id).Claim(t.Context(), Owner{ClusterID: "1", SystemID: id})
		wantError(t, "a claim by the previous owner", err, ErrForeign)
	}
	if owner, err := second.Owner(t.Context()); err != nil || owner.ClusterID != "restored" || owner.SystemID != 2 {
		t.Errorf("the owner is %+v, %v", owner, err)
	}
}

func TestObjectsCannotBeMovedBetweenSystems(t *testing.T) {
	c, dir := encryptedConfig(t)
	first := repository(t, c)
	second := upgraded(t, first, 2)
	object := put(t, first, historyObject, []byte("first")).Object
	put(t, second, historyObject, []byte("second"))
	copyFile(t, filepath.Join(dir, object), filepath.Join(dir, "system-2", object))
	_, err := get(second, historyObject)
	wantError(t, "a file of the first system", err, ErrUnauthenticated)

	e := publish(t, second, time.Now())
	copyFile(t, filepath.Join(dir, "system-2", entryName(e.ID)), filepath.Join(dir, entryName(e.ID)))
	_, err = first.Backup(t.Context(), e.ID)
	wantError(t, "a backup of the second system", err, ErrUnauthenticated)
}

func TestALostOwnerRecordIsRecreatedForTheFirstSystem(t *testing.T) {
	c, dir := encryptedConfig(t)
	put(t, repository(t, c), historyObject, []byte("first"))
	put(t, upgraded(t, repository(t, c), 2), historyObject, []byte("second"))
	if err := os.Remove(filepath.Join(dir, ownerObject)); err != nil {
		t.Fatal(err)
	}
	second := upgraded(t, repository(t, c), 2)
	for want, r := range map[string]*Repository{"first": repository(t, c), "second": second} {
		if got, err := get(r, historyObject); string(got) != want {
			t.Errorf("read %q, %v; want %q", got, err, want)
		}
	}
}

func TestAnOpenSystemDetectsThatTheRepositoryWasEmptied(t *testing.T) {
	c := inDirectory(t)
	stale := upgraded(t, repository(t, c), 2)
	if err := os.RemoveAll(directoryOf(c)); err != nil {
		t.Fatal(err)
	}
	if fresh := upgraded(t, repository(t, c), 2); fresh.Prefix() != "" {
		t.Errorf("the only system has the prefix %q", fresh.Prefix())
	}
	_, err := stale.Owner(t.Context())
	wantError(t, "the owner", err, ErrUnavailable)
}
