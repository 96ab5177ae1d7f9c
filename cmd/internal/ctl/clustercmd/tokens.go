package clustercmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

func (a app) tokenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Manage API tokens",
		Long: `Create, list, rotate and revoke API tokens. Each token has one of these roles:

  viewer     read everything except credentials
  operator   also switch over, restart, reload, reinitialize, pause and back up
  admin      also change the spec, restore, delete, read credentials and
             manage tokens

The cluster stores only a hash of each token. These commands require the admin
role, which the admin.token in each ramd data directory has.`,
	}
	cmd.AddCommand(a.tokenCreateCommand(), a.tokenListCommand(), a.tokenRotateCommand(), a.tokenRevokeCommand())
	return cmd
}

// days is a duration flag that also accepts the suffix "d".
type days time.Duration

// Set implements pflag.Value.
func (d *days) Set(text string) error {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		if n, err := strconv.ParseUint(number, 10, 16); err == nil {
			*d = days(time.Duration(n) * 24 * time.Hour)
			return nil
		}
	}
	duration, err := time.ParseDuration(text)
	if err != nil || duration < 0 {
		return fmt.Errorf("%q is not a duration such as 90d, 12h or 30m", text)
	}
	*d = days(duration)
	return nil
}

// String implements pflag.Value.
func (d *days) String() string {
	switch {
	case *d == 0:
		return ""
	case time.Duration(*d)%(24*time.Hour) == 0:
		return fmt.Sprintf("%dd", time.Duration(*d)/(24*time.Hour))
	}
	return spec.Duration(*d).String()
}

// Type implements pflag.Value.
func (d *days) Type() string { return "duration" }

func (a app) tokenCreateCommand() *cobra.Command {
	var role string
	var expires days
	cmd := &cobra.Command{
		Use:   "create NAME --role ROLE",
		Short: "Create a token",
		Long: `Create a token and print it to standard output. It cannot be shown again. Save
it to a file readable only by its user, and pass that file with --token-file or
RAM_TOKEN_FILE.

The token name appears in the audit log, so create a separate token for each
user and application. These tokens are not affected by "ramctrl secrets rotate".`,
		Example: `  (umask 077; ramctrl secrets token create grafana --role viewer > grafana.token)
  ramctrl secrets token create ann --role operator --expires 90d`,
		Args: cli.OneArg,
	}
	cmd.Flags().StringVar(&role, "role", "", "`ROLE` of the token: viewer, operator or admin")
	cmd.Flags().Var(&expires, "expires", "`TIME` until the token expires, such as 90d (default: never)")
	_ = cmd.MarkFlagRequired("role") // fails only if the flag is not defined
	_ = cmd.RegisterFlagCompletionFunc("role", cobra.FixedCompletions([]string{"viewer", "operator", "admin"},
		cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder))
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		created, err := api.CreateTokenRoute.Call(ctx, client, api.CreateTokenRequest{
			Name: args[0], Role: access.Role(role),
			ValidFor: spec.Duration(expires), By: a.Sys.User,
		})
		if err != nil {
			return err
		}
		return a.printToken(created)
	})
	return cmd
}

// tokenOutput is the JSON output of token create and token rotate.
type tokenOutput struct {
	Format int `json:"format"`
	api.TokenResponse
}

// printToken writes only the token to standard output, which may be a file.
func (a app) printToken(created api.TokenResponse) error {
	a.Warn("%s", render.CreatedToken(created, a.Style()))
	return a.Show(tokenOutput{cli.OutputFormat, created}, created.Token+"\n")
}

func (a app) tokenListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List tokens and their roles",
		Example: `  ramctrl secrets token list`,
		Args:    cobra.NoArgs,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		tokens, err := api.TokensRoute.Call(ctx, client)
		if err != nil {
			return err
		}
		return a.Show(cli.List("tokens", tokens), render.Tokens(tokens, a.Style()))
	})
	return cmd
}

func (a app) tokenRotateCommand() *cobra.Command {
	keepOld := days(24 * time.Hour)
	cmd := &cobra.Command{
		Use:   "rotate NAME",
		Short: "Replace a token, keeping its name and role",
		Long: `Create and print a new token with the same name and role. The old token stays
valid for the grace period set by --keep-old, one day by default. If the old
token may be compromised, use --keep-old 0s to revoke it immediately. The new
token has the same lifetime as the original.`,
		Example: `  ramctrl secrets token rotate ann
  ramctrl secrets token rotate grafana --keep-old 0s > grafana.token`,
		Args:              cli.OneArg,
		ValidArgsFunction: names.CompleteArgs(a.App, 1, tokenNames),
	}
	cmd.Flags().Var(&keepOld, "keep-old", "`TIME` for which the old token stays valid")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		created, err := api.RotateTokenRoute.Call(ctx, client, api.RotateTokenRequest{
			Name: args[0], KeepOld: spec.Duration(keepOld), By: a.Sys.User,
		})
		if err != nil {
			return err
		}
		return a.printToken(created)
	})
	return cmd
}

// tokenNames returns the names of all tokens except the built-in admin token.
func tokenNames(ctx context.Context, client *api.Client) ([]string, error) {
	tokens, err := api.TokensRoute.Call(ctx, client)
	var list []string
	for _, t := range tokens {
		if t.Name != access.AdminToken {
			list = append(list, t.Name+"\t"+string(t.Role))
		}
	}
	return list, err
}

func (a app) tokenRevokeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "revoke NAME",
		Short:             "Revoke a token",
		Long:              `Revoke a token immediately. If it was rotated, the old token is revoked too.`,
		Example:           `  ramctrl secrets token revoke ann`,
		Args:              cli.OneArg,
		ValidArgsFunction: names.CompleteArgs(a.App, 1, tokenNames),
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		if err := api.RevokeTokenRoute.Call(ctx, client, api.RevokeTokenRequest{
			Name: args[0], By: a.Sys.User,
		}); err != nil {
			return err
		}
		a.Info("Token %s is no longer valid.", args[0])
		return a.PrintResult(revokedOutput{cli.OutputFormat, args[0]})
	})
	return cmd
}

// revokedOutput is the JSON output of token revoke.
type revokedOutput struct {
	Format  int    `json:"format"`
	Revoked string `json:"revoked"`
}
