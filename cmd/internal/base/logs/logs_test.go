package logs

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

// open returns a log, and a function that returns the lines written to standard error.
func open(t *testing.T, o Options) (l *Log, written func() []string) {
	t.Helper()
	stderr, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stderr.Close() })
	if l, err = Open(stderr, o); err != nil {
		t.Fatal(err)
	}
	return l, func() []string { return lines(t, stderr.Name()) }
}

func lines(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func TestLinesHaveTimestampLevelComponentAndMessage(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ramd.log")
	l, written := open(t, Options{Format: "json", Level: "info", File: file})
	raft := l.OfNode("a").Component(Raft)
	raft.Warn().Int("term", 7).Msg("no leader")
	for _, got := range [][]string{written(), lines(t, file)} {
		var line struct {
			Timestamp                       time.Time
			Level, Component, Node, Message string
			Term                            int
		}
		if err := json.Unmarshal([]byte(got[0]), &line); err != nil || len(got) != 1 {
			t.Fatalf("want one line of JSON, got error %v and lines %q", err, got)
		}
		if line.Level != "warn" || line.Component != "raft" || line.Node != "a" || line.Message != "no leader" || line.Term != 7 || time.Since(line.Timestamp) > time.Hour {
			t.Errorf("got %+v, want a recent warning of raft on node a with term 7", line)
		}
	}
}

func TestTextBeginsWithTheTime(t *testing.T) {
	l, written := open(t, Options{Format: "text", Level: "info"})
	daemon := l.Component(Daemon)
	daemon.Info().Msg("ramd starts")
	got := written()[0]
	if _, err := time.Parse("2006-01-02 15:04:05.000", got[:min(len(got), 23)]); err != nil || !strings.HasSuffix(got, " INF ramd starts component=daemon") {
		t.Errorf("want a time followed by the message, got error %v and line %q", err, got)
	}
}

func TestLevelsOfComponents(t *testing.T) {
	l, written := open(t, Options{Format: "json", Level: "INFO"})
	raft, agent := l.Component(Raft), l.Component(Agent)
	output := func() string {
		before := len(written())
		raft.Debug().Msg("raft debug")
		raft.Info().Msg("raft info")
		agent.Debug().Msg("agent debug")
		agent.Info().Msg("agent info")
		var all []string
		for _, line := range written()[before:] {
			_, message, _ := strings.Cut(line, `"message":"`)
			all = append(all, strings.TrimSuffix(message, `"}`))
		}
		return strings.Join(all, ", ")
	}
	agent.Info().Msg("the first line")
	for _, step := range []struct{ component, level, want string }{
		{"raft", "debug", "raft debug, raft info, agent info"},
		{"", "warning", ""},
		{"raft", "info", "raft info"},
		{"raft", "default", ""},
		{"", "default", "raft info, agent info"},
	} {
		if err := l.Set(step.component, step.level); err != nil {
			t.Fatal(err)
		}
		if got := output(); got != step.want {
			t.Errorf("after %+v: %s", step, got)
		}
	}
	for _, wrong := range [][2]string{{"rat", "info"}, {"raft", "loud"}, {"", ""}} {
		if l.Set(wrong[0], wrong[1]) == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}

func TestLogFileIsReopened(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ramd.log")
	l, _ := open(t, Options{Format: "json", Level: "info", File: file})
	daemon := l.Component(Daemon)
	daemon.Info().Msg("first")
	if err := os.Rename(file, file+".1"); err != nil {
		t.Fatal(err)
	}
	daemon.Info().Msg("second")
	if err := l.Reopen(); err != nil {
		t.Fatal(err)
	}
	daemon.Info().Msg("third")
	if old, now := lines(t, file+".1"), lines(t, file); len(old) != 2 || len(now) != 1 || !strings.Contains(now[0], "third") {
		t.Errorf("the renamed file has %q and the new file has %q, want two lines and one line", old, now)
	}
	// Logging continues if the directory is deleted.
	if err := os.RemoveAll(filepath.Dir(file)); err != nil {
		t.Fatal(err)
	}
	if err := l.Reopen(); err == nil || !strings.Contains(err.Error(), "--log-file") {
		t.Errorf("Reopen() = %v, want an error that names --log-file", err)
	}
	daemon.Info().Msg("fourth")
}

func TestSymlinkOfAnotherUserIsNotFollowed(t *testing.T) {
	link := filepath.Join(t.TempDir(), "ramd.log")
	if err := os.Symlink(link+".target", link); err != nil {
		t.Fatal(err)
	}
	own, err := openFile(link)
	if err != nil {
		t.Fatal(err)
	}
	defer own.open.Close()
	if err := os.Lchown(link, 1, 1); err != nil {
		t.Skip("changing the owner of a link requires root")
	}
	if err := own.reopen(); err == nil {
		t.Error("the log followed another user's symbolic link")
	}
}

func TestSensitiveValuesAreRemovedFromFields(t *testing.T) {
	l, written := open(t, Options{Format: "json", Level: "info"})
	log := l.OfNode("a").Component(Agent)
	redactor := spec.NewRedactor([]spec.Value{{Text: `MAR"KER`, Marked: true}, {Text: "5432", Marked: true}})
	l.Redact(func() *spec.Redactor { return redactor })
	log.Warn().Str("error", `no file MAR"KER`).Strs("list", []string{`MAR"KER`}).Int("port", 5432).Msg("failed")
	line := written()[0]
	if strings.Contains(line, "KER") || !strings.Contains(line, "no file (sensitive)") || !json.Valid([]byte(line)) {
		t.Error(line)
	}
}
