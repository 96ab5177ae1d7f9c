package ctl

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/ctl/backupcmd"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/clustercmd"
	"github.com/ramhq/ram/cmd/internal/ctl/devcluster"
	"github.com/ramhq/ram/cmd/internal/ctl/failovercmd"
	"github.com/ramhq/ram/cmd/internal/ctl/migrationcmd"
	"github.com/ramhq/ram/cmd/internal/ctl/nodecmd"
	"github.com/ramhq/ram/cmd/internal/ctl/operationcmd"
	"github.com/ramhq/ram/cmd/internal/ctl/scaffold"
	"github.com/ramhq/ram/cmd/internal/ctl/sourcecmd"
	"github.com/ramhq/ram/cmd/internal/ctl/speccmd"
)

func root(a *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use:   "ramctrl",
		Short: "Plan, apply and operate PostgreSQL clusters managed by ramd",
		Long: `ramctrl manages a PostgreSQL cluster that is run by ramd. It plans and applies
the cluster's spec, shows its status, and starts operations such as switchovers
and backups.

When run on a node as the ramd user, ramctrl connects to the local ramd
automatically. From any other host, set --addr or RAM_ADDR to a comma-separated
list of node addresses, and provide a token: either a copy of admin.token from a
ramd data directory, or one created by "ramctrl token create". Pass the token
file with --token-file or RAM_TOKEN_FILE, or set RAM_TOKEN to the token or its
path.

Exit codes: 0 success, 1 error, 2 invalid usage.`,
		Example: `  ramctrl validate cluster.hcl
  ramctrl plan cluster.hcl
  ramctrl apply cluster.hcl
  ramctrl status --watch`,
	}
	root.Version = buildinfo.String()
	root.SetVersionTemplate("ramctrl {{.Version}}\n")
	root.Flags().Bool("version", false, "print the version of ramctrl")
	root.CompletionOptions.DisableDefaultCmd = true
	a.AddFlags(root)
	addGroup(root, "spec", "Spec:", slices.Concat(
		[]*cobra.Command{scaffold.Command(a)}, speccmd.Commands(a), sourcecmd.Commands(a),
	))
	addGroup(root, "cluster", "Cluster:", append(clustercmd.Commands(a), failovercmd.Explain(a)))
	addGroup(root, "actions", "Actions:", slices.Concat(
		nodecmd.Commands(a), failovercmd.Commands(a), clustercmd.PauseCommands(a),
		[]*cobra.Command{backupcmd.Command(a), migrationcmd.Command(a), operationcmd.Command(a)}, clustercmd.SecretsCommands(a),
	))
	addGroup(root, "other", "Other:", []*cobra.Command{devcluster.Command(a), versionCommand(a), completionCommand(a)})
	root.SetHelpCommandGroupID("other")
	return root
}

// addGroup adds commands below a heading of their own in the help.
func addGroup(root *cobra.Command, id, title string, commands []*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: id, Title: title})
	for _, c := range commands {
		c.GroupID = id
		root.AddCommand(c)
	}
}
