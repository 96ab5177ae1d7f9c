package ctl

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/backupcmd"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/clustercmd"
	"github.com/ramhq/ram/cmd/internal/ctl/failovercmd"
	"github.com/ramhq/ram/cmd/internal/ctl/nodecmd"
	"github.com/ramhq/ram/cmd/internal/ctl/operationcmd"
	"github.com/ramhq/ram/cmd/internal/ctl/sourcecmd"
	"github.com/ramhq/ram/cmd/internal/ctl/speccmd"
)

func root(a *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use:   "ramctrl",
		Short: "Plan, apply and operate a PostgreSQL cluster that ramd runs",
		Long: `ramctrl operates a PostgreSQL cluster that ramd daemons run: it plans and applies the
spec of the cluster, shows its state, and starts actions such as a switchover or a
backup.

On the host of a node it finds the ramd by itself, as ramd's user. From elsewhere it can
talk to any node: give the addresses of some, separated by commas, with --addr or RAM_ADDR.
It also needs a token then: a copy of admin.token from the --data-dir of a ramd, or one of
ramctrl token create. Name its file with --token-file or RAM_TOKEN_FILE, or put the token
or the name of its file into RAM_TOKEN.

Exit codes: 0 done, 1 error, 2 wrong usage.`,
		Example: `  ramctrl validate cluster.hcl
  ramctrl plan cluster.hcl
  ramctrl apply cluster.hcl
  ramctrl status --watch`,
	}
	root.CompletionOptions.DisableDefaultCmd = true
	a.AddFlags(root)
	addGroup(root, "spec", "Spec:", append(speccmd.Commands(a), sourcecmd.Commands(a)...))
	addGroup(root, "cluster", "Cluster:", append(clustercmd.Commands(a), failovercmd.Explain(a)))
	addGroup(root, "actions", "Actions:", slices.Concat(
		nodecmd.Commands(a), failovercmd.Commands(a), clustercmd.PauseCommands(a), []*cobra.Command{backupcmd.Command(a), operationcmd.Command(a)}, clustercmd.SecretsCommands(a),
	))
	addGroup(root, "other", "Other:", []*cobra.Command{devCommand(a), versionCommand(a), completionCommand(a)})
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
