package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/pg/clock"
)

func (a app) secretsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "secrets",
		Short: "Replace the tokens and passwords of the cluster",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(a.rotateCommand())
	return cmd
}

func (a app) rotateCommand() *cobra.Command {
	var f follow.Flags
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Replace all tokens and passwords that ramd has made",
		Long: `Replace the admin token, the token with which the ramds know each other, and the passwords
of replication and of PostgreSQL's superuser. Do this after a node was removed: its disk
still has the old ones. Writes, replication and open sessions go on. Old and new are both
valid until every node uses the new ones, so all nodes have to be up.

Every ramd writes the new admin token to admin.token in its --data-dir, and beside it ca.crt,
with which clients check the servers. Clients of PostgreSQL can use the old ca.crt for a while,
clients of ramd's HTTP API cannot. The role postgres keeps a password that you have given it.
Tokens of ramctrl token create stay valid; if somebody else may know one, replace it with
ramctrl token rotate. The cluster key, of which a removed host has a copy, is replaced with
ramctrl keygen --rotate.`,
		Example: `  ramctrl secrets rotate`,
		Args:    cobra.NoArgs,
	}
	f.Add(cmd)
	f.AddApprove(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error { return a.rotate(ctx, f) })
	return cmd
}

func (a app) rotate(ctx context.Context, f follow.Flags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	status, err := client.Status(ctx)
	if err != nil {
		return err
	}
	question := fmt.Sprintf(`Replace all tokens and passwords that ramd has made for cluster %s?
Programs elsewhere that have a copy of the admin token need the new one, from admin.token on any host. Those that check ramd with a copy of ca.crt, such as curl, need the new ca.crt at once, and clients of PostgreSQL soon.`, status.Cluster)
	if err := a.Confirm(ctx, question, f.AutoApprove); err != nil {
		return err
	}
	started, err := client.RotateSecrets(ctx, api.RotateSecretsRequest{By: a.Sys.User})
	if err != nil {
		return err
	}
	if client, err = a.ClientWith(started.AdminToken); err != nil {
		return err
	}
	// The leader knows the new token, and the other nodes hear of it now.
	for deadline := time.Now().Add(a.Timing.Election); !f.Detach && time.Now().Before(deadline); {
		_, err := client.Operation(ctx, started.Operation)
		unknown := errors.Is(err, api.ErrUnauthorized) || errors.Is(err, api.ErrUnreachable)
		if !unknown || !clock.Sleep(ctx, a.Timing.Poll) {
			break
		}
	}
	return follow.Operation{Flags: f, ID: started.Operation}.Run(ctx, a.App, client)
}
