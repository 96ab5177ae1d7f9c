package ctl

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

func completionCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "completion bash|zsh|fish",
		Short: "Generate a shell completion script",
		Long: `Print a completion script for the given shell. Source it in the current shell,
or install it in the shell's completion directory.`,
		Example: `  source <(ramctrl tools completion bash)
  ramctrl tools completion bash > /etc/bash_completion.d/ramctrl
  ramctrl tools completion zsh > "${fpath[1]}/_ramctrl"
  ramctrl tools completion fish > ~/.config/fish/completions/ramctrl.fish`,
		ValidArgs: []string{"bash", "zsh", "fish"},
		Args:      cobra.MatchAll(cli.OneArg, cobra.OnlyValidArgs),
	}
	cmd.RunE = a.Do(func(_ context.Context, cmd *cobra.Command, args []string) error {
		switch args[0] {
		case "bash":
			return cmd.Root().GenBashCompletionV2(a.Sys.Stdout, true)
		case "zsh":
			return cmd.Root().GenZshCompletion(a.Sys.Stdout)
		default:
			return cmd.Root().GenFishCompletion(a.Sys.Stdout, true)
		}
	})
	return cmd
}
