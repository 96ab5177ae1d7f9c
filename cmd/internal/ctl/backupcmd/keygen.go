package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/base/secretfile"
)

func (a app) keygenCommand() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   "keygen",
		Short: "Generate a backup encryption key",
		Long: `Generate a key for the encryption block of a repository. The key is printed to
standard output, or written to a new file readable only by its owner. This
command does not contact the cluster.

Install the key on every data node at the path set by key_file, readable only by
the ramd user (mode 0600). Keep a copy outside the cluster: ENCRYPTED BACKUPS
CANNOT BE RESTORED WITHOUT THE KEY.

The key is an age identity, so the backups can also be decrypted with age.`,
		Example: `  ramctrl backup keygen --out /etc/ram/backup.key
  ramctrl backup keygen | ssh root@db-2 'umask 077; cat > /etc/ram/backup.key'`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&out, "out", "", "write the key to a new `FILE` readable only by its owner")
	cmd.RunE = a.Do(func(context.Context, *cobra.Command, []string) error { return a.keygen(out) })
	return cmd
}

// keyOutput is the JSON output of backup keygen. Either Key or File is set.
type keyOutput struct {
	Format int    `json:"format"`
	Key    string `json:"key,omitempty"`
	File   string `json:"file,omitempty"`
}

// keygen generates a key and writes it to a new file, or prints it if path is empty. An existing file is never
// overwritten, because it may hold the only copy of a key.
func (a app) keygen(path string) error {
	key, err := ident.GenerateKey()
	if err != nil {
		return err
	}
	out, text := keyOutput{Format: cli.OutputFormat, Key: key}, key
	if path != "" {
		err := secretfile.Create(path, key)
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s already exists and may be the only copy of a key: choose another file", path)
		}
		if err != nil {
			return fmt.Errorf("could not write the key: %w", err)
		}
		out, text = keyOutput{Format: cli.OutputFormat, File: path}, "The key is in "+path+".\n"
	}
	if err := a.Show(out, text); err != nil || a.JSON() {
		return err
	}
	a.Warn(`
Copy the key to the key_file of the encryption block on EVERY data node, owned
by the ramd user with mode 0600. Keep another copy OUTSIDE the cluster:
encrypted backups cannot be restored without the key.`)
	return nil
}
