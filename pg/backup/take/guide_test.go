package take

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// TestManualRestoreOfAnIncrementalBackup runs the commands of the guide, after the parent has been deleted.
func TestManualRestoreOfAnIncrementalBackup(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, tool := range []string{"age", "jq", "python3", "zstd"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	guide, err := os.ReadFile("../../../examples/guides/reference/manual-restore.md")
	if err != nil {
		t.Fatal(err)
	}
	script := "set -e\n"
	blocks := regexp.MustCompile("(?s)```sh\n((?:cd \\$repository|mkdir -p \\$work)\n.*?)```|\\$ (pg_verifybackup[^\n]*\n)")
	for _, commands := range blocks.FindAllSubmatch(guide, -1) {
		script += string(commands[1]) + string(commands[2])
	}

	s := startPrimary(t)
	fill(t, s)
	s.sql(t, "VACUUM FREEZE") // otherwise the next scan changes every page
	repository, config := newRepository(t, "zstd", true)
	o := options(t, s, repository)
	full, err := Take(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	s.sql(t, "UPDATE large SET md5 = 'changed' WHERE g % 5000 = 0", "DELETE FROM away WHERE g > 500", "CHECKPOINT")
	o.ID, o.Parent = "20270101T000000Z-later", &full
	e, err := Take(t.Context(), o)
	if err != nil || e.Method != backup.MethodPages || e.Added > full.Added/2 {
		t.Fatalf("Take() = %+v, %v; want an incremental backup of at most half the full size", e, err)
	}
	if err := repository.DeleteBackup(t.Context(), full.ID); err != nil {
		t.Fatal(err)
	}

	restored := newServer(t, s.bin)
	if account := owner(t); account != nil {
		script += "chown -R postgres $work\n"
	}
	shell := exec.Command("sh", "-c", script)
	shell.Env = append(os.Environ(), "repository="+strings.TrimPrefix(config.URL, "file://"), "key="+config.KeyFile,
		"id="+e.ID, "work="+filepath.Dir(restored.data()), "PATH="+testenv.BinDir(t)+":"+os.Getenv("PATH"))
	out, err := shell.CombinedOutput()
	if err != nil || !strings.Contains(string(out), ".pack.zst.age: OK") || !strings.Contains(string(out), "successfully verified") {
		t.Fatalf("%v: %s", err, out)
	}
	if contents(t, restored.start(t)) != contents(t, s) {
		t.Error("the tables differ")
	}
}
