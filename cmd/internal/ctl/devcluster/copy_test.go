package devcluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
)

func TestTheCopyRunsNoProgramOfACommit(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	top, err := filepath.EvalSymlinks(t.TempDir())
	must(err)
	must(exec.Command("git", "init", "--quiet", top).Run())
	for _, dir := range []string{"committed", "built"} {
		must(os.Mkdir(filepath.Join(top, dir), 0o755))
		must(testenv.WriteProgram(filepath.Join(top, dir, "postgres"), nil))
		must(os.Symlink(dir, filepath.Join(top, "link-to-"+dir)))
	}
	must(exec.Command("git", "-C", top, "add", "committed").Run())

	built := filepath.Join(top, "built")
	for dir, want := range map[string]string{
		"committed": "", "link-to-committed": "", ".": "", "built": built, "link-to-built": built,
	} {
		original := spec.NewCluster("orders")
		original.Postgres.BinDir = filepath.Join(top, dir)
		copied := copyOf(t.Context(), original, "/dev-dir", &placement{})
		if got := copied.Spec.Postgres.BinDir; got != want {
			t.Errorf("%s: the copy has bin_dir %q, want %q", dir, got, want)
		}
		// Otherwise a spec with only loopback addresses would run the programs.
		if got := copied.IsRequired(); got != (want == "") {
			t.Errorf("%s: IsRequired returns %t", dir, got)
		}
	}
}
