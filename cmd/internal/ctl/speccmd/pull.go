package speccmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/renameio/v2"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

func (a app) specCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "spec",
		Short: "Add a service, format, import or pull specs, show drift, or roll back",
	}
	cmd.AddCommand(a.addServiceCommand(), a.pullCommand())
	return cmd
}

func (a app) pullCommand() *cobra.Command {
	var f specFlags
	var force bool
	cmd := &cobra.Command{
		Use:   "pull [SPEC]",
		Short: "Write the cluster's current spec to your spec files",
		Long: `Update your spec files to match the cluster's current spec. Use this after the
spec was changed through REST, SQL, "ramctrl spec rollback" or another copy of
the files.

Only attributes and blocks that differ are rewritten; comments and other
expressions are preserved. Modules and variable files are never modified: if a
differing block comes from a module or for_each, the command reports it and
writes nothing. If a single-file spec cannot be edited for another reason, it is
replaced with the source of the current revision, and the original is saved with
a ~ suffix.

SPEC is a file or a directory. It defaults to --spec, RAM_SPEC, ./cluster.hcl
or the only spec in the working directory.

A spec with unapplied changes is not modified unless --force is given. Sensitive
values are neither compared nor written.`,
		Example: `  ramctrl spec pull cluster.hcl
  ramctrl spec pull clusters/orders && git diff`,
		Args: cobra.MaximumNArgs(1),
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&force, "force", false, "overwrite local changes that were never applied")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		path, err := a.pathOrNearest(f, args)
		if err != nil {
			return err
		}
		if path == "" {
			return cli.Usagef("no spec was given, and the working directory has none: " +
				"specify the file or directory to update with ramctrl spec pull SPEC")
		}
		if !isEditable(path) {
			return cli.Usagef("%q is not a file or directory: specify the existing spec to update", path)
		}
		return a.pull(ctx, path, f, force)
	})
	return cmd
}

func (a app) pull(ctx context.Context, path string, f specFlags, force bool) error {
	a.UseSpec(path, a.specOptions(path, f))
	client, err := a.Client()
	if err != nil {
		return err
	}
	current, err := api.SpecRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	if current.Revision == 0 {
		return errors.New("no spec has been applied yet, so there is none to pull: ramctrl apply")
	}
	loaded, err := a.load(ctx, path, f)
	if err != nil {
		return err
	}
	if loaded.Legacy.Spec != nil {
		return fmt.Errorf("%s is a legacy ramd.conf, so nothing was changed: convert it with ramctrl spec import", path)
	}
	// PublicDigest ignores sensitive values, which the cluster returns only in encrypted form.
	digest := loaded.Spec.PublicDigest()
	if digest == current.Spec.PublicDigest() {
		a.Info("%s already matches the current revision %d.", path, current.Revision)
		return nil
	}
	history, err := api.HistoryRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	// Files that match an earlier revision can be overwritten without loss.
	if !force && !slices.ContainsFunc(history, func(r state.Revision) bool { return r.Digest == digest }) {
		return fmt.Errorf("%s has changes that were never applied, so nothing was changed: ramctrl plan shows them; "+
			"--force replaces them", path)
	}
	return a.write(ctx, path, f, loaded, current)
}

// evaluator returns a function that evaluates the spec at path as if its files had the given text.
func (a app) evaluator(ctx context.Context, path string, f specFlags) func([]hclspec.Source) (*spec.Cluster, error) {
	return func(sources []hclspec.Source) (*spec.Cluster, error) {
		opts := a.specOptions(path, f)
		opts.Overlay = map[string][]byte{}
		for _, source := range sources {
			opts.Overlay[source.Name] = source.Text
		}
		edited, diagnostics, err := specfile.Load(ctx, []string{path}, opts)
		if err != nil {
			return edited.Spec, err
		}
		if edited.Spec == nil {
			return edited.Spec, fmt.Errorf("the result would be invalid: %s", diagnostics.First())
		}
		return edited.Spec, nil
	}
}

// write updates the files to match the current spec, and changes as little of their text as possible.
func (a app) write(ctx context.Context, path string, f specFlags, loaded specfile.Loaded, current api.SpecResponse) error {
	evaluate := a.evaluator(ctx, path, f)
	sources, err := editSources(loaded, current.Spec, evaluate)
	isSingleFile := len(loaded.Sources) == 1 && len(loaded.Modules) == 0
	if err != nil && !errors.Is(err, hclspec.ErrGenerated) && isSingleFile {
		// The file cannot be edited in place, so it is replaced as a whole.
		only := loaded.Sources[0]
		// The stored source omits the defaults of sensitive variables, so they are taken from the local file.
		sources = []hclspec.Source{{Name: only.Name, Text: hclspec.WithSensitiveDefaults([]byte(current.Source), only.Text)}}
		if c, _ := evaluate(sources); c != nil && c.PublicDigest() == current.Spec.PublicDigest() {
			// If another user has placed a symbolic link at this path, renameio replaces the link instead of following
			// it.
			if err = renameio.WriteFile(only.Name+"~", only.Text, 0o600); err == nil {
				a.Warn("The previous content of %s is in %[1]s~.", only.Name)
			}
		}
	}
	if err != nil {
		return fmt.Errorf("revision %d cannot be written into %s: %w. Edit the files yourself; ramctrl plan %[2]s shows the differences",
			current.Revision, path, err)
	}
	for i, source := range sources {
		file := specfile.Formatted{Path: source.Name, Before: loaded.Sources[i].Text, After: source.Text}
		if err := file.Save(); err != nil {
			return err
		}
		if file.Changed() {
			a.Info("Wrote revision %d into %s.", current.Revision, source.Name)
		}
	}
	return nil
}

// editSources returns the files of a spec, edited so that they evaluate to want.
func editSources(
	loaded specfile.Loaded, want *spec.Cluster, evaluate func([]hclspec.Source) (*spec.Cluster, error),
) (sources []hclspec.Source, err error) {
	sources, have := loaded.Sources, loaded.Spec
	for range 2 { // a default that depends on a changed value needs a second pass; see hclspec.Edit
		if sources, err = hclspec.Edit(sources, have, want); err != nil {
			return nil, err
		}
		if have, err = evaluate(sources); err != nil || have.PublicDigest() == want.PublicDigest() {
			return sources, err
		}
	}
	return nil, errors.New("editing does not produce the same spec")
}
