package backupcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
)

func (a app) claimCommand() *cobra.Command {
	var approve bool
	var repository string
	cmd := &cobra.Command{
		Use:   "claim",
		Short: "Claim the repository of a cluster that no longer exists",
		Long: `A repository is owned by one cluster, and only the owner can write to it. A
cluster that was bootstrapped from a backup can claim the repository once the
original cluster is permanently gone. The previous owner then loses write
access: if it is still running, its WAL archiving fails and its disk fills up.
The claim is rejected if this cluster's WAL conflicts with the archive.

ramd treats a repository that has been emptied as an unmounted file system. If
you emptied it intentionally, run this command to use it again.`,
		Example: `  ramctrl backup claim
  ramctrl backup claim --repository main --auto-approve`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&approve, "auto-approve", false, "skip interactive approval")
	names.AddRepositoryFlag(a.App, cmd, &repository)
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		r := api.ClaimRepositoryRequest{Repository: repository, By: a.Sys.User, DryRun: true}
		found, err := client.ClaimRepository(ctx, r)
		if err != nil {
			return err
		}
		if found.Own {
			return a.Show(found, "Repository "+found.Repository+" already belongs to this cluster.\n")
		}
		question := fmt.Sprintf("Repository %s belongs to cluster %q (id %q) since %s.\nClaim it? Continue only if "+
			"that cluster is permanently gone.",
			found.Repository, found.Cluster, found.ClusterID, found.Since.Local().Format("2006-01-02 15:04:05"))
		if found.ClusterID == "" {
			question = fmt.Sprintf("Repository %s is empty and belongs to no cluster.\nShould this cluster use it again?", found.Repository)
		}
		if err := a.Confirm(ctx, question, approve); err != nil {
			return err
		}
		r.DryRun = false
		if found, err = client.ClaimRepository(ctx, r); err != nil {
			return err
		}
		return a.Show(found, "Repository "+found.Repository+" now belongs to this cluster.\n")
	})
	return cmd
}
