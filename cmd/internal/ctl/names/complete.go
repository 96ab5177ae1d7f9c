// Package names provides shell completion and validation for arguments that name nodes, repositories, backups and
// operations.
package names

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// completionTimeout limits the requests made for one completion.
const completionTimeout = 2 * time.Second

// Source fetches the possible values of an argument from the cluster. A value may be followed by a tab and a
// description.
type Source func(context.Context, *api.Client) ([]string, error)

// CompleteFlag completes a flag with the values of a source.
func CompleteFlag(a *cli.App, cmd *cobra.Command, flag string, from Source) {
	// This fails only if the flag is not defined.
	_ = cmd.RegisterFlagCompletionFunc(flag, func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return complete(a, cmd, from, nil)
	})
}

// CompleteSpecFlag completes a flag with names from the applied spec.
func CompleteSpecFlag(a *cli.App, cmd *cobra.Command, flag string, names func(*spec.Cluster) []string) {
	CompleteFlag(a, cmd, flag, FromSpec(names))
}

// FromSpec returns a [Source] of names from the applied spec.
func FromSpec(names func(*spec.Cluster) []string) Source {
	return func(ctx context.Context, client *api.Client) ([]string, error) {
		resp, err := Applied(ctx, client)
		if err != nil {
			return nil, err
		}
		return names(resp.Spec), nil
	}
}

// CompleteArgs completes up to maxArgs arguments; zero means any number.
func CompleteArgs(a *cli.App, maxArgs int, from Source) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if maxArgs > 0 && len(args) >= maxArgs {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return complete(a, cmd, from, args)
	}
}

// complete returns the values of the source, except those in present. After an error it returns no values and prints
// nothing.
func complete(a *cli.App, cmd *cobra.Command, from Source, present []string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmp.Or(cmd.Context(), context.Background()), completionTimeout)
	defer cancel()
	client, err := a.Client()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	list, err := from(ctx, client)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	list = slices.DeleteFunc(list, func(text string) bool {
		word, _, _ := strings.Cut(text, "\t")
		return slices.Contains(present, word)
	})
	return list, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
}

// Applied fetches the current spec. It returns an error if the request fails or no spec has been applied.
func Applied(ctx context.Context, client *api.Client) (api.SpecResponse, error) {
	resp, err := api.SpecRoute.Call(ctx, client)
	if err != nil {
		return resp, err
	}
	if resp.Spec == nil || resp.Revision == 0 {
		return resp, errors.New("no spec has been applied yet: apply one with ramctrl apply")
	}
	return resp, nil
}

// Repositories returns the names of the repositories of a spec.
func Repositories(c *spec.Cluster) []string {
	var names []string
	for _, r := range c.Repositories {
		names = append(names, r.Name)
	}
	return names
}

// BackupBlocks returns the names of the backup blocks of a spec.
func BackupBlocks(c *spec.Cluster) []string {
	var names []string
	for _, b := range c.Backups {
		names = append(names, b.Name)
	}
	return names
}

// DataNodes returns the names of all nodes except witnesses.
func DataNodes(c *spec.Cluster) []string {
	var names []string
	for _, n := range c.Nodes {
		if n.HasData() {
			names = append(names, n.Name)
		}
	}
	return names
}

// BackupIDs is a [Source] of the IDs of all backups, newest first.
func BackupIDs(ctx context.Context, client *api.Client) ([]string, error) {
	// The empty name selects all repositories.
	list, err := client.Backups(ctx, "")
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(list, func(a, b api.BackupInfo) int { return b.Finished.Compare(a.Finished) })
	var ids []string
	for _, b := range list {
		about := render.Age(time.Since(b.Finished)) + " old, " + b.Size.Human()
		if b.Unauthenticated {
			about = "not authentic, " + about
		}
		if b.Invalid != "" {
			about = "broken, " + about
		}
		ids = append(ids, b.ID+"\t"+about)
	}
	return ids, nil
}

// BackupIDsOrLatest is like [BackupIDs], but prepends "latest" if there is any backup.
func BackupIDsOrLatest(ctx context.Context, client *api.Client) ([]string, error) {
	ids, err := BackupIDs(ctx, client)
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	return append([]string{state.BackupLatest + "\tthe newest"}, ids...), nil
}

// Operations is a [Source] of the IDs of all operations, newest first.
func Operations(ctx context.Context, client *api.Client) (list []string, err error) {
	operations, err := api.OperationsRoute.Call(ctx, client)
	for _, op := range slices.Backward(operations) {
		list = append(list, fmt.Sprintf("%d\t%s", op.ID, op.Summary))
	}
	return list, err
}
