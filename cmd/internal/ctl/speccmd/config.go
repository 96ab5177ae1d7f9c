package speccmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/ramdconf"
	"github.com/ramhq/ram/spec/specfile"
)

func (a app) configCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Make a spec from a ramd.conf of the older ramd",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.importConfigCommand())
	return cmd
}

func (a app) importConfigCommand() *cobra.Command {
	var version int
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Print the spec for a ramd.conf, and what became of each key",
		Long: `Print the spec for an INI file of the older ramd, which works with the extension pgraft. What
became of each of its keys goes to standard error. Secrets in the file are left out: ramd
makes passwords and tokens itself.

The file of one host is enough, because it names the others. Who may connect to PostgreSQL is
not in it: add that as hba. FILE may be -, for standard input.`,
		Example: `  ramctrl config import /etc/ramd.conf > cluster.hcl
  ramctrl config import ramd.conf --postgres-version 16`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.Usagef("config import takes one file")
			}
			return nil
		},
	}
	cmd.Flags().IntVar(&version, "postgres-version", 0, "major `VERSION` of PostgreSQL (default that of the programs or data in the file, or else the newest on this host)")
	cmd.RunE = a.Do(func(_ context.Context, _ *cobra.Command, args []string) error {
		return a.importConfig(args[0], version)
	})
	return cmd
}

// importOutput is config import -o json.
type importOutput struct {
	Format int `json:"format"`
	// Spec is the text of the spec.
	Spec string         `json:"spec"`
	Keys []ramdconf.Key `json:"keys"`
}

func (a app) importConfig(path string, version int) error {
	text, err := a.readConfig(path)
	if err != nil {
		return err
	}
	imported, err := ramdconf.Read(text, version, ramdconf.Installed)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	made := hclspec.Encode(imported.Spec)
	if a.JSON() {
		err = a.PrintJSON(importOutput{cli.OutputFormat, string(made), imported.Keys})
	} else if _, err = a.Sys.Stdout.Write(made); err == nil {
		err = showKeys(a.Sys.Stderr, imported.Keys)
	}
	if err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return a.checkMade(made)
}

func (a app) readConfig(path string) ([]byte, error) {
	if path == specfile.Stdin {
		return io.ReadAll(a.Sys.Stdin)
	}
	return os.ReadFile(path)
}

// showKeys lists what became of the keys, below each other.
func showKeys(out io.Writer, keys []ramdconf.Key) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "KEY\tNOW")
	for _, k := range keys {
		fmt.Fprintf(table, "%s\t%s\n", k, k.Became)
	}
	return table.Flush()
}
