// Command packages writes the manual pages and the shell completions of ramd and ramctrl, for the
// packages that "make packages" builds.
package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/ramhq/ram/cmd/internal/ctl"
	"github.com/ramhq/ram/cmd/internal/ramd"
)

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: packages DIRECTORY VERSION DATE")
		os.Exit(2)
	}
	if err := write(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(1)
	}
}

// write generates the files in dir/man and dir/completions. date is in RFC 3339 format. It should be the commit time,
// so that the output is reproducible.
func write(dir, version, date string) error {
	day, err := time.Parse(time.RFC3339, date)
	if err != nil {
		return err
	}
	commands := []*cobra.Command{ctl.Command(), ramd.Command()}
	for _, name := range []string{"man", "completions"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o755); err != nil {
			return err
		}
	}
	for _, c := range commands {
		c.DisableAutoGenTag = true
		header := &doc.GenManHeader{Section: "1", Date: &day, Source: "ram " + version, Manual: "ram"}
		if err := doc.GenManTree(c, header, filepath.Join(dir, "man")); err != nil {
			return err
		}
		file := func(name string) string { return filepath.Join(dir, "completions", name) }
		if err := c.GenBashCompletionFileV2(file(c.Name()), true); err != nil {
			return err
		}
		if err := c.GenZshCompletionFile(file("_" + c.Name())); err != nil {
			return err
		}
		if err := c.GenFishCompletionFile(file(c.Name()+".fish"), true); err != nil {
			return err
		}
	}
	return nil
}
