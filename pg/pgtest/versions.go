package pgtest

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/upgrade"
)

// BinDirOf returns the directory of the programs of a major version, for tests that need more than one. It searches the
// directories in RAM_TEST_BINDIRS, which .ci/install/postgres.sh prints, and then those that distributions use. The
// test is skipped if the version is not installed, and with -short.
func BinDirOf(t testing.TB, major int) string {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, dir := range append(filepath.SplitList(os.Getenv("RAM_TEST_BINDIRS")), "") {
		if found, err := program.Find(dir, major, sysuser.User{}); err == nil {
			return found.Dir
		}
	}
	if !slices.Contains([]int{15, 16, 17, 18}, major) {
		t.Skipf("optional: PostgreSQL %d is not installed; see make test-integration AREA=versions", major)
	}
	t.Skipf("missing: PostgreSQL %d is not in RAM_TEST_BINDIRS; with micromamba, make test-integration installs it", major)
	return ""
}

// UseBinDirs makes Installed return a major version from RAM_TEST_BINDIRS, if it is there and RAM_TEST_BINDIR is not
// set. Tests of major upgrades need that, because the distribution's release may be too new to be upgraded to the other
// versions; see pg.ColumnVersionOption. It must be called before Main.
func UseBinDirs(major int) {
	for _, dir := range filepath.SplitList(os.Getenv("RAM_TEST_BINDIRS")) {
		if binDir() != "" {
			return
		}
		if _, err := program.Find(dir, major, sysuser.User{}); err == nil {
			os.Setenv("RAM_TEST_BINDIR", dir)
		}
	}
}

// AbsentMajor returns a supported major version that is not installed where ramd searches by default.
func AbsentMajor(t testing.TB) int {
	t.Helper()
	for major := pg.OldestKnownMajor; major <= pg.NewestKnownMajor; major++ {
		if _, err := program.Find("", major, sysuser.User{}); err != nil {
			return major
		}
	}
	t.Skip("optional: all versions of PostgreSQL are installed")
	return 0
}

// WithVersion is an option of New that selects a major version. It skips the test as BinDirOf does.
func WithVersion(t testing.TB, major int) func(*instance.Config) {
	t.Helper()
	dir := BinDirOf(t, major)
	return func(c *instance.Config) { c.Major, c.BinDir = major, dir }
}

// UpgradeTask is a call of a method of upgrade.Host.
type UpgradeTask struct {
	Method string
	To     upgrade.Target
	// Bundle is the file from which Link reads the bundle.
	Bundle string
}

// Run calls the method for the data directory of an instance.
func (u UpgradeTask) Run(ctx context.Context, i *instance.Instance) error {
	h := upgrade.New(i.Data)
	switch u.Method {
	case "Convert":
		return h.Convert(ctx, u.To)
	case "Link":
		open := func(context.Context) (io.ReadCloser, error) { return os.Open(u.Bundle) }
		return h.Link(ctx, upgrade.LinkOptions{To: u.To, Open: open})
	case "Revert":
		return h.Revert(ctx)
	case "CleanUp":
		return h.CleanUp()
	}
	return fmt.Errorf("unknown method %s", u.Method)
}

// StartPrimaryOf is like StartPrimary for a major version. It runs initdb, and skips the test as BinDirOf does.
func StartPrimaryOf(t *testing.T, major int, settings ...string) *Node {
	t.Helper()
	n := New(t, "a", WithVersion(t, major))
	if err := n.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: Files(settings...)}); err != nil {
		t.Fatal(err)
	}
	if err := n.MustStart(t).Roles.EnsureReplicationRole(t.Context(), Replicator, ReplicatorPassword); err != nil {
		t.Fatal(err)
	}
	return n
}

// StartStandby clones a primary of any version, and starts the clone as its standby with the slot ram_NAME.
func (n *Node) StartStandby(t *testing.T, name string, settings ...string) *Node {
	t.Helper()
	standby := New(t, name, WithVersion(t, n.Config.Major))
	clone := CloneOptions(t, n)
	clone.Slot, clone.Files = pg.SlotName(name), StandbyFiles(n, pg.SlotName(name))
	clone.Files.Managed += strings.Join(settings, "\n") + "\n"
	if err := n.Slots.CreateSlot(t.Context(), clone.Slot); err != nil {
		t.Fatal(err)
	}
	if err := standby.Clone(t.Context(), clone); err != nil {
		t.Fatal(err)
	}
	return standby.MustStart(t)
}

// AwaitReplay waits until a standby has replayed all WAL that the primary has written so far.
func (n *Node) AwaitReplay(t *testing.T, primary *Node) {
	t.Helper()
	end := primary.SQL(t, "SELECT pg_current_wal_flush_lsn()::text")
	WaitFor(t, "replay up to "+end, func() bool {
		return n.SQL(t, "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text") == "true"
	})
}
