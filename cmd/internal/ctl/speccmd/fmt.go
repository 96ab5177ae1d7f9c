package speccmd

import (
	"context"
	"fmt"

	"github.com/aymanbagabas/go-udiff"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"

	"github.com/ramhq/ram/spec/specfile"
)

type fmtFlags struct{ check, diff bool }

func (a app) fmtCommand() *cobra.Command {
	var f fmtFlags
	cmd := &cobra.Command{
		Use:   "fmt [PATH...]",
		Short: "Rewrite spec files in the canonical format",
		Long: `Rewrite spec files in the canonical format, and print the names of the changed
files. Only indentation, alignment and blank lines are affected.

Each PATH is a file, a directory of *.hcl files, or - to read standard input and
write standard output. The default is the current directory. With --check or
--diff, no files are modified.`,
		Example: `  ramctrl spec fmt
  ramctrl spec fmt --check --diff examples
  ramctrl spec fmt - < cluster.hcl`,
	}
	cmd.Flags().BoolVar(&f.check, "check", false, "do not modify files; exit with 1 if any is not formatted")
	cmd.Flags().BoolVar(&f.diff, "diff", false, "do not modify files; print a diff of the formatting changes")
	cmd.RunE = a.Do(func(_ context.Context, _ *cobra.Command, args []string) error {
		return a.format(f, args)
	})
	return cmd
}

func (a app) format(f fmtFlags, args []string) error {
	if a.JSON() {
		return cli.Usagef("fmt has no JSON output")
	}
	if len(args) == 0 {
		args = []string{"."}
	}
	files, broken, err := specfile.Format(args, specfile.Options{Stdin: a.Sys.Stdin})
	if err != nil {
		return err
	}
	changed := false
	for _, file := range files {
		changed = changed || file.Changed()
		if err := a.showAndSave(f, file); err != nil {
			return err
		}
	}
	if len(broken) > 0 {
		a.showDiagnostics(broken)
		return cli.ExitError
	}
	if f.check && changed {
		return cli.ExitError
	}
	return nil
}

// showAndSave shows the changes to one file, and writes it unless --check or --diff is given.
func (a app) showAndSave(f fmtFlags, file specfile.Formatted) error {
	readOnly := f.check || f.diff
	if file.Path == specfile.Stdin && !readOnly {
		_, err := a.Sys.Stdout.Write(file.After)
		return err
	}
	if !file.Changed() {
		return nil
	}
	if f.diff {
		fmt.Fprint(a.Sys.Stdout, udiff.Unified(file.Path, file.Path+" (formatted)", string(file.Before), string(file.After)))
	} else {
		fmt.Fprintln(a.Sys.Stdout, file.Path)
	}
	if readOnly {
		return nil
	}
	return file.Save()
}
