package speccmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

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
		Short: "Bring a spec file up to date with the cluster",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.pullCommand())
	return cmd
}

func (a app) pullCommand() *cobra.Command {
	var f specFlags
	var force bool
	cmd := &cobra.Command{
		Use:   "pull [SPEC]",
		Short: "Write the spec in force into a spec file",
		Long: `Write the spec in force into a spec file, after it was changed in another way: over
REST, in SQL, by ramctrl rollback, or from another copy of the file.

If nodes were added or removed, only their blocks change, and comments and expressions
stay. After other changes, the file gets the text of the revision in force, and the
former text is kept beside it, in a file whose name ends in ~.

SPEC is a file. Without it, ramctrl takes --spec, RAM_SPEC or ./cluster.hcl. A file with
changes that were never applied stays as it is, unless --force is given. Sensitive
values are neither compared nor written.`,
		Example: `  ramctrl spec pull cluster.hcl`,
		Args:    cobra.MaximumNArgs(1),
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&force, "force", false, "replace changes that were never applied, too")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		path, err := a.path(f, args)
		if err != nil {
			return err
		}
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return cli.Usagef("ramctrl spec pull needs the name of a spec file, and %q is none: ramctrl history shows the revisions", path)
		}
		return a.pull(ctx, path, f, force)
	})
	return cmd
}

func (a app) pull(ctx context.Context, path string, f specFlags, force bool) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	inForce, err := client.Spec(ctx)
	if err != nil {
		return err
	}
	if inForce.Revision == 0 {
		return errors.New("no spec has been applied yet, so there is none to pull: ramctrl apply")
	}
	loaded, err := a.load(ctx, path, f)
	if err != nil {
		return err
	}
	if loaded.Older.Spec != nil {
		return fmt.Errorf("%s is a file of the older ramd, so nothing was changed: make a spec from it with ramctrl config import", path)
	}
	digest := loaded.Spec.PublicDigest()
	if digest == inForce.Spec.PublicDigest() {
		a.Say("%s says the same as revision %d, which is in force.", path, inForce.Revision)
		return nil
	}
	history, err := client.History(ctx)
	if err != nil {
		return err
	}
	if !force && !slices.ContainsFunc(history, func(r state.Revision) bool { return r.Digest == digest }) {
		return fmt.Errorf("%s has changes that were never applied, so nothing was changed: ramctrl plan shows them; --force replaces them", path)
	}
	return a.write(ctx, path, f, loaded, inForce)
}

// write puts the spec in force into a file, with as little change of the text as possible.
func (a app) write(ctx context.Context, path string, f specFlags, loaded specfile.Loaded, inForce api.SpecAnswer) error {
	before := loaded.Sources[0].Text
	candidates := [][]byte{
		hclspec.EditNodes(before, inForce.Spec),
		hclspec.WithSensitiveDefaults([]byte(inForce.Source), before),
		hclspec.Encode(withLiterals(inForce.Spec, loaded)),
	}
	for i, text := range candidates {
		if !a.means(ctx, path, f, text, inForce.Spec.PublicDigest()) {
			continue
		}
		if i > 0 {
			// This replaces a link that another user of the directory has made, and does not follow it.
			if err := renameio.WriteFile(path+"~", before, 0o600); err != nil {
				return fmt.Errorf("keep the former text: %w", err)
			}
			a.Warn("The former text of %s is in %s~.", path, path)
		}
		if err := (specfile.Formatted{Path: path, Before: before, After: text}).Save(); err != nil {
			return err
		}
		a.Say("Wrote revision %d into %s.", inForce.Revision, path)
		return nil
	}
	return fmt.Errorf("revision %d cannot be written into %s: see ramctrl history %d", inForce.Revision, path, inForce.Revision)
}

// withLiterals returns a spec in which each value that is sealed only because it looks like a secret has the text from
// the same place in the file. A value that is not a literal there, such as one from env(), must not be written into the
// file, and stays sealed.
func withLiterals(sealed *spec.Cluster, file specfile.Loaded) *spec.Cluster {
	literals := map[string]string{} // by path
	for _, v := range file.Spec.Values() {
		if !v.Marked && bytes.Contains(file.Sources[0].Text, []byte(strconv.Quote(v.Text))) {
			literals[v.Path] = v.Text
		}
	}
	return sealed.MapValues(func(v spec.Value) spec.Value {
		if text, found := literals[v.Path]; found && !v.Marked && spec.IsPlaceholder(v.Text) {
			v.Text = text
		}
		return v
	})
}

// means reports whether a text in the place of a spec file is the spec with a digest.
func (a app) means(ctx context.Context, path string, f specFlags, text []byte, digest string) bool {
	if len(text) == 0 {
		return false
	}
	// It is beside the file, because the text can name other files by their place.
	try, err := os.CreateTemp(filepath.Dir(path), ".ramctrl-*")
	if err != nil {
		return false
	}
	defer os.Remove(try.Name())
	_, err = try.Write(text)
	if err := errors.Join(err, try.Close()); err != nil {
		return false
	}
	read, findings, err := specfile.Load(ctx, []string{try.Name()}, a.specOptions(path, f))
	return err == nil && !findings.HasErrors() && read.Spec.PublicDigest() == digest
}
