package backup

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// hookedStore calls a function once, before the first request for an object.
type hookedStore struct {
	store
	name string
	hook func()
}

func (s *hookedStore) reach(name string) {
	if hook := s.hook; hook != nil && name == s.name {
		s.hook = nil
		hook()
	}
}

func (s *hookedStore) open(ctx context.Context, name string, part objstore.Range) (io.ReadCloser, error) {
	s.reach(name)
	return s.store.open(ctx, name, part)
}

func (s *hookedStore) create(ctx context.Context, name string, o CreateOptions) (upload, error) {
	s.reach(name)
	return s.store.create(ctx, name, o)
}

func (s *hookedStore) remove(ctx context.Context, name string) error {
	s.reach(name)
	return s.store.remove(ctx, name)
}

const parentID, childID = "20260101T000000Z-parent", "20260102T000000Z-child"

// racingClients returns two clients of a repository that contains one backup with one pack. The first client uses
// hooked as its store.
func racingClients(t *testing.T) (r, other *Repository, hooked *hookedStore, packs []Pack) {
	t.Helper()
	c := inDirectory(t)
	r, other = repository(t, c), repository(t, c)
	hooked = &hookedStore{store: r.store}
	r.store = hooked
	name := NewPackName(parentID, 1)
	packs = []Pack{{Data: put(t, r, name+PackSuffix, nil), Index: put(t, r, name+IndexSuffix, nil)}}
	noError(t, r.SavePacks(t.Context(), parentID, PackList{Packs: packs}))
	noError(t, r.Publish(t.Context(), Entry{ID: parentID}))
	return r, other, hooked, packs
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSweepKeepsPacksThatArePinnedWhileItRuns(t *testing.T) {
	r, other, hooked, packs := racingClients(t)
	hooked.name, hooked.hook = backupObject(parentID, packsFile), func() {
		_, err := other.BeginBackup(t.Context(), childID, parentID, packs)
		noError(t, err)
		noError(t, other.RemoveBackup(t.Context(), parentID))
	}
	noError(t, r.DeleteUnusedPacks(t.Context()))
	if left := names(t, r, dataPrefix); len(left) != 2 || hooked.hook != nil {
		t.Errorf("remaining objects: %v", left)
	}
}

func TestBeginBackupDoesNotUseAConcurrentlyDeletedParent(t *testing.T) {
	r, other, hooked, packs := racingClients(t)
	hooked.name, hooked.hook = backupObject(childID, pinFile), func() { noError(t, other.DeleteBackup(t.Context(), parentID)) }
	if pinned, err := r.BeginBackup(t.Context(), childID, parentID, packs); err != nil || pinned.Parent {
		t.Errorf("pinned %+v, %v", pinned, err)
	}
}

func TestDeleteIncompleteKeepsABackupThatCompletesConcurrently(t *testing.T) {
	r, other, hooked, packs := racingClients(t)
	_, err := other.BeginBackup(t.Context(), childID, parentID, packs)
	noError(t, err)
	noError(t, other.DeleteBackup(t.Context(), parentID))
	hooked.name, hooked.hook = backupObject(childID, pinFile), func() {
		noError(t, other.SavePacks(t.Context(), childID, PackList{Packs: packs}))
		noError(t, other.Publish(t.Context(), Entry{ID: childID}))
	}
	deleted, err := r.DeleteIncomplete(t.Context())
	left := strings.Join(names(t, r, ""), " ")
	if err != nil || len(deleted) > 0 || !strings.Contains(left, packsFile) || !strings.Contains(left, PackSuffix) {
		t.Errorf("deleted %v, %v; left: %s", deleted, err, left)
	}
}
