package standby_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// rewindOptions returns the options for rewinding node n to the primary of term 7.
func rewindOptions(t *testing.T, n, to *pgtest.Node) standby.RewindOptions {
	t.Helper()
	return standby.RewindOptions{
		Source:   pg.Conninfo{"host": "127.0.0.1", "port": strconv.Itoa(to.Config.Port), "user": pg.Superuser},
		Password: pgtest.Password, Generation: pgtest.Inspect(t, n).Generation, Term: 7,
	}
}

// failOver disconnects b, calls diverge, and promotes b, which therefore lacks the writes that diverge made on a.
func failOver(t *testing.T, a, b *pgtest.Node, diverge func()) {
	t.Helper()
	if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
		t.Fatal(err)
	}
	pgtest.Detach(t, b)
	diverge()
	pgtest.Promote(t, b)
	if err := b.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	b.SQL(t, "INSERT INTO public.t VALUES (100)")
}

// wantFollows starts a rewound node and checks that it has the same data as its primary.
func wantFollows(t *testing.T, n, primary *pgtest.Node, generation uint64) {
	t.Helper()
	found := pgtest.Inspect(t, n)
	if found.Rewinding || found.RewoundForTerm != 7 || found.Generation != generation || !found.Standby {
		t.Errorf("the directory is %+v, want a standby of the same generation, rewound for term 7", found)
	}
	mark, _, err := datadir.ReadMarker(sysuser.User{}, n.DataDir())
	if err != nil || mark.Node != n.Config.Name {
		t.Errorf("the marker is %+v, %v; want this node's", mark, err)
	}
	n.SetUpstream(t, primary)
	n.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, n).Receiver.Streaming() })
	primary.SQL(t, "INSERT INTO public.t VALUES (101)")
	end := pgtest.Probe(t, primary).LSN
	pgtest.WaitFor(t, "the standby to catch up", func() bool { return pgtest.Probe(t, n).ReplayLSN >= end })
	const contents = "SELECT string_agg(n::text, ',' ORDER BY n) FROM public.t"
	if got, want := n.SQL(t, contents), primary.SQL(t, contents); got != want || !strings.Contains(got, "100") {
		t.Errorf("the standby has %s, and its primary has %s", got, want)
	}
	if got := pgtest.Probe(t, n).Timeline; got != pgtest.Probe(t, primary).Timeline {
		t.Errorf("the standby is on timeline %d", got)
	}
}

func rewind(t *testing.T, n, to *pgtest.Node) {
	t.Helper()
	if err := n.Rewind(t.Context(), rewindOptions(t, n, to)); err != nil {
		t.Fatal(err)
	}
}

func TestOldPrimaryIsRewound(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, a *pgtest.Node){
		"crashed": func(t *testing.T, a *pgtest.Node) {
			a.SQL(t, "INSERT INTO public.t VALUES (66)")
			pgtest.Crash(t, a)
		},
		"crashed, and another process has its process ID": func(t *testing.T, a *pgtest.Node) {
			a.SQL(t, "INSERT INTO public.t VALUES (66)")
			path := filepath.Join(a.DataDir(), "postmaster.pid")
			lock, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			pgtest.Crash(t, a)
			pgtest.WaitClosed(t, "the server to exit", a.Process.Exited())
			// PostgreSQL checks only whether a process of its own user has the ID.
			_, rest, _ := strings.Cut(string(lock), "\n")
			other := pgtest.OrdinaryProcess(t, a)
			if err := os.WriteFile(path, fmt.Appendf(nil, "%d\n%s", other, rest), 0o644); err != nil {
				t.Fatal(err)
			}
		},
		"crashed after a checkpoint that the standby lacks": func(t *testing.T, a *pgtest.Node) {
			a.SQL(t, "INSERT INTO public.t VALUES (66)")
			a.SQL(t, "CHECKPOINT")
			a.SQL(t, "INSERT INTO public.t VALUES (67)")
			pgtest.Crash(t, a)
		},
		"stopped": func(t *testing.T, a *pgtest.Node) {
			a.SQL(t, "INSERT INTO public.t VALUES (66)")
			a.MustStop(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			before, err := a.Data.Conf.Read()
			if err != nil {
				t.Fatal(err)
			}
			failOver(t, a, b, func() { end(t, a) })
			rewind(t, a, b)
			before.Standby = true
			if got, err := a.Data.Conf.Read(); err != nil || got != before {
				t.Errorf("the configuration has changed: %v, %+v", err, got)
			}
			// The rewind is already complete, so repeating it needs no connection.
			o := rewindOptions(t, a, b)
			o.Source["port"] = "1"
			if err := a.Rewind(t.Context(), o); err != nil {
				t.Errorf("the second Rewind failed: %v", err)
			}
			wantFollows(t, a, b, 1)
			pgtest.NoLeftovers(t, a)
		})
	}
}

func TestFullyReplicatedOldPrimaryNeedsNoRewind(t *testing.T) {
	a, b := pgtest.Pair(t)
	a.MustStop(t)
	failOver(t, a, b, func() {})
	// pg_rewind rejects such a server. An adopted server may be configured like this.
	if err := a.Programs.Run(t.Context(), program.Command{Program: "pg_checksums", Args: []string{"--disable", "-D", a.DataDir()}}); err != nil {
		t.Fatal(err)
	}
	before := pgtest.Inspect(t, a)
	followUnchanged(t, a, b)
	if got := pgtest.Inspect(t, a); got.Checkpoint != before.Checkpoint || got.ControlState != "shut down" {
		t.Errorf("the data directory was modified: %+v", got)
	}
	wantFollows(t, a, b, 1)
}

// A standby has not written the last common checkpoint, so pg_rewind could leave hints of the lost commits (S11).
func TestStandbyAheadOfTheForkIsNotRewound(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, test := range map[string]struct {
		paused bool
		end    func(t *testing.T, c *pgtest.Node)
		state  string
	}{
		"stopped":                            {false, func(t *testing.T, c *pgtest.Node) { c.MustStop(t) }, "shut down in recovery"},
		"stopped, received but not replayed": {true, func(t *testing.T, c *pgtest.Node) { c.MustStop(t) }, "shut down in recovery"},
		"crashed":                            {false, pgtest.Crash, "in archive recovery"},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			if err := a.Slots.CreateSlot(t.Context(), "ram_c"); err != nil {
				t.Fatal(err)
			}
			c := pgtest.New(t, "c")
			o := pgtest.CloneOptions(t, a)
			o.Slot, o.Files, o.Generation = "ram_c", pgtest.StandbyFiles(a, "ram_c"), 3
			if err := c.Clone(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			c.MustStart(t)
			pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, c).Receiver.Streaming() })
			failOver(t, a, b, func() {
				if test.paused {
					c.SQL(t, "SELECT pg_wal_replay_pause()")
				}
				a.SQL(t, "INSERT INTO public.t VALUES (66)")
				end := pgtest.Probe(t, a).LSN
				pgtest.WaitFor(t, "the WAL on c", func() bool {
					s := pgtest.Probe(t, c)
					return s.LSN >= end && (test.paused || s.ReplayLSN >= end)
				})
				test.end(t, c)
				pgtest.Crash(t, a)
			})
			if got := pgtest.Inspect(t, c).ControlState; got != test.state {
				t.Fatalf("the control state is %q", got)
			}
			wantMatch(t, c, b, 0, pg.WALDiffers)
			pgtest.WantError(t, c.Rewind(t.Context(), rewindOptions(t, c, b)), standby.ErrRewindImpossible, "belongs to a standby")
			if got := pgtest.Inspect(t, c); got.Rewinding || got.ControlState != test.state {
				t.Errorf("the data directory is %+v, want it unchanged", got)
			}
		})
	}
}

func TestStandbyThatEndsBeforeTheForkFollows(t *testing.T) {
	a, b := pgtest.Pair(t)
	if err := a.Slots.CreateSlot(t.Context(), "ram_c"); err != nil {
		t.Fatal(err)
	}
	c := pgtest.New(t, "c")
	o := pgtest.CloneOptions(t, a)
	o.Slot, o.Files, o.Generation = "ram_c", pgtest.StandbyFiles(a, "ram_c"), 3
	if err := c.Clone(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	c.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, c).Receiver.Streaming() })
	c.MustStop(t)
	a.SQL(t, "INSERT INTO public.t SELECT generate_series(1000, 9999)")
	end := pgtest.Probe(t, a).LSN
	pgtest.WaitFor(t, "the WAL on b", func() bool { return pgtest.Probe(t, b).ReplayLSN >= end })
	failOver(t, a, b, func() { pgtest.Crash(t, a) })
	followUnchanged(t, c, b)
	wantFollows(t, c, b, 3)
}

// Both standbys have whole segments of a record whose end the primary has not sent.
func TestStandbyFollowsDespiteALargeIncompleteRecord(t *testing.T) {
	a, b := pgtest.Pair(t)
	c := a.StartStandby(t, "c")
	b.MustStop(t)
	c.MustStop(t)
	size := int64(pgtest.Inspect(t, a).SegmentSize)
	first := uint64(pgtest.Probe(t, a).LSN) / uint64(size)
	a.SQL(t, fmt.Sprintf("SELECT pg_logical_emit_message(false, 'filler', repeat('x', %d))::text", 3*size))
	a.SQL(t, "CHECKPOINT") // flushes the record; the slots retain it
	pgtest.Crash(t, a)
	for _, n := range []*pgtest.Node{b, c} {
		for number := first; number <= first+1; number++ {
			name := filepath.Join("pg_wal", pg.SegmentName(1, number, size))
			segment, err := os.ReadFile(filepath.Join(a.DataDir(), name))
			if err := errors.Join(err, n.Data.User.WriteFile(filepath.Join(n.DataDir(), name), segment)); err != nil {
				t.Fatal(err)
			}
		}
	}
	b.MustStart(t)
	failOver(t, a, b, func() {})
	followUnchanged(t, c, b)
	wantFollows(t, c, b, pgtest.Inspect(t, c).Generation)
}

// The recovery before pg_rewind would write a checkpoint before the switchpoint, where the other servers have different
// WAL. pg_rewind would not detect that difference.
func TestPrimaryFromASnapshotBeforeTheForkIsNotRewound(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	snapshot := copyOf(t, a)
	a.SQL(t, "INSERT INTO public.t SELECT generate_series(1000, 9999)")
	end := pgtest.Probe(t, a).LSN
	pgtest.WaitFor(t, "the WAL on b", func() bool { return pgtest.Probe(t, b).ReplayLSN >= end })
	failOver(t, a, b, func() { pgtest.Crash(t, a) })
	crashed := pgtest.Inspect(t, snapshot)
	for range 2 { // the agent repeats the action until the leader has assigned a clone
		err := snapshot.Rewind(t.Context(), rewindOptions(t, snapshot, b))
		pgtest.WantError(t, err, standby.ErrRewindImpossible, "where the primary left timeline 1")
	}
	if now := pgtest.Inspect(t, snapshot); now.Checkpoint != crashed.Checkpoint {
		t.Errorf("the directory has a new checkpoint at %s", now.Checkpoint)
	}
}

// The segments of a timeline that the cluster never had must not outlast the rewind (S11).
func TestRewindRemovesSegmentsOfOtherTimelines(t *testing.T) {
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); a.MustStop(t) })
	// pg_rewind keeps the files that the source has too.
	onSource, onTarget := addStraySegment(t, b, 9), addStraySegment(t, a, 8)
	rewind(t, a, b)
	for _, name := range []string{onSource, onTarget} {
		if _, err := os.Stat(filepath.Join(a.DataDir(), "pg_wal", name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("segment %s: %v, want it removed", name, err)
		}
	}
	wantFollows(t, a, b, 1)
}

// pg_rewind would find no divergence before the first switchpoint, and keep the rows that the primary lacks.
func TestDecreasingSwitchpointsPreventARewind(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	b.Write(t, pgtest.DetachedFiles())
	pgtest.Detach(t, b)
	a.SQL(t, "INSERT INTO public.t VALUES (66)")
	a.MustStop(t)
	pgtest.PromoteBeforeSwitchpoint(t, b)
	pgtest.WantError(t, a.Rewind(t.Context(), rewindOptions(t, a, b)), standby.ErrRewindImpossible, "would return only to")
}

func TestStandbyOnPrimarysTimelineIsNotModified(t *testing.T) {
	a, b := pgtest.Pair(t)
	a.SQL(t, "INSERT INTO public.t VALUES (100)")
	b.MustStop(t)
	before := pgtest.Inspect(t, b)
	followUnchanged(t, b, a)
	if got := pgtest.Inspect(t, b); got.ControlState != before.ControlState || got.Checkpoint != before.Checkpoint {
		t.Errorf("the data directory was modified: %+v", got)
	}
	wantFollows(t, b, a, 2)
}

func TestPermanentRewindErrors(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	removeWAL := func(t *testing.T, n *pgtest.Node, keep int) {
		t.Helper()
		segments, _ := filepath.Glob(filepath.Join(n.DataDir(), "pg_wal", "????????????????????????"))
		if len(segments) <= keep {
			t.Fatalf("there are only %d segments", len(segments))
		}
		for _, path := range segments[:len(segments)-keep] {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	advance := func(t *testing.T, n *pgtest.Node) {
		t.Helper()
		for range 3 {
			n.SQL(t, "INSERT INTO public.t VALUES (66)")
			n.SQL(t, "SELECT pg_switch_wal()")
			n.SQL(t, "CHECKPOINT")
		}
	}
	for name, test := range map[string]struct {
		prepare func(t *testing.T, a, b *pgtest.Node)
		damaged bool
		message string
	}{
		"its own WAL is gone": {func(t *testing.T, a, b *pgtest.Node) {
			failOver(t, a, b, func() { advance(t, a); a.MustStop(t) })
			removeWAL(t, a, 1)
		}, false, "pg_rewind"},
		"the primary's WAL is gone": {func(t *testing.T, a, b *pgtest.Node) {
			failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); a.MustStop(t) })
			advance(t, b)
			removeWAL(t, b, 1)
		}, true, "the primary no longer has the WAL"},
		"neither data checksums nor wal_log_hints": {func(t *testing.T, a, b *pgtest.Node) {
			failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); a.MustStop(t) })
			err := a.Programs.Run(t.Context(), program.Command{Program: "pg_checksums", Args: []string{"--disable", "-D", a.DataDir()}})
			if err != nil {
				t.Fatal(err)
			}
		}, false, "data checksums"},
		"two servers were promoted to the same timeline": {func(t *testing.T, a, b *pgtest.Node) {
			failOver(t, a, b, func() {
				a.MustStop(t)
				a.Write(t, pgtest.DetachedFiles())
				a.MustStart(t)
				pgtest.Promote(t, a)
				a.SQL(t, "INSERT INTO public.t VALUES (66)")
				a.MustStop(t)
			})
			if x, y := pgtest.Inspect(t, a).Timeline, pgtest.Probe(t, b).Timeline; x != y {
				t.Fatalf("the servers are on timelines %d and %d, want the same one", x, y)
			}
		}, false, "has the same number as the primary's"},
		"a clone that was never started": {func(t *testing.T, a, b *pgtest.Node) {
			b.MustStop(t)
			if err := a.Clone(t.Context(), standby.CloneOptions{}); err == nil {
				t.Fatal("a running server was replaced")
			}
			o := pgtest.CloneOptions(t, a)
			o.Generation = 3
			c := pgtest.New(t, "c")
			o.Slot = ""
			if err := c.Clone(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			b.MustStart(t)
			failOver(t, a, b, func() { a.MustStop(t) })
			*a = *c
		}, false, "was never started"},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			test.prepare(t, a, b)
			err := a.Rewind(t.Context(), rewindOptions(t, a, b))
			pgtest.WantError(t, err, standby.ErrRewindImpossible, test.message)
			if got := pgtest.Inspect(t, a).Rewinding; got != test.damaged {
				t.Errorf("Rewinding is %v, want the opposite", got)
			}
		})
	}
}

func TestRetryableRewindErrors(t *testing.T) {
	a, b := pgtest.Pair(t)
	otherCluster := pgtest.New(t, "x")
	if err := otherCluster.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: pgtest.Files()}); err != nil {
		t.Fatal(err)
	}
	otherCluster.MustStart(t)
	pgtest.WantError(t, a.Rewind(t.Context(), rewindOptions(t, a, b)), datadir.ErrRunning, "stop it first")
	failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); pgtest.Crash(t, a) })
	for name, test := range map[string]struct {
		change  func(o *standby.RewindOptions)
		is      error
		message string
	}{
		"unreachable source": {func(o *standby.RewindOptions) { o.Source["port"] = strconv.Itoa(pgtest.FreePort(t)) }, nil, "refused"},
		"wrong password":     {func(o *standby.RewindOptions) { o.Password = "wrong" }, nil, "password authentication failed"},
		"another cluster":    {func(o *standby.RewindOptions) { o.Source["port"] = strconv.Itoa(otherCluster.Config.Port) }, datadir.ErrWrongSystem, "the server at 127.0.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			o := rewindOptions(t, a, b)
			test.change(&o)
			before := pgtest.Inspect(t, a)
			err := a.Rewind(t.Context(), o)
			pgtest.WantError(t, err, test.is, test.message)
			if got := pgtest.Inspect(t, a); got.Rewinding || got.RewoundForTerm != 0 || got.Checkpoint != before.Checkpoint {
				t.Errorf("the data directory was modified: %+v, %+v", got, before)
			}
		})
	}
	t.Run("the password file cannot be written", func(t *testing.T) {
		obstacle := filepath.Join(a.SocketDir(), "rewind-password")
		if err := os.Mkdir(obstacle, 0o700); err != nil {
			t.Fatal(err)
		}
		defer os.Remove(obstacle)
		pgtest.WantError(t, a.Rewind(t.Context(), rewindOptions(t, a, b)), nil, "rewind-password")
		if pgtest.Inspect(t, a).Rewinding {
			t.Error("the directory needs a clone, although pg_rewind has not run")
		}
	})
	rewind(t, a, b)
	wantFollows(t, a, b, 1)
}
