package ctl

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/ctl/backupcmd"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/clustercmd"
	"github.com/ramhq/ram/cmd/internal/ctl/failovercmd"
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
automatically. On a node of several clusters, select one with RAM_CLUSTER=NAME.

Any other host needs a token from "ramctrl secrets token create". Pass its file
with --token-file or RAM_TOKEN_FILE, or set RAM_TOKEN to the token or its path.
ramctrl connects to the hosts in the command's spec, or in the specs of the
working directory, and sends the token only to the cluster that issued it.
Without a spec, list some nodes in --addr or RAM_ADDR.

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
	root.AddCommand(commands(a)...)
	moveCommands(root, commands(a))
	addListCommands(root)
	arrangeHelp(root)
	return root
}

// commands returns new instances of the commands, before any of them is moved.
func commands(a *cli.App) []*cobra.Command {
	return slices.Concat(
		speccmd.Commands(a), sourcecmd.Commands(a), nodecmd.Commands(a), failovercmd.Commands(a),
		clustercmd.Commands(a), clustercmd.PauseCommands(a), clustercmd.SecretsCommands(a),
		[]*cobra.Command{
			scaffold.Command(a), failovercmd.Explain(a), backupcmd.Command(a),
			operationcmd.Command(a), devCommand(a), versionCommand(a), completionCommand(a),
			{Use: "connect", Short: "Open a psql session, or print a connection string"},
			{Use: "tools", Short: "Write a bug report, test notifications, or configure other software"},
		},
	)
}

// addListCommands gives the subcommand list to each command that lists objects by itself, because the other groups of
// commands, such as backup, have one.
func addListCommands(root *cobra.Command) {
	for _, name := range []string{"nodes", "sessions", "events"} {
		group := subcommand(root, name)
		list := &cobra.Command{
			Use:     "list",
			Short:   "List the " + name + `, as "ramctrl ` + name + `" does`,
			Long:    group.Long,
			Example: "  ramctrl " + name + " list",
			Args:    cobra.NoArgs,
			RunE:    group.RunE,
		}
		list.Flags().AddFlagSet(group.Flags())
		group.AddCommand(list)
	}
}

// arrangeHelp lists the commands by task, the daily ones first.
func arrangeHelp(root *cobra.Command) {
	for _, group := range []struct{ title, names string }{
		{"Inspect the cluster:", "status health events logs sessions connect"},
		{"Change the spec:", "validate plan apply spec source"},
		{"Operate the cluster:", "nodes backup switchover failover pause resume upgrade operation secrets"},
		{"Create a cluster:", "init dev"},
		{"Other:", "tools version"},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for name := range strings.FieldsSeq(group.names) {
			subcommand(root, name).GroupID = group.title
		}
	}
	// The last line of the help mentions --help. Cobra lists the help command regardless of Hidden, and adds a heading
	// unless it has a group.
	root.SetHelpCommandGroupID("Other:")
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), `(eq .Name "help")`, "false"))
}
