package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// encryptOutput is the JSON output of encrypt.
type encryptOutput struct {
	Format    int    `json:"format"`
	PublicKey string `json:"public_key"`
	// Value is empty with --show-key.
	Value string `json:"value,omitempty"`
}

func (a app) encryptCommand() *cobra.Command {
	var key string
	var showKey bool
	cmd := &cobra.Command{
		Use:   "encrypt",
		Short: "Encrypt a role's password for use in the spec",
		Long: `Read a password from standard input, or prompt for it on a terminal, and print
it encrypted, for use as the password attribute of a role block. The value is
encrypted with age and the cluster's public key. It is safe to commit, because
only the cluster's nodes can decrypt it.

ramctrl requests the public key from the cluster, which requires the viewer
role. With --key, no cluster is contacted. "ramctrl secrets keygen" prints the
public key, so you can encrypt passwords before the cluster exists.`,
		Example: `  ramctrl secrets encrypt
  ramctrl secrets encrypt --show-key > orders.pub
  ramctrl secrets encrypt --key "$(cat orders.pub)" < app.password`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&key, "key", "", "encrypt for this public `KEY` (default: request it from the cluster)")
	cmd.Flags().BoolVar(&showKey, "show-key", false, "only print the cluster's public key")
	cmd.MarkFlagsMutuallyExclusive("key", "show-key")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) (err error) {
		if key == "" {
			if key, err = a.publicKey(ctx); err != nil {
				return err
			}
		}
		out, line := encryptOutput{Format: cli.OutputFormat, PublicKey: key}, key
		if !showKey {
			out.Value, err = a.encryptInput(key)
			if err != nil {
				return err
			}
			line = out.Value
		}
		return a.Show(out, line+"\n")
	})
	return cmd
}

func (a app) publicKey(ctx context.Context) (string, error) {
	client, err := a.Client()
	if err != nil {
		return "", err
	}
	response, err := api.SpecRoute.Call(ctx, client)
	if err != nil {
		return response.PublicKey, err
	}
	if response.PublicKey == "" {
		return response.PublicKey, errors.New("the cluster has no key for passwords; use password_file")
	}
	return response.PublicKey, nil
}

func (a app) encryptInput(key string) (value string, err error) {
	var text []byte
	if terminal, isFile := a.Sys.Stdin.(*os.File); isFile && a.Sys.InteractiveIn {
		fmt.Fprint(a.Sys.Stderr, "Password: ")
		text, err = term.ReadPassword(int(terminal.Fd()))
		fmt.Fprintln(a.Sys.Stderr)
	} else {
		text, err = io.ReadAll(a.Sys.Stdin)
	}
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	plain, err := password.Parse(text)
	if err != nil {
		return "", err
	}
	return password.Encrypt(key, plain)
}
