package follow

import (
	"time"

	"github.com/spf13/cobra"
)

// Flags control how a command follows the work that it starts.
type Flags struct {
	Detach  bool
	Timeout time.Duration
}

// Add adds --detach and --timeout.
func (f *Flags) Add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.Detach, "detach", false, "return immediately instead of following the progress")
	cmd.Flags().DurationVar(&f.Timeout, "timeout", 0, "stop following after `TIME`, such as 10m, with exit code 1; "+
		"the cluster continues (0: never)")
}
