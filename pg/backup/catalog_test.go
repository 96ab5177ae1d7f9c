package backup

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/ident"
)

func testClaim(t *testing.T, c Config) {
	ctx, r := t.Context(), repository(t, c)
	mine := Owner{Cluster: "mine", ClusterID: "1", SystemID: 7, At: time.Unix(1, 0).UTC()}
	copied := Owner{Cluster: "copy", ClusterID: "2", SystemID: 7}
	other := Owner{Cluster: "other", ClusterID: "3", SystemID: 8}
	_, err := r.Owner(ctx)
	wantError(t, "the owner of an unclaimed repository", err, ErrNotFound)
	if err := r.Claim(ctx, Owner{Cluster: "unknown", ClusterID: "1"}); err == nil {
		t.Error("a claim without a system identifier is accepted")
	}
	for range 2 {
		if err := r.Claim(ctx, mine); err != nil {
			t.Error(err)
		}
	}
	wantError(t, "a claim with another cluster identifier", r.Claim(ctx, copied), ErrForeign)
	wantError(t, "a claim with another system identifier", r.Claim(ctx, other), ErrForeign)
	if err := r.Claim(ctx, other); !strings.Contains(err.Error(), `cluster "mine"`) {
		t.Errorf("the error does not name the owner: %v", err)
	}
	wantError(t, "a transfer to a cluster with another system identifier", r.TransferOwnership(ctx, other), ErrForeign)
	mine.Format = formatVersion
	if got, err := r.Owner(ctx); err != nil || got != mine {
		t.Errorf("owner is %+v, %v; want %+v", got, err, mine)
	}
	if err := r.TransferOwnership(ctx, copied); err != nil {
		t.Error(err)
	}
	wantError(t, "a claim after another cluster has claimed the repository", r.Claim(ctx, mine), ErrForeign)
}

func testClaimRace(t *testing.T, c Config) {
	const clusters = 8
	errs := make([]error, clusters)
	var done sync.WaitGroup
	for i := range clusters {
		r := repository(t, c)
		done.Go(func() { errs[i] = r.Claim(t.Context(), Owner{ClusterID: fmt.Sprint(i), SystemID: 7}) })
	}
	done.Wait()
	winner := -1
	for i, err := range errs {
		switch {
		case err == nil && winner >= 0:
			t.Errorf("both %d and %d own the repository", winner, i)
		case err == nil:
			winner = i
		default:
			wantError(t, "a claim", err, ErrForeign)
		}
	}
	if o, err := repository(t, c).Owner(t.Context()); err != nil || o.ClusterID != fmt.Sprint(winner) {
		t.Errorf("owner is %+v, %v; want %d", o, err, winner)
	}
}

func testCatalog(t *testing.T, c Config) {
	ctx, r := t.Context(), repository(t, c)
	first := exampleEntry(t, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
	second := exampleEntry(t, time.Date(2026, 1, 3, 3, 4, 5, 0, time.UTC))
	for _, e := range []*Entry{&second, &first} {
		e.Map = put(t, r, MapName(e.ID), []byte("{}"))
	}
	remains, err := r.IncompleteBackups(ctx)
	if diff := cmp.Diff([]string{first.ID, second.ID}, remains); err != nil || diff != "" {
		t.Errorf("before Publish: %v (-want +got):\n%s", err, diff)
	}
	for _, e := range []Entry{second, first} {
		if err := r.Publish(ctx, e); err != nil {
			t.Fatal(err)
		}
	}
	wantError(t, "a second Publish", r.Publish(ctx, first), ErrExists)
	verification := Verification{Format: formatVersion, At: first.Finished, Node: "b", OK: true, Took: time.Minute, RestoredLSN: first.StopLSN, Timeline: 1, Pages: 5}
	for range 2 {
		if err := r.SaveVerification(ctx, second.ID, verification); err != nil {
			t.Error(err)
		}
	}
	second.Verification = &verification
	checkCatalog(t, r, first, second)
	if err := r.DeleteBackup(ctx, first.ID); err != nil {
		t.Error(err)
	}
	checkCatalog(t, r, second)
	if left := names(t, r, backupsPrefix+first.ID+"/"); len(left) > 0 {
		t.Errorf("objects of a deleted backup remain: %q", left)
	}
	// This is the state after the first step of a deletion.
	if err := r.Delete(ctx, entryName(second.ID)); err != nil {
		t.Error(err)
	}
	checkCatalog(t, r)
	if err := r.DeleteBackup(ctx, second.ID); err != nil {
		t.Error(err)
	}
	if left := names(t, r, backupsPrefix); len(left) > 0 {
		t.Errorf("objects remain after completing an interrupted deletion: %q", left)
	}
}

func checkCatalog(t *testing.T, r *Repository, want ...Entry) {
	t.Helper()
	for i := range want {
		want[i].Format = formatVersion
		got, err := r.Backup(t.Context(), want[i].ID)
		if diff := cmp.Diff(want[i], got); err != nil || diff != "" {
			t.Errorf("Backup: %v (-want +got):\n%s", err, diff)
		}
	}
	got, err := r.Backups(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(append([]Entry{}, want...), got); diff != "" {
		t.Errorf("Backups (-want +got):\n%s", diff)
	}
}

func exampleEntry(t *testing.T, started time.Time) Entry {
	t.Helper()
	id, err := ident.NewID(started, "nightly")
	if err != nil {
		t.Fatal(err)
	}
	return Entry{
		ID: id, Name: "nightly", Cluster: "demo", Node: "a", Role: "standby", By: "schedule",
		SystemID: pg.SystemID(7301234567890123456), Version: 15, ServerVersion: "15.13 <Debian & others>",
		Started: started, Finished: started.Add(time.Minute), Timeline: 2, StartLSN: 0x2000028, StopLSN: 0x2000100, SegmentSize: 16 << 20,
		Size: 4, Stored: 50, Added: 50, Method: MethodFull, Compression: "zstd", PackCount: 3,
		Tablespaces: []Tablespace{{OID: 16400, Location: "/srv/space"}},
	}
}
