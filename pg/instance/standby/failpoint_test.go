package standby_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// killCase is a new node, and a change of its data directory.
type killCase struct {
	node *pgtest.Node
	task pgtest.RamdTask
	// afterKill checks the files of a process that has reached the given failpoints, and was killed at the last one. It
	// returns false if the task cannot be repeated.
	afterKill func(reached []string) (repeatable bool)
	// afterRepetition checks the result of the task.
	afterRepetition func()
}

// Each change first runs undisturbed, which lists its failpoints. It is then killed at each of them, and repeated (S9).
func TestKillAtEveryFailpoint(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	source := newKillSource(t)
	changes := []struct {
		name    string
		prepare func(*testing.T) killCase
	}{
		{"initdb", initCase},
		{"restore", source.restoreCase},
		{"staged restore", source.stagedRestoreCase},
		{"clone from a backup", source.cloneFromBackupCase},
		// These add WAL to the archive, which the restores would have to replay.
		{"clone", source.cloneCase},
		{"clone with wal_dir", source.cloneWithWALDirCase},
		{"removal of the previous data_dir", removalCase},
		{"rewind", rewindCase},
		{"move of WAL to a disk", moveCase("", "first")},
		{"move of WAL between disks", moveCase("first", "second")},
		{"move of WAL from a disk", moveCase("second", "")},
	}
	// These only combine the failpoints of the others in another way.
	variants := []string{"clone from a backup", "clone with wal_dir"}
	var listed [][]string
	for _, change := range changes {
		t.Run(change.name, func(t *testing.T) {
			failpoints := change.prepare(t).listFailpoints(t)
			listed = append(listed, failpoints)
			if slices.Contains(variants, change.name) {
				testenv.Nightly(t)
			}
			for i, name := range failpoints {
				t.Run(name, func(t *testing.T) { change.prepare(t).killAndRepeat(t, failpoints[:i+1]) })
			}
		})
	}
	if len(listed) < len(changes) {
		return // -run has selected some of them
	}
	reached := slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed...))))
	if diff := cmp.Diff(declaredFailpoints(t), reached); diff != "" {
		t.Errorf("each failpoint needs its own name, and a change that reaches it (-declared +reached):\n%s", diff)
	}
}

// otherWork matches the files below pg/instance whose failpoints belong to upgrades, extractions and verifications.
var otherWork = regexp.MustCompile(`^(upgrade/|extract/|recovery/(verify|scratch)\.go)`)

// declaredFailpoints returns the sorted arguments of the calls of Failpoint below pg/instance, except in otherWork.
func declaredFailpoints(t *testing.T) (names []string) {
	call, tree := regexp.MustCompile(`\.Failpoint\(([^)]*)`), os.DirFS("..")
	succeed(t, fs.WalkDir(tree, ".", func(path string, _ fs.DirEntry, err error) error {
		isCode := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		if err != nil || !isCode || otherWork.MatchString(path) {
			return err
		}
		text, err := fs.ReadFile(tree, path)
		for _, match := range call.FindAllStringSubmatch(string(text), -1) {
			names = append(names, strings.Trim(match[1], `"`))
		}
		return err
	}))
	slices.Sort(names)
	return names
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// listFailpoints runs the task, and returns its failpoints in order, including repetitions.
func (c killCase) listFailpoints(t *testing.T) (names []string) {
	c.task.Config = c.node.Plain()
	c.node.OnFailpoint = func(name string) { names = append(names, name) }
	succeed(t, c.task.Run(t.Context(), c.node.Instance))
	if len(names) == 0 {
		t.Fatal("the change has no failpoint")
	}
	return names
}

// killAndRepeat kills the task at the last of its first failpoints, and runs it again.
func (c killCase) killAndRepeat(t *testing.T, first []string) {
	last := len(first) - 1
	c.task.Config, c.task.DieAt = c.node.Plain(), first[last]
	for _, name := range first[:last] {
		if name == c.task.DieAt {
			c.task.Survives++
		}
	}
	pgtest.DieAt(t, c.task)
	if c.afterKill(first) {
		succeed(t, c.task.Run(t.Context(), c.node.Instance))
		c.afterRepetition()
	}
}

// creationCase is a task that gives a node its first data directory. That appears only when it is complete.
func creationCase(t *testing.T, task pgtest.RamdTask, check func(*pgtest.Node)) killCase {
	n := pgtest.New(t, "b")
	afterKill := func(reached []string) bool {
		want := pg.DirAbsent
		if slices.Contains(reached, "new directory complete") {
			want = pg.DirCluster
		}
		if got := pgtest.Inspect(t, n).State; got != want {
			t.Errorf("the next inspection finds %s, want %s", got, want)
		}
		pgtest.WaitFor(t, "the temporary server to exit", func() bool {
			found, err := guard.Processes(n.BuildData())
			return err == nil && len(found) == 0
		})
		return true
	}
	return killCase{n, task, afterKill, func() {
		pgtest.NoLeftovers(t, n)
		check(n)
	}}
}

func initCase(t *testing.T) killCase {
	task := pgtest.RamdTask{Init: &datadir.InitOptions{Generation: 1, Files: pgtest.Files()}}
	return creationCase(t, task, func(n *pgtest.Node) { n.MustStart(t) })
}

// killSource is a primary with the rows 1 and 2, whose backup has only the first.
type killSource struct{ *pgtest.ArchivedPrimary }

func newKillSource(t *testing.T) killSource {
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	w.BackUp(t)
	w.SQL(t, "INSERT INTO public.t VALUES (2)")
	w.AwaitArchive(t)
	return killSource{w}
}

// awaitBothRows starts a copy of a killSource.
func awaitBothRows(t *testing.T, n *pgtest.Node) {
	n.MustStart(t)
	pgtest.WaitFor(t, "the rows 1 and 2", func() bool { return pgtest.Rows(t, n) == "1 2" })
}

func (s killSource) restoreTask() pgtest.RamdTask {
	o := s.RestoreOptions(recovery.Target{Kind: recovery.TargetLatest, Timeline: 1})
	return pgtest.RamdTask{Restore: &o, Backup: s.Backup}
}

func (s killSource) restoreCase(t *testing.T) killCase {
	task := s.restoreTask()
	task.Restore.Target = recovery.Target{}
	return creationCase(t, task, func(n *pgtest.Node) {
		done, err := n.Recovery.Restore(t.Context(), *task.Restore) // only returns the earlier result
		if err != nil || done.Timeline != 2 || done.LSN == 0 || done.Time.IsZero() {
			t.Errorf("recovered to %+v, %v; want timeline 2 with an LSN and a time", done, err)
		}
		awaitBothRows(t, n)
	})
}

// replacementCase is a task that replaces generation 1 of a data directory with generation 2, and keeps the former (S7).
func replacementCase(t *testing.T, task pgtest.RamdTask) killCase {
	n := pgtest.NewPrimary(t)
	aside := n.DataDir() + ".ram-aside-1"
	afterKill := func(reached []string) bool {
		if !pgtest.HasGeneration(n.DataDir(), 1) && !pgtest.HasGeneration(aside, 1) {
			t.Error("the old data directory is lost")
		}
		state, generation := pg.DirCluster, uint64(1)
		if slices.Contains(reached, "old directory aside") {
			generation = 2
		}
		if task.Stage && generation == 2 && !slices.Contains(reached, "new directory in place") {
			state, generation = pg.DirAbsent, 0 // only the next activation finishes this swap
		}
		if got := pgtest.Inspect(t, n); got.State != state || got.Generation != generation {
			t.Errorf("the next inspection finds %s of generation %d, want %s of %d",
				got.State, got.Generation, state, generation)
		}
		return true
	}
	return killCase{n, task, afterKill, func() {
		if got := pgtest.Inspect(t, n).Generation; got != 2 || !pgtest.HasGeneration(aside, 1) {
			t.Errorf("generation %d is in place, want 2 with 1 beside it", got)
		}
		beside, _ := filepath.Glob(n.DataDir() + ".*")
		if diff := cmp.Diff([]string{aside}, beside); diff != "" {
			t.Errorf("beside the data directory (-want +got):\n%s", diff)
		}
		if dir := n.Config.WALDir; dir != "" {
			pgtest.CheckOneWALCopy(t, n, dir, dir)
		}
		awaitBothRows(t, n)
	}}
}

func (s killSource) cloneCase(t *testing.T) killCase {
	o := pgtest.CloneOptions(t, s.Node)
	o.Slot, o.Files = "", pgtest.DetachedFiles()
	return replacementCase(t, pgtest.RamdTask{Clone: &o})
}

func (s killSource) cloneWithWALDirCase(t *testing.T) killCase {
	c := s.cloneCase(t)
	c.node.Config.WALDir = pgtest.NewWALDir(t, c.node, "wal")
	c.node.Instance = pgtest.Open(t, c.node.Config)
	return c
}

func (s killSource) cloneFromBackupCase(t *testing.T) killCase {
	task := s.restoreTask()
	task.Restore.Standby, task.Restore.Resumable = true, "backup"
	task.Restore.Files = pgtest.DetachedFiles("restore_command = '" + s.RestoreCommand() + "'")
	return replacementCase(t, task)
}

func (s killSource) stagedRestoreCase(t *testing.T) killCase {
	task := s.restoreTask()
	task.Stage, task.Restore.MinTimeline, task.Restore.SystemID = true, 2, pgtest.Inspect(t, s.Node).SystemID
	return replacementCase(t, task)
}

func removalCase(t *testing.T) killCase {
	n, previous := pgtest.NewPrimary(t), pgtest.NewPrimary(t).DataDir()
	afterKill := func([]string) bool { return true }
	return killCase{n, pgtest.RamdTask{RemovePrevious: previous}, afterKill, func() {
		_, err := os.Lstat(previous)
		pgtest.WantError(t, err, fs.ErrNotExist)
		n.MustStart(t)
	}}
}

func rewindCase(t *testing.T) killCase {
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); pgtest.Crash(t, a) })
	o := rewindOptions(t, a, b)
	afterKill := func(reached []string) bool {
		pgtest.WaitFor(t, "pg_rewind to exit", func() bool { return pgRewind(a) == 0 })
		needsClone := slices.Contains(reached, "rewind recorded") && !slices.Contains(reached, "rewound")
		if got := pgtest.Inspect(t, a).Rewinding; got != needsClone {
			t.Errorf("Rewinding is %t, want %t", got, needsClone)
		}
		if needsClone {
			pgtest.WantError(t, a.Process.Start(t.Context(), instance.StartOptions{}), nil, "must be re-cloned")
			pgtest.WantError(t, a.Rewind(t.Context(), o), standby.ErrRewindImpossible)
		}
		return !needsClone
	}
	return killCase{a, pgtest.RamdTask{Rewind: &o}, afterKill, func() { wantFollows(t, a, b, 1) }}
}

// moveCase moves the WAL between the disks first and second, or the data directory, whose name is empty.
func moveCase(from, to string) func(*testing.T) killCase {
	return func(t *testing.T) killCase {
		n := pgtest.NewWithoutRecycledWAL(t)
		disks := map[string]string{"first": pgtest.NewWALDir(t, n, "first"), "second": pgtest.NewWALDir(t, n, "second")}
		succeed(t, n.SystemUser().WriteFile(filepath.Join(n.DataDir(), "pg_wal/archive_status/00000002.history.ready"), nil))
		want := pgtest.WALFiles(t, n)
		succeed(t, n.Data.WALLink.Move(t.Context(), disks[from]))
		checkFiles := func() {
			if diff := cmp.Diff(want, pgtest.WALFiles(t, n)); diff != "" {
				t.Errorf("the files in pg_wal (-want +got):\n%s", diff)
			}
		}
		afterKill := func([]string) bool {
			pgtest.Inspect(t, n)
			checkFiles()
			return true
		}
		return killCase{n, pgtest.RamdTask{MoveWAL: new(disks[to])}, afterKill, func() {
			checkFiles()
			pgtest.CheckOneWALCopy(t, n, disks[to], disks["first"], disks["second"])
			if kept, err := n.Data.Kept.List(); len(kept) > 0 || err != nil {
				t.Errorf("retained files: %v, %v", kept, err)
			}
			n.MustStart(t)
			pgtest.WantError(t, n.Data.WALLink.Move(t.Context(), disks[from]), datadir.ErrRunning)
		}}
	}
}
