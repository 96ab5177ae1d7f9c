package speccmd

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/clustercmd"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

type serviceFlags struct {
	specFlags
	clients []string
	key     string
}

// serviceOutput is the JSON output of add-service.
type serviceOutput struct {
	Format           int    `json:"format"`
	Role             string `json:"role"`
	Database         string `json:"database"`
	Password         string `json:"password"`
	ConnectionString string `json:"connection_string"`
}

func (a app) addServiceCommand() *cobra.Command {
	var f serviceFlags
	cmd := &cobra.Command{
		Use:   "add-service NAME [SPEC]",
		Short: "Add a role, its database and its hba line to your spec files",
		Long: `Add a role NAME with a generated password to your spec files, with a database
NAME that it owns, and a line of hba for each network of its clients. Comments
and formatting are preserved. The cluster is not changed until you apply or
commit the spec.

The command prints the connection string for libpq, including the password.
Save it: the spec has the password only in encrypted form, which only the
cluster can read. For other drivers, see "ramctrl connect dsn".

SPEC is a file or a directory. It defaults to --spec, RAM_SPEC, ./cluster.hcl
or the only spec in the working directory.

ramctrl requests the public key from the cluster, which requires the viewer
role. With --key, no cluster is contacted.`,
		Example: `  ramctrl spec add-service billing orders.hcl >> secrets/billing.uri
  ramctrl spec add-service billing --clients 10.0.1.0/24,10.0.2.0/24`,
		Args: cobra.RangeArgs(1, 2),
	}
	f.add(cmd)
	cmd.Flags().StringSliceVar(&f.clients, "clients", nil, "`NETWORKS` that may connect (default: those of the other services)")
	cmd.Flags().StringVar(&f.key, "key", "", "encrypt for this public `KEY` (default: request it from the cluster)")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		path, err := a.pathOrNearest(f.specFlags, args[1:])
		if err != nil {
			return err
		}
		if path == "" {
			return cli.Usagef("no spec was given, and the working directory has none: " +
				"use ramctrl spec add-service NAME SPEC")
		}
		if !isEditable(path) {
			return cli.Usagef("%q is not a file or directory: specify the existing spec to update", path)
		}
		return a.addService(ctx, args[0], path, f)
	})
	return cmd
}

// isEditable reports whether a path is a regular file or a directory.
func isEditable(path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	return info.Mode().IsRegular() || info.IsDir()
}

func (a app) addService(ctx context.Context, name, path string, f serviceFlags) error {
	loaded, err := a.load(ctx, path, f.specFlags)
	if err != nil {
		return err
	}
	if loaded.Legacy.Spec != nil {
		return fmt.Errorf("%s is a legacy ramd.conf, so nothing was changed: convert it with ramctrl spec import", path)
	}
	service, err := newService(loaded.Spec, name, f.clients)
	if err != nil {
		return err
	}
	cluster, err := a.encryptingCluster(ctx, loaded.Spec, f.key)
	if err != nil {
		return err
	}
	plain := newPassword()
	encrypted, err := password.Encrypt(cluster.PublicKey, plain)
	if err != nil {
		return err
	}
	sources, err := editSources(loaded, service.addTo(loaded.Spec, encrypted), a.evaluator(ctx, path, f.specFlags))
	if err == nil {
		err = checkOnlyAdded(loaded.Sources, sources)
	}
	if err != nil {
		return fmt.Errorf("service %s cannot be added to %s, so nothing was changed: %w. Correct that, or edit the files "+
			"yourself", name, path, err)
	}
	// The password is printed first, so that the spec never has one that was lost.
	uri, err := clustercmd.ServiceURI(a.App, cluster, name, plain)
	if err != nil {
		return err
	}
	if err := a.Show(serviceOutput{cli.OutputFormat, name, name, plain, uri}, uri+"\n"); err != nil {
		return err
	}
	if err := saveAll(loaded.Sources, sources); err != nil {
		return fmt.Errorf("%w; discard the connection string, and run the command again", err)
	}
	a.Warn("Added role and database %s to %s, for clients in %s.", name, path, strings.Join(service.clients, ", "))
	a.Warn("Save the connection string, because its password is not shown again. Then commit or apply the spec.")
	return nil
}

// newPassword returns 192 random bits, in a form that needs no quoting in any connection string.
func newPassword() string {
	random := make([]byte, 24)
	_, _ = rand.Read(random) // it never fails
	return hex.EncodeToString(random)
}

// encryptingCluster returns the spec c with the public key of its cluster, which it requests if key is empty.
func (a app) encryptingCluster(ctx context.Context, c *spec.Cluster, key string) (api.SpecResponse, error) {
	if key != "" {
		return api.SpecResponse{Spec: c, PublicKey: key, TLS: c.ManagesTLS()}, nil
	}
	client, err := a.Client()
	if err != nil {
		return api.SpecResponse{}, err
	}
	current, err := api.SpecRoute.Call(ctx, client)
	switch {
	case err != nil:
		return current, err
	case current.Revision > 0 && current.Spec.Name == spec.LocalCopyName(c.Name):
		return current, fmt.Errorf("ramctrl has reached %s, the local copy, but the password must be encrypted for cluster %s: "+
			"run this in a shell without ramctrl dev env, or use --key; then update the copy with ramctrl dev up",
			current.Spec.Name, c.Name)
	case current.Revision > 0 && current.Spec.Name != c.Name:
		// The spec's cluster could not decrypt the password.
		return current, fmt.Errorf("the spec is for cluster %s, but ramctrl has reached cluster %s: correct --addr, or use --key",
			c.Name, current.Spec.Name)
	case current.PublicKey == "":
		return current, errors.New("the cluster has no key for passwords: add a role with a password_file to the spec instead")
	}
	if current.Revision == 0 {
		current.TLS = c.ManagesTLS()
	}
	current.Spec = c
	return current, nil
}

// checkOnlyAdded returns an error unless each edited source has all the text of the original, in the same order and
// apart from white space.
func checkOnlyAdded(original, edited []hclspec.Source) error {
	for i, source := range original {
		rest := string(edited[i].Text)
		for _, character := range string(source.Text) {
			if unicode.IsSpace(character) {
				continue
			}
			var found bool
			if _, rest, found = strings.Cut(rest, string(character)); !found {
				return fmt.Errorf("an expression or a comment of hba in %s would be lost", source.Name)
			}
		}
	}
	return nil
}

// saveAll writes the edited sources. If one cannot be written, it restores the earlier ones.
func saveAll(original, edited []hclspec.Source) error {
	var undo []specfile.Formatted
	for i, source := range edited {
		err := specfile.Formatted{Path: source.Name, Before: original[i].Text, After: source.Text}.Save()
		if err == nil {
			undo = append(undo, specfile.Formatted{Path: source.Name, Before: source.Text, After: original[i].Text})
			continue
		}
		for _, file := range slices.Backward(undo) {
			err = errors.Join(err, file.Save())
		}
		return err
	}
	return nil
}
