package speccmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

func (a app) validateCommand() *cobra.Command {
	var f specFlags
	cmd := &cobra.Command{
		Use:   "validate [PATH...]",
		Short: "Check specs without asking a cluster",
		Long: `Check specs for every mistake that can be found without a cluster: syntax, unknown
names, wrong types, settings that PostgreSQL or ram refuse. Each finding names the
file, the line and the column, and says what to write instead.

Each PATH is a spec of its own: a file, a directory of *.hcl files, or - for standard
input. Without PATH, ramctrl checks --spec, RAM_SPEC or ./cluster.hcl, whichever it
finds first. Exit code 1 means that a spec has errors; warnings alone give 0.`,
		Example: `  ramctrl validate cluster.hcl
  ramctrl validate examples/*.hcl
  ramctrl validate -o json cluster.hcl | jq '.specs[].diagnostics[]'`,
	}
	f.add(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		return a.validate(ctx, f, args)
	})
	return cmd
}

// validation is validate -o json.
type validation struct {
	Format   int             `json:"format"`
	Valid    bool            `json:"valid"`
	Errors   int             `json:"errors"`
	Warnings int             `json:"warnings"`
	Specs    []validatedSpec `json:"specs"`
}

// validatedSpec is one spec of a validation. Cluster and Digest are empty if it is not valid.
type validatedSpec struct {
	Path        string              `json:"path"`
	Valid       bool                `json:"valid"`
	Cluster     string              `json:"cluster,omitempty"`
	Digest      string              `json:"digest,omitempty"`
	Diagnostics hclspec.Diagnostics `json:"diagnostics"`
	// Error is set when the spec could not be read at all.
	Error string `json:"error,omitempty"`
}

func (a app) validate(ctx context.Context, f specFlags, args []string) error {
	paths, err := a.validatedPaths(f, args)
	if err != nil {
		return err
	}
	result := validation{Format: cli.OutputFormat, Valid: true, Specs: []validatedSpec{}}
	for _, path := range paths {
		v, err := a.validateOne(ctx, path, f)
		result.Valid = result.Valid && v.Valid
		result.Errors += v.Diagnostics.Errors()
		if v.Error != "" {
			result.Errors++
		}
		result.Warnings += v.Diagnostics.Warnings()
		result.Specs = append(result.Specs, v)
		if errors.Is(err, specfile.ErrTooExpensive) || ctx.Err() != nil {
			break // its computation goes on until this process ends
		}
	}
	if a.JSON() {
		err = a.PrintJSON(result)
	} else {
		err = a.showValidation(result)
	}
	if err == nil && !result.Valid {
		err = cli.ExitError
	}
	return err
}

func (a app) validatedPaths(f specFlags, args []string) ([]string, error) {
	if len(args) > 0 && f.spec == "" {
		return args, nil
	}
	path, err := a.path(f, args)
	if err != nil {
		return nil, err
	}
	if path == "" {
		return nil, cli.Usagef("no spec was named, and there is no ./%s: name a file or a directory", defaultSpec)
	}
	return []string{path}, nil
}

func (a app) validateOne(ctx context.Context, path string, f specFlags) (validatedSpec, error) {
	v := validatedSpec{Path: path, Diagnostics: hclspec.Diagnostics{}}
	loaded, findings, err := specfile.Load(ctx, []string{path}, a.specOptions(path, f))
	if err != nil {
		v.Error = err.Error()
		return v, err
	}
	v.Diagnostics = append(v.Diagnostics, findings...)
	if loaded.Spec != nil {
		v.Valid, v.Cluster, v.Digest = true, loaded.Spec.Name, loaded.Spec.PublicDigest()
	}
	return v, nil
}

// showValidation writes findings to standard error, and which specs are valid to standard
// output.
func (a app) showValidation(result validation) error {
	for _, v := range result.Specs {
		if v.Error != "" {
			a.Warn("%s", v.Error)
		}
		if err := v.Diagnostics.Render(a.Sys.Stderr, hclspec.RenderOptions{Color: a.Style().Color}); err != nil {
			return err
		}
		switch {
		case !v.Valid && v.Error == "":
			a.Warn("\n%s is not valid: %s.", v.Path, counted(v.Diagnostics))
		case v.Valid && len(v.Diagnostics) > 0:
			a.Say("%s is valid, with %s: cluster %s.", v.Path, counted(v.Diagnostics), v.Cluster)
		case v.Valid:
			a.Say("%s is valid: cluster %s.", v.Path, v.Cluster)
		}
	}
	return nil
}

func counted(ds hclspec.Diagnostics) string {
	plural := func(n int, noun string) string {
		if n == 1 {
			return "1 " + noun
		}
		return fmt.Sprintf("%d %ss", n, noun)
	}
	switch {
	case ds.Warnings() == 0:
		return plural(ds.Errors(), "error")
	case ds.Errors() == 0:
		return plural(ds.Warnings(), "warning")
	}
	return plural(ds.Errors(), "error") + ", " + plural(ds.Warnings(), "warning")
}
