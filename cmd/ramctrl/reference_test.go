package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl"
	"github.com/ramhq/ram/cmd/internal/ramd"
)

// The page is testdata/commands.md, with the commands of a program in place of each line "TABLE PROGRAM".
func TestTheReferenceListsTheCommands(t *testing.T) {
	frame, err := os.ReadFile("testdata/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	want := string(frame)
	for _, program := range []*cobra.Command{ctl.Command(), ramd.Command()} {
		table := "| command | purpose |\n|---|---|\n" + commandRows(program)
		want = strings.Replace(want, "TABLE "+program.Name()+"\n", table, 1)
	}
	path := filepath.Join(top, "examples/guides/reference/commands.md")
	if updating() {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("run make golden (-help +reference):\n%s", diff)
	}
}

// commandRows returns a row of a Markdown table for each visible command below parent.
func commandRows(parent *cobra.Command) string {
	var rows strings.Builder
	for _, cmd := range parent.Commands() {
		if !cmd.IsAvailableCommand() {
			continue
		}
		fmt.Fprintf(&rows, "| `%s` | %s |\n", cmd.CommandPath(), cmd.Short)
		rows.WriteString(commandRows(cmd))
	}
	return rows.String()
}
