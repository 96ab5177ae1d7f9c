package pgtest

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/upgrade"
)

// BinDirOf returns the directory of the programs of a major version, for tests that need more than one. It searches the
// directories in RAM_TEST_BINDIRS, which .ci/postgres.sh prints, and then those that distributions use. The test is
// skipped if the version is not installed, and with -short.
func BinDirOf(t testing.TB, major int) string {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, dir := range append(filepath.SplitList(os.Getenv("RAM_TEST_BINDIRS")), "") {
		if found, err := program.Find(dir, major, program.User{}); err == nil {
			return found.Dir
		}
	}
	t.Skipf("optional: PostgreSQL %d is not in RAM_TEST_BINDIRS; with micromamba, make test-integration installs 17 and 18",
		major)
	return ""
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
