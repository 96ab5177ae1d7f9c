package ctl

import (
	"bytes"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// help returns the output of ramctrl COMMAND --help.
func help(t *testing.T, command string) string {
	t.Helper()
	var out bytes.Buffer
	a := cli.New(cli.System{Args: strings.Fields(command + " --help"), Stdout: &out, Stderr: &out})
	if code := a.Execute(t.Context(), root(a)); code != 0 {
		t.Fatalf("ramctrl %s --help exits with %d:\n%s", command, code, &out)
	}
	return out.String()
}

func TestHelpListsFewCommands(t *testing.T) {
	const limit = 25
	text := help(t, "")
	listed := regexp.MustCompile(`(?m)^  [a-z-]+ +[A-Z]`).FindAllString(text, -1)
	if len(listed) == 0 || len(listed) > limit {
		t.Errorf("the help lists %d commands, want at most %d; add a subcommand instead:\n%s", len(listed), limit, text)
	}
	if strings.Contains(text, "Additional Commands") {
		t.Errorf("a command has no group; add it to arrangeHelp:\n%s", text)
	}
}

func TestReleasedCommandsRemain(t *testing.T) {
	const released = `apply audit backup bug-report completion dev drift dsn encrypt events example explain failover fmt
		health help history import init keygen log-level logs nodes notify operation pause plan psql reinit release reload
		replication restart resume rollback secrets sessions source spec status switchover takeover token upgrade validate
		version`
	for name := range strings.FieldsSeq(released) {
		if text := help(t, name); !strings.Contains(text, "Usage:\n  ramctrl "+name+" ") {
			t.Errorf("%s has the help of another command:\n%s", name, text)
		}
	}
}

func TestMovedCommandsDifferOnlyInTheirPath(t *testing.T) {
	var compare func(old *cobra.Command, oldPath, path string)
	compare = func(old *cobra.Command, oldPath, path string) {
		want := strings.ReplaceAll(help(t, oldPath), "ramctrl "+oldPath, "ramctrl "+path)
		want = strings.Replace(want, "help for "+old.Name(), "help for "+path[strings.LastIndex(path, " ")+1:], 1)
		if diff := cmp.Diff(want, help(t, path)); diff != "" {
			t.Errorf("%s differs from %s:\n%s", path, oldPath, diff)
		}
		for _, sub := range old.Commands() {
			compare(sub, oldPath+" "+sub.Name(), path+" "+sub.Name())
		}
	}
	for oldName, path := range movedCommands {
		compare(subcommand(Command(), oldName), oldName, path)
	}
}

// hiddenCommand matches an old name after "ramctrl", also on the next line of a comment, in a concatenated string, or in
// a list of arguments.
var hiddenCommand = regexp.MustCompile(`ramctrl(?:[\s"'+,#\x60]|//)*\s["'\x60]?(` +
	strings.Join(slices.Sorted(maps.Keys(movedCommands)), "|") + `)(?:[^\w-]|$)`)

func TestHiddenCommandMatches(t *testing.T) {
	for text, want := range map[string]bool{
		"run ramctrl reinit b":               true,
		"use ramctrl \"+\n\t\t\"token list":  true,
		"// It is set by ramctrl\n// keygen": true,
		"argv: [ramctrl, dsn, --user]":       true,
		"run ramctrl nodes reinit b":         false,
		"ramctrl imports the rules":          false,
	} {
		if got := hiddenCommand.MatchString(text); got != want {
			t.Errorf("%q: got %t, want %t", text, got, want)
		}
	}
}

// This covers messages, help, documents, examples and the Ansible role. Tests may use the old names.
func TestTextsNameOnlyVisibleCommands(t *testing.T) {
	const top = "../../.."
	exempt := []string{".git", "bin", "released", "testdata", "testscripts", "CHANGELOG.md"}
	err := filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isExempt := slices.Contains(exempt, entry.Name()) || strings.HasSuffix(path, "_test.go")
		if isExempt && entry.IsDir() {
			return filepath.SkipDir
		}
		if isExempt || !entry.Type().IsRegular() {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if bytes.IndexByte(text, 0) >= 0 {
			return nil // a binary file
		}
		for _, found := range hiddenCommand.FindAllSubmatch(text, -1) {
			t.Errorf("%s names a hidden command in %q; write ramctrl %s", path, found[0], movedCommands[string(found[1])])
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
