package speccmd

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/specimport"
	"github.com/ramhq/ram/spec/hclspec"
)

type importFlags struct {
	name, dynamic string
	version       int
	objects       bool
}

func (a app) importCommand() *cobra.Command {
	var f importFlags
	cmd := &cobra.Command{
		Use:   "import CONNINFO | FILE...",
		Short: "Generate a spec from an existing PostgreSQL cluster",
		Long: `Generate a spec from running PostgreSQL servers, so that ram can adopt them. The
servers are not modified.

CONNINFO is a libpq connection string with one or more hosts and a superuser.
ramctrl discovers the other servers through replication, and connects to them as
the same user.

For a Patroni cluster, pass the Patroni configuration FILE of one host; ramctrl
queries Patroni and the servers for the rest. If they are unreachable, pass the
files of all hosts, and the output of "patronictl show-config" with --dynamic.

The spec contains the current parameters and pg_hba.conf rules. Comments record
the origin of each, and explain anything that could not be imported. Passwords
are never included.

If FILE is the ramd.conf of any one host of the legacy, pgraft-based ramd, the
spec describes a new cluster instead, and the mapping of each key is printed to
standard error. That file has no client authentication rules; add yours to the
spec's hba attribute. Use - as FILE to read standard input.

With --objects, ramctrl instead prints the role and database blocks of one
server, with its schemas, extensions, grants and publications. Add them to the
cluster block. The blocks grant nothing new, and notes name what they omit.`,
		Example: `  ramctrl spec import "host=10.0.0.11 user=postgres" > orders.hcl
  ramctrl spec import postgresql://postgres@10.0.0.11,10.0.0.12/ --name orders
  ramctrl spec import --objects "host=10.0.0.11 user=postgres"
  ramctrl spec import /etc/patroni/config.yml > orders.hcl
  ramctrl spec import a/config.yml b/config.yml --dynamic show-config.yml
  ramctrl spec import /etc/ramd.conf > orders.hcl`,
		Args: func(_ *cobra.Command, args []string) error {
			switch {
			case len(args) == 0:
				return cli.Usagef("import takes a connection string in quotes, such as \"host=10.0.0.11 " +
					"user=postgres\", Patroni configuration files, or a legacy ramd.conf")
			case len(args) > 1 && specimport.IsConninfo(args[0]):
				return cli.Usagef("import takes one connection string: put it in quotes, and separate hosts with commas")
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&f.name, "name", "", "`NAME` of the cluster in the spec (default: derived from cluster_name)")
	cmd.Flags().StringVar(&f.dynamic, "dynamic", "", "`FILE` with the output of patronictl show-config (default: query Patroni)")
	cmd.Flags().IntVar(&f.version, "postgres-version", 0, "PostgreSQL major `VERSION`, if the files do not specify it")
	cmd.Flags().BoolVar(&f.objects, "objects", false, "print the role and database blocks of a server")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		if f.objects {
			return a.importObjects(ctx, args[0])
		}
		if !specimport.IsConninfo(args[0]) {
			return a.importFiles(ctx, args, f)
		}
		draft, err := specimport.FromServers(ctx, args[0], f.name)
		if err != nil {
			return err
		}
		return a.showDraft(draft)
	})
	return cmd
}

// objectsOutput is the JSON output of import --objects.
type objectsOutput struct {
	Format int `json:"format"`
	// Blocks is the text of the role and database blocks.
	Blocks string `json:"blocks"`
	// Notes describe what the blocks cannot express.
	Notes []string `json:"notes"`
}

func (a app) importObjects(ctx context.Context, conninfo string) error {
	if !specimport.IsConninfo(conninfo) {
		return cli.Usagef("import --objects takes a connection string, such as \"host=10.0.0.11 user=postgres\"")
	}
	blocks, notes, err := specimport.Objects(ctx, conninfo)
	if err != nil {
		return err
	}
	if a.JSON() {
		return a.PrintJSON(objectsOutput{cli.OutputFormat, string(blocks), append([]string{}, notes...)})
	}
	for _, note := range notes {
		a.Warn("Note: %s.", note)
	}
	_, err = a.Sys.Stdout.Write(blocks)
	return err
}

// importFiles generates a spec from Patroni configuration files or a legacy ramd.conf.
func (a app) importFiles(ctx context.Context, paths []string, f importFlags) error {
	p := specimport.Patroni{ReadFile: os.ReadFile, Transport: transport.NewExternal()}
	for _, path := range paths {
		text, err := a.readConfig(path)
		if err != nil {
			return fmt.Errorf("%w; a connection string has the form \"host=10.0.0.11 user=postgres\"", err)
		}
		if len(paths) == 1 && isLegacyConfig(path, text) {
			return a.importConfig(path, text, f.version)
		}
		p.Members = append(p.Members, specimport.File{Name: path, Text: text})
	}
	if f.dynamic != "" {
		text, err := a.readConfig(f.dynamic)
		if err != nil {
			return err
		}
		p.Dynamic = &specimport.File{Name: f.dynamic, Text: text}
	}
	draft, err := specimport.FromPatroni(ctx, p, f.version, f.name)
	if err != nil {
		return err
	}
	return a.showDraft(draft)
}

// draftOutput is the JSON output of import.
type draftOutput struct {
	Format int `json:"format"`
	// Spec is the text of the spec.
	Spec    string               `json:"spec"`
	LeftOut []specimport.LeftOut `json:"left_out"`
	// Missing lists the servers that could not be read, with the reasons.
	Missing []string `json:"missing"`
}

// showDraft writes the spec to standard output and warnings to standard error.
func (a app) showDraft(draft specimport.Draft) error {
	text := draft.Text()
	var err error
	if a.JSON() {
		err = a.PrintJSON(draftOutput{cli.OutputFormat, string(text), append([]specimport.LeftOut{},
			draft.LeftOut...), append([]string{}, draft.Missing...)})
	} else {
		_, err = a.Sys.Stdout.Write(text)
	}
	if err != nil {
		return fmt.Errorf("could not write output: %w", err)
	}
	for _, reason := range draft.Missing {
		a.Warn("Not read: %s", reason)
	}
	if len(draft.LeftOut) > 0 {
		a.Warn("Some of the configuration was not imported: see the \"Left out\" comments in the spec.")
	}
	return a.validateGenerated(text)
}

// validateGenerated validates a generated spec and prints its diagnostics.
func (a app) validateGenerated(text []byte) error {
	_, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "the spec", Text: text}}, hclspec.Options{})
	if len(diagnostics) > 0 {
		fmt.Fprintln(a.Sys.Stderr)
		a.showDiagnostics(diagnostics)
	}
	if diagnostics.HasErrors() {
		return errors.New("the spec needs corrections before it can be used")
	}
	return nil
}
