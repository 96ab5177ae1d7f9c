package speccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

const defaultSpec = "cluster.hcl"

// specFlags select the spec and set its variables.
type specFlags struct {
	spec     string
	vars     []string
	varFiles []string
}

func (f *specFlags) addVars(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.vars, "var", nil, "set a spec variable as `NAME=VALUE` (repeatable)")
	cmd.Flags().StringArrayVar(&f.varFiles, "var-file", nil, "load variable values from `FILE` (repeatable)")
}

func (f *specFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.spec, "spec", "", "`SPEC` file or directory (RAM_SPEC; default ./cluster.hcl if it exists)")
	f.addVars(cmd)
}

// path returns the spec path from the argument, the flag or the environment, or ./cluster.hcl if it exists. An empty
// path means the current spec.
func (a app) path(f specFlags, args []string) (string, error) {
	if len(args) > 0 && f.spec != "" {
		return "", cli.Usagef("the spec is given twice, as %s and as --spec %s: omit one", args[0], f.spec)
	}
	if len(args) > 0 {
		return args[0], nil
	}
	if path := cmp.Or(f.spec, a.Sys.Env("RAM_SPEC")); path != "" {
		return path, nil
	}
	if _, err := os.Stat(defaultSpec); err == nil {
		return defaultSpec, nil
	}
	return "", nil
}

func (a app) specOptions(path string, f specFlags) specfile.Options {
	return specfile.Options{
		Vars: f.vars, VarFiles: f.varFiles, Root: specfile.WorkTree(path), Stdin: a.Sys.Stdin, LookupEnv: a.Sys.LookupEnv,
	}
}

// load reads a spec and prints its diagnostics to standard error. It returns an error if the spec is invalid. Later
// clients default to the hosts of this spec.
func (a app) load(ctx context.Context, path string, f specFlags) (specfile.Loaded, error) {
	a.UseSpec(path, a.specOptions(path, f))
	loaded, diagnostics, err := specfile.Load(ctx, []string{path}, a.specOptions(path, f))
	if err != nil {
		return loaded, err
	}
	if len(diagnostics) > 0 {
		a.showDiagnostics(diagnostics)
		a.Warn("")
	}
	if diagnostics.HasErrors() {
		return loaded, errors.New("the spec has errors, so nothing was changed: correct the errors above")
	}
	return loaded, nil
}

func (a app) showDiagnostics(ds hclspec.Diagnostics) {
	fmt.Fprint(a.Sys.Stderr, ds.Text(a.Style().Color))
}
