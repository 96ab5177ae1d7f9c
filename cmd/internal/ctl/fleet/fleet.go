// Package fleet runs a command of ramctrl on many clusters: it finds and evaluates their specs in parallel, and
// connects to each cluster through the hosts in its spec.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// Flags select the clusters. Dir is empty if the command applies to a single cluster.
type Flags struct{ Dir, TokensFile string }

// AddDir adds --recursive, for a command that contacts no cluster.
func (f *Flags) AddDir(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.Dir, "recursive", "r", "", "act on every cluster whose spec is under `DIR`")
}

// Add adds --recursive and --tokens-file.
func (f *Flags) Add(cmd *cobra.Command) {
	f.AddDir(cmd)
	cmd.Flags().StringVar(&f.TokensFile, "tokens-file", "",
		"`FILE` with a line \"CLUSTER TOKEN\" for each cluster, for --recursive (RAM_TOKENS_FILE)")
}

// Check returns a usage error if the flags contradict the rest of the command line.
func (f *Flags) Check(cmd *cobra.Command, args []string) error {
	switch {
	case f.Dir == "" && f.TokensFile != "":
		return cli.Usagef("--tokens-file needs --recursive; for one cluster, use --token-file")
	case f.Dir != "" && len(args) > 0:
		return cli.Usagef("--recursive %s selects the specs: omit %s", f.Dir, args[0])
	case f.Dir != "" && (cmd.Flags().Changed("addr") || cmd.Flags().Changed("token-file")):
		return cli.Usagef("--recursive uses the hosts of each spec and --tokens-file: omit --addr and --token-file")
	}
	return nil
}

// Find is [specfile.Find], except that a directory without specs is an error.
func Find(dir string) ([]string, error) {
	paths, err := specfile.Find(dir)
	if err != nil {
		return paths, err
	}
	if len(paths) == 0 {
		return paths, fmt.Errorf("there is no spec in %s or below: no *.hcl file has a cluster block with a name", dir)
	}
	return paths, nil
}

// Spec is one evaluated spec.
type Spec struct {
	Path string
	// Cluster is nil if Err is set or Diagnostics has an error.
	Cluster     *spec.Cluster
	Diagnostics hclspec.Diagnostics
	// Positions is specfile.Loaded.Positions.
	Positions map[string]string
	// Err is set if the spec could not be read or evaluated.
	Err error
}

// Problem returns the error that prevented loading the spec, or nil if Cluster is set. The message can have several
// lines.
func (s Spec) Problem() error {
	if s.Err == nil && s.Cluster == nil {
		return s.Diagnostics
	}
	return s.Err
}

// Load evaluates specs in parallel, and returns them in the order of paths. If opts.Root is empty, the root of each
// spec is its Git work tree. An evaluation that exceeds its limits cannot be stopped and keeps consuming resources, so
// Load then returns an error for each spec whose evaluation has not begun.
func Load(ctx context.Context, paths []string, opts specfile.Options) []Spec {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	return Map(paths, runtime.GOMAXPROCS(0), func(path string) Spec {
		if ctx.Err() != nil {
			return Spec{Path: path, Err: fmt.Errorf("%s was not evaluated: %w", path, context.Cause(ctx))}
		}
		opts := opts
		if opts.Root == "" {
			opts.Root = specfile.WorkTree(path)
		}
		loaded, diagnostics, err := specfile.Load(ctx, []string{path}, opts)
		if errors.Is(err, specfile.ErrTooExpensive) {
			cancel(fmt.Errorf("%s exceeded the limits of an evaluation", path))
		}
		return Spec{Path: path, Cluster: loaded.Spec, Diagnostics: diagnostics, Positions: loaded.Positions, Err: err}
	})
}

// Map returns the results of f for all inputs, in their order. At most limit calls run at a time.
func Map[In, Out any](inputs []In, limit int, f func(In) Out) []Out {
	results := make([]Out, len(inputs))
	var group errgroup.Group
	group.SetLimit(limit)
	for i, input := range inputs {
		group.Go(func() error {
			results[i] = f(input)
			return nil
		})
	}
	_ = group.Wait() // no call returns an error
	return results
}
