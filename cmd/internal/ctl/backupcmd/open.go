package backupcmd

import (
	"context"
	"os"
	"runtime"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ramhq/ram/cmd/internal/base/recoveryflags"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

func (a app) openCommand() *cobra.Command {
	cmd := new(recoveryflags.Open).Command("ramctrl backup open")
	cmd.RunE = a.Do(a.execRamd)
	return cmd
}

func (a app) dropsCommand() *cobra.Command {
	cmd := new(recoveryflags.Drops).Command("ramctrl backup drops")
	cmd.RunE = a.Do(a.execRamd)
	return cmd
}

// execRamd replaces this process with ramd's command of the same name. Only ramd links the drivers of object stores.
func (a app) execRamd(_ context.Context, cmd *cobra.Command, args []string) error {
	if runtime.GOOS != "linux" {
		return cli.NeedsLinux(cmd.CommandPath())
	}
	if cmd.Flags().Changed("addr") {
		return cli.Usagef("%s runs on this host: replace --addr with --repository URL", cmd.CommandPath())
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	ramd, err := cli.FindRamd(self, a.Sys.Env("PATH"))
	if err != nil {
		return err
	}
	argv := []string{ramd, cmd.Name()}
	if a.JSON() {
		argv = append(argv, "--output=json")
	}
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if !flag.Changed {
			return
		}
		values := []string{flag.Value.String()}
		if list, repeatable := flag.Value.(pflag.SliceValue); repeatable {
			values = list.GetSlice()
		}
		for _, value := range values {
			argv = append(argv, "--"+flag.Name+"="+value)
		}
	})
	return a.Sys.Exec(ramd, slices.Concat(argv, []string{"--"}, args), a.Sys.Environ)
}
