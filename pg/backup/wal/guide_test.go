package wal

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

// TestManualRestoreChoosesABackupThatLeadsToTheLastTimeline runs the commands of the guide.
func TestManualRestoreChoosesABackupThatLeadsToTheLastTimeline(t *testing.T) {
	for _, tool := range []string{"jq", "zstd"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	guide, err := os.ReadFile("../../../examples/guides/reference/manual-restore.md")
	if err != nil {
		t.Fatal(err)
	}
	commands := regexp.MustCompile("(?s)```sh\n(timeline=.*?)```").FindSubmatch(guide)
	if commands == nil {
		t.Fatal("the guide does not choose a timeline")
	}
	// The repository of the test is not encrypted.
	script := `set -e; age() { cat "$4"; }; key=unused; ` + strings.ReplaceAll(string(commands[1]), ".zst.age", ".zst")
	for _, c := range []struct {
		rule, histories, backups string
		backup                   int // index of the backup that must be chosen
		timeline                 pg.Timeline
	}{
		{"the newest backup if there is one timeline", "", "1:2-3 1:8-9", 1, 1},
		{"skips a backup after the switchpoint", "2<1:5", "1:2-3 1:16-17", 0, 2},
		{"skips a backup on a timeline that is not an ancestor", "2<1:5 11<1:4", "1:2-3 2:6-7", 0, 11},
		{"the newest backup on the last timeline", "2<1:5", "1:2-3 1:8-9 2:6-7", 2, 2},
	} {
		t.Run(c.rule, func(t *testing.T) {
			repo := newRepository(t, systemID)
			for timeline, text := range historyTexts(t, c.histories) {
				storeFile(t, repo, timeline.HistoryFileName(), []byte(text))
			}
			storeFile(t, repo, pg.Timeline(20).HistoryFileName(), []byte("# reserved\n"))
			id := func(i int) string { return fmt.Sprintf("2026010%dT020000Z-nightly", i+1) }
			for i, e := range entries(t, c.backups) {
				e.ID, e.Started = id(i), time.Date(2026, 1, i+1, 2, 0, 0, 0, time.UTC)
				if err := openRepository(t, repo).Publish(t.Context(), e); err != nil {
					t.Fatal(err)
				}
			}
			if err := os.Mkdir(filepath.Join(repo, "backups", id(8)), 0o700); err != nil { // an incomplete backup
				t.Fatal(err)
			}
			shell := exec.Command("sh", "-c", script)
			shell.Env = append(os.Environ(), "repository="+repo)
			got, err := shell.CombinedOutput()
			if want := fmt.Sprintf("backup %s, timeline %d\n", id(c.backup), c.timeline); err != nil || string(got) != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		})
	}
}
