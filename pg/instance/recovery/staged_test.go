package recovery_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

// stagingFixture returns a running primary with the rows 1, 2 and 3, and the options for a copy with the rows 1 and 2.
func stagingFixture(t *testing.T) (*pgtest.ArchivedPrimary, recovery.StageOptions) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t, "max_prepared_transactions = 7")
	w.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	w.BackUp(t)
	w.SQL(t, "INSERT INTO public.t VALUES (2)")
	target := recovery.Target{Kind: recovery.TargetTime, Time: w.At(t), Timeline: 1}
	w.SQL(t, "INSERT INTO public.t VALUES (3)")
	w.AwaitArchive(t)
	return w, recovery.StageOptions{
		Operation: 1, Version: 1, SystemID: pgtest.Inspect(t, w.Node).SystemID, Fetch: w.Fetch,
		RecoveryOptions: recovery.RecoveryOptions{Target: target, RestoreCommand: w.RestoreCommand(), MinTimeline: 3},
		Limits:          map[string]int64{"max_prepared_transactions": 0, "max_worker_processes": 8},
	}
}

// checkActivated activates the copy of stagingFixture, starts the server, and checks its rows.
func checkActivated(t *testing.T, n *pgtest.Node, o recovery.StageOptions, b recovery.Branch, standby bool) {
	t.Helper()
	options := recovery.RestoreOptions{Generation: 5, SystemID: o.SystemID, Files: pgtest.Files()}
	if standby {
		options.Files = pgtest.DetachedFiles()
	}
	if err := n.Recovery.Staged().Activate(t.Context(), o.Operation+1, b, options); err == nil {
		t.Fatal("the copy of another operation was activated")
	}
	otherCopy, laterPromotion := b, b
	otherCopy.ID, laterPromotion.Timeline = "other", b.Timeline+1
	for _, other := range []recovery.Branch{otherCopy, laterPromotion} {
		if err := n.Recovery.Staged().Activate(t.Context(), o.Operation, other, options); err == nil {
			t.Fatalf("the copy was activated for %+v", other)
		}
	}
	if err := n.Recovery.Staged().Activate(t.Context(), o.Operation, b, options); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Inspect(t, n).Timeline; got != o.MinTimeline {
		t.Errorf("the timeline is %d, want %d", got, o.MinTimeline)
	}
	if got := pgtest.Rows(t, n.MustStart(t)); got != "1 2" {
		t.Errorf("got rows %q, want 1 and 2", got)
	}
}

// The standby starts with a lower max_prepared_transactions than the backup had.
func TestAStagedStandbyFollowsEachPromotion(t *testing.T) {
	w, o := stagingFixture(t)
	b, primary := pgtest.New(t, "b"), w.Recovery.Staged()
	if err := b.Recovery.Staged().Replay(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	var branch recovery.Branch
	for range 2 {
		o.MinTimeline += 2
		var err error
		if _, branch, err = primary.Promote(t.Context(), o); err == nil {
			err = follow(t, b, primary, o, branch)
		}
		if err != nil {
			t.Fatal(err)
		}
		o.Fetch = nil // neither copy may start over
	}
	if histories, _ := filepath.Glob(filepath.Join(w.Archive, "*.history")); len(histories) > 0 || pgtest.Rows(t, w.Node) != "1 2 3" {
		t.Errorf("the staged copy has changed the running primary, or has archived %q", histories)
	}
	checkActivated(t, b, o, branch, true)
	w.MustStop(t)
	if err := os.Rename(w.DataDir(), w.DataDir()+".old"); err != nil { // as if killed between the two renames
		t.Fatal(err)
	}
	checkActivated(t, w.Node, o, branch, false)
}

func TestAStagedCopyKeepsItsWALOnTheWALDisk(t *testing.T) {
	w, o := stagingFixture(t)
	w.MustStop(t)
	staged, inside, outside := w.Recovery.Staged(), filepath.Join(w.DataDir(), "pg_wal"), w.Archive+"-wal"
	checkDirs := func(err error, want int) {
		t.Helper()
		if dirs, _ := filepath.Glob(outside + "*"); err != nil || len(dirs) != want {
			t.Fatalf("the WAL directories are %q, want %d: %v", dirs, want, err)
		}
	}
	checkDirs(errors.Join(os.Rename(inside, outside), os.Symlink(outside, inside), staged.Fetch(t.Context(), o)), 2)
	checkDirs(staged.Discard(), 1)
	_, branch, err := staged.Promote(t.Context(), o)
	checkDirs(err, 2)
	checkActivated(t, w.Node, o, branch, false)
	checkDirs(staged.Discard(), 2)
}

func TestAStagedStandbyBeyondTheTargetStartsOver(t *testing.T) {
	w, o := stagingFixture(t)
	b, primary, later := pgtest.New(t, "b"), w.Recovery.Staged(), o
	later.Target.Time = w.At(t)
	w.SQL(t, "INSERT INTO public.t VALUES (4)")
	w.AwaitArchive(t)
	_, branch, err := primary.Promote(t.Context(), o)
	if err := errors.Join(err, b.Recovery.Staged().Replay(t.Context(), later)); err != nil {
		t.Fatal(err)
	}
	for _, succeeds := range []bool{false, true} {
		if err := follow(t, b, primary, o, branch); (err == nil) != succeeds {
			t.Fatalf("Follow returned %v; want success: %t", err, succeeds)
		}
	}
	checkActivated(t, b, o, branch, true)
}

func follow(t *testing.T, n *pgtest.Node, primary recovery.Staged, o recovery.StageOptions, b recovery.Branch) error {
	return n.Recovery.Staged().Follow(t.Context(), o, b, func() (io.ReadCloser, error) {
		var stream bytes.Buffer
		return io.NopCloser(&stream), primary.SendWAL(t.Context(), &stream, b)
	})
}

// Without a target, PostgreSQL ignores recovery_target_action and promotes the copy at the end of the WAL.
func TestAStagedStandbyThatEndsItsRecoveryIsKilledAndFetchedAgain(t *testing.T) {
	w, o := stagingFixture(t)
	b, primary := pgtest.New(t, "b"), w.Recovery.Staged()
	unbounded := o
	unbounded.Target = recovery.Target{Kind: recovery.TargetLatest}
	pgtest.WantError(t, b.Recovery.Staged().Replay(t.Context(), unbounded), nil, "has ended its recovery")
	if left, err := guard.Processes(b.Data.Restore.DataDir()); err != nil || len(left) != 0 {
		t.Fatalf("the copy has the processes %v, %v; want none", left, err)
	}

	_, branch, err := primary.Promote(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if err := follow(t, b, primary, o, branch); err != nil {
		t.Fatal(err)
	}
	checkActivated(t, b, o, branch, true)
}
