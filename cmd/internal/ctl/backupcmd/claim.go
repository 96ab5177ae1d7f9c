package backupcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/reconcile/state"
)

func (a app) claimCommand() *cobra.Command {
	var endIsolation bool
	var repository string
	cmd := &cobra.Command{
		Use:   "claim",
		Short: "Claim the repository of a cluster that no longer exists",
		Long: `A repository is owned by one cluster, and only the owner can write to it. A
cluster that was bootstrapped from a backup can claim the repository once the
original cluster is permanently gone. The previous owner then loses write
access: if it is still running, its WAL archiving fails and its disk fills up.
The claim is rejected if this cluster's WAL conflicts with the archive.

Until the claim, such a cluster is isolated: it runs no archive_command, holds
no endpoint and sends no notifications, because its spec may have those of the
original. If the original still runs, give the copy its own, and use
--end-isolation, which claims no repository.

ramd treats a repository that has been emptied as an unmounted file system. If
you emptied it intentionally, run this command to use it again.`,
		Example: `  ramctrl backup claim
  ramctrl backup claim --repository main --auto-approve`,
		Args: cobra.NoArgs,
	}
	names.AddRepositoryFlag(a.App, cmd, &repository)
	cmd.Flags().BoolVar(&endIsolation, "end-isolation", false, "only end the isolation of a copy")
	cmd.MarkFlagsMutuallyExclusive("end-isolation", "repository")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		if endIsolation {
			return a.endIsolation(ctx, client)
		}
		// The dry run returns the present owner, for the prompt.
		r := api.ClaimRepositoryRequest{Repository: repository, By: a.Sys.User, DryRun: true}
		found, err := api.ClaimRepositoryRoute.Call(ctx, client, r)
		if err != nil {
			return err
		}
		if found.Own {
			return a.Show(found, "Repository "+found.Repository+" already belongs to this cluster.\n"+isolationNote(found, found))
		}
		question := fmt.Sprintf("Repository %s belongs to cluster %q (id %q) since %s.\nClaim it? Continue only if "+
			"that cluster is permanently gone.",
			found.Repository, found.Cluster, found.ClusterID, found.Since.Local().Format("2006-01-02 15:04:05"))
		if found.Isolated {
			question = "The claim also ends the isolation: " + isolationEffect + "\n" + question
		}
		if found.ClusterID == "" {
			question = fmt.Sprintf("Repository %s is empty and belongs to no cluster.\nShould this cluster use it again?", found.Repository)
		}
		if err := a.Confirm(ctx, question); err != nil {
			return err
		}
		r.DryRun = false
		claimed, err := api.ClaimRepositoryRoute.Call(ctx, client, r)
		if err != nil {
			return err
		}
		return a.Show(claimed, "Repository "+claimed.Repository+" now belongs to this cluster.\n"+isolationNote(found, claimed))
	})
	return cmd
}

const isolationEffect = "the cluster uses the archive_command, the endpoint and the notifications of its spec."

// isolationNote returns a line about the isolation, given the responses before and after a claim. It is empty if the
// cluster was not isolated.
func isolationNote(before, after api.ClaimRepositoryResponse) string {
	switch {
	case after.Isolated:
		return "The cluster is still isolated, and so holds no endpoint: " + state.IsolationRemedy + ".\n"
	case before.Isolated:
		return "The isolation has ended: " + isolationEffect + "\n"
	}
	return ""
}

func (a app) endIsolation(ctx context.Context, client *api.Client) error {
	const question = "Use the archive_command, the endpoint and the notifications of the spec?\n" +
		"Continue only if they are not those of another cluster."
	if err := a.Confirm(ctx, question); err != nil {
		return err
	}
	response, err := api.ClaimRepositoryRoute.Call(ctx, client, api.ClaimRepositoryRequest{
		EndIsolation: true, By: a.Sys.User,
	})
	if err != nil {
		return err
	}
	return a.Show(response, "The cluster is not isolated.\n")
}
