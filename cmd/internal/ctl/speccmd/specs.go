package speccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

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

// pathOrNearest is like path, for a command that needs spec files. Its last default is the only spec of the working
// directory, as specfile.FindNearest defines it. It returns an empty path if there is none, and a usage error if there
// are several.
func (a app) pathOrNearest(f specFlags, args []string) (string, error) {
	path, err := a.path(f, args)
	if err != nil || path != "" || a.Sys.WorkDir == "" {
		return path, err
	}
	paths, err := specfile.FindNearest(a.Sys.WorkDir)
	if err != nil || len(paths) == 0 {
		return "", err
	}
	for i := range paths {
		// Messages are clearer with the name of a directory's only file.
		if files, _ := fs.Glob(os.DirFS(paths[i]), "*.hcl"); len(files) == 1 {
			paths[i] = filepath.Join(paths[i], files[0])
		}
		if relative, err := filepath.Rel(a.Sys.WorkDir, paths[i]); err == nil {
			paths[i] = relative
		}
	}
	if len(paths) > 1 {
		return "", cli.Usagef("no spec was given, and there are several: specify one of %s", strings.Join(paths, ", "))
	}
	return paths[0], nil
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
