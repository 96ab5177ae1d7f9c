package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

func (a app) keygenCommand() *cobra.Command {
	var rotate, passwordKey, dropOld bool
	cmd := &cobra.Command{
		Use:   "keygen FILE",
		Short: "Generate or rotate the cluster key",
		Long: `Generate a cluster key and write it to a new file readable only by its owner.
This command does not contact the cluster.

Install the key on every host as /etc/ram/CLUSTER.key, or at the path given to
"ramd start --key-file", owned by the ramd user with mode 0600. Hosts use it to
authenticate each other when the cluster is formed and when a node joins.
Traffic between members is encrypted with separate secrets, which
"ramctrl secrets rotate" replaces. The CA in ca.crt is derived from the key, so
keep a copy elsewhere: clients accept a cluster that is rebuilt with it.

Rotate the key after removing a host that has a copy. The Ansible playbook does
so in one run with -e ram_rotate_key=true. Without it, use --rotate, which adds
a new key to the file and keeps the previous one. Copy the file to every host;
ramd reloads it automatically. Once all nodes have the new key, the old key can
no longer be used to join, and you can remove it with --drop-old on every host.
"ramctrl status" lists the hosts that still need updating. Then run
"ramctrl secrets rotate" to replace the CA.

The file also contains the key that decrypts the passwords in the spec. Its
public key is printed for "ramctrl secrets encrypt --key". --rotate replaces
that key only with --password-key, and the cluster begins to use the new one
with "ramctrl secrets rotate". The roles keep their passwords until you apply
new ones, and "ramctrl status" lists the roles that still need one.`,
		Example: `  ramctrl secrets keygen /etc/ram/orders.key
  ramctrl secrets keygen --rotate /etc/ram/orders.key
  ramctrl secrets keygen --rotate --password-key /etc/ram/orders.key
  ramctrl secrets keygen --drop-old /etc/ram/orders.key`,
		Args: cli.OneArg,
	}
	cmd.Flags().BoolVar(&rotate, "rotate", false, "add a new key to an existing file")
	cmd.Flags().BoolVar(&passwordKey, "password-key", false, "with --rotate, also replace the key for the spec's passwords")
	cmd.Flags().BoolVar(&dropOld, "drop-old", false, "remove the previous key from the file")
	cmd.MarkFlagsMutuallyExclusive("rotate", "drop-old")
	cmd.RunE = a.Do(func(_ context.Context, _ *cobra.Command, args []string) error {
		switch {
		case passwordKey && !rotate:
			return cli.Usagef("--password-key needs --rotate")
		case passwordKey:
			return a.keygen(args[0], clusterkey.RotateWithPasswordKey, "%s now contains a new key, a new key for passwords, "+
				"and the previous ones. Copy it to every other host; ramctrl status then shows the next steps.")
		case rotate:
			return a.keygen(args[0], clusterkey.Rotate, "%s now contains a new key and the previous one. "+
				"Copy it to every other host; ramctrl status lists the remaining hosts.")
		case dropOld:
			return a.keygen(args[0], clusterkey.DropOld, "%s now contains only the latest key.")
		}
		return a.keygen(args[0], clusterkey.Create, "The key is in %s. Copy the file to every other host of the "+
			"cluster, owned by the ramd user with mode 0600.")
	})
	return cmd
}

// keygenOutput is the JSON output of keygen.
type keygenOutput struct {
	Format int    `json:"format"`
	File   string `json:"file"`
	// PublicKey is for ramctrl secrets encrypt. It is empty if the file has no password key.
	PublicKey string `json:"public_key,omitempty"`
}

// keygen calls write to create or update the key file at path. It then prints done, a format string whose argument is
// path.
func (a app) keygen(path string, write func(string) error, done string) error {
	err := write(path)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists: choose another file, or use --rotate to replace the cluster key", path)
	}
	if err != nil {
		return fmt.Errorf("could not write the cluster key: %w", err)
	}
	written, err := clusterkey.Open(path)
	if err != nil {
		return err
	}
	public := password.PublicKey(written.PasswordKey())
	if a.JSON() {
		return a.PrintJSON(keygenOutput{Format: cli.OutputFormat, File: path, PublicKey: public})
	}
	a.Info(done, path)
	if public != "" {
		a.Info("Public key for ramctrl secrets encrypt --key: %s", public)
	}
	return nil
}
