package ramd

import (
	"errors"
	"os"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/logs"
)

func logLevelCommand() *cobra.Command {
	var l localRamd
	cmd := &cobra.Command{
		Use:   "log-level [COMPONENT] LEVEL",
		Short: "Set the log level of the ramd on this host until it restarts",
		Long: `Sets the log level of the ramd on this host: trace, debug, info, warn, error, or default for
the value of --log-level. COMPONENT is a component name as shown in the log. This also works
while the cluster is unavailable; ramctrl logs level sets the level on all nodes.`,
		Example: `  ramd log-level debug
  ramd log-level raft default`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 && len(args) != 2 {
				return errUsage{errors.New("ramd log-level takes a level, optionally preceded by a component")}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			dir, r, err := l.find()
			if err != nil {
				return err
			}
			component, level := "", args[len(args)-1]
			if len(args) == 2 {
				component = args[0]
			}
			if err := logs.Check(component, level); err != nil {
				return errUsage{err}
			}
			if err := os.WriteFile(logLevelFile(dir), []byte(strings.Join(args, " ")+"\n"), 0o644); err != nil {
				return err
			}
			return syscall.Kill(r.PID, syscall.SIGHUP)
		},
	}
	l.addFlags(cmd)
	return cmd
}
