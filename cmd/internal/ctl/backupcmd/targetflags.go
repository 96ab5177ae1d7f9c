package backupcmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/recoveryflags"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/reconcile/state"
)

// targetFlags specify the recovery target.
type targetFlags struct{ to recoveryflags.Target }

func (f *targetFlags) add(cmd *cobra.Command) { f.to.Add(cmd) }

// target returns the target, or a usage error.
func (f *targetFlags) target(zone *time.Location) (state.RecoveryTarget, error) {
	target, err := f.to.Parse(zone)
	if err != nil {
		return target, cli.Usagef("%s", err)
	}
	return target, nil
}
