package ramd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
)

func configCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "config", Short: "Check the configuration of ramd start", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(validateCommand())
	return cmd
}

// validateOutput is the JSON output of ramd config validate.
type validateOutput struct {
	Valid   bool   `json:"valid"`
	Cluster string `json:"cluster,omitempty"`
	Node    string `json:"node,omitempty"`
	DataDir string `json:"data_dir,omitempty"`
	// Error is set if Valid is false.
	Error string `json:"error,omitempty"`
}

func validateCommand() *cobra.Command {
	var l localRamd
	cmd := &cobra.Command{
		Use:   "validate --spec cluster.hcl [--node NAME]",
		Short: "Check the spec, this host's node in it, and the cluster key, without starting anything",
		Long: `Checks the configuration that ramd start would use with the same flags and variables: the spec,
this host's node in it, and the cluster key. Exit code 1 means that it is invalid.
ramctrl validate lists each error in a spec, with file and line.`,
		Example: `  ramd config validate --spec cluster.hcl --node a
  RAMD_SPEC=cluster.hcl ramd config validate -o json`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			useDefaultFile(&l.Options)
			found, err := validate(cmd.Context(), l.Options)
			// JSON output is printed for an invalid configuration too. It contains the error.
			if err != nil && l.output == outputText {
				return err
			}
			if printErr := l.print(cmd.OutOrStdout(), found,
				"ramd can start as node %s of cluster %s, with the directory %s",
				found.Node, found.Cluster, found.DataDir); printErr != nil {
				return printErr
			}
			return err
		},
	}
	addSpecFlags(cmd, &l.Options)
	cmd.Flags().StringVar(&l.DataDir, "data-dir", "", "the --data-dir of ramd start")
	cmd.Flags().StringVar(&l.KeyFile, "key-file", "", "the --key-file of ramd start")
	l.addOutput(cmd, outputText)
	return cmd
}

func validate(ctx context.Context, o daemon.Options) (validateOutput, error) {
	s, err := o.Validate(ctx)
	if err != nil {
		return validateOutput{Error: err.Error()}, err
	}
	dir, err := o.ChooseDataDir(s)
	if err != nil {
		return validateOutput{Error: err.Error()}, err
	}
	return validateOutput{Valid: true, Cluster: s.Spec.Name, Node: s.Node.Name, DataDir: dir}, nil
}
