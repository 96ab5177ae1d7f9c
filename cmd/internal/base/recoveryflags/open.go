package recoveryflags

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
)

// Source selects a repository, and the programs with which this host reads its backups.
type Source struct {
	Repository, KeyFile, AsOf string
	AllowUnauthenticated      bool
	// DataDir selects one of the host's ramds.
	DataDir                  string
	BinDir, User, ScratchDir string
}

// Add defines the flags on a command.
func (f *Source) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.Repository, "repository", "", "`URL` of the repository, or on a node its name")
	flags.StringVar(&f.KeyFile, "repository-key", "", "key `FILE` of an encrypted repository")
	flags.StringVar(&f.AsOf, "as-of", "", "read a versioned S3 bucket as it was at `TIME`")
	flags.BoolVar(&f.AllowUnauthenticated, "allow-unauthenticated", false, "accept a --backup that the key does not authenticate")
	flags.StringVar(&f.DataDir, "data-dir", "", "`DIR` of the ramd that has the spec, if this host runs several")
	flags.StringVar(&f.BinDir, "bin-dir", "", "`DIR` of PostgreSQL's programs (default: search for the backup's version)")
	flags.StringVar(&f.User, "user", "", "system `USER` of the server, if you are root (default: postgres)")
	flags.StringVar(&f.ScratchDir, "scratch-dir", "", "`DIR` for temporary files (default: TMPDIR, or /var/tmp)")
}

// Open has the flags of the command that opens a backup.
type Open struct {
	Source                 Source
	Target                 Target
	Backup, Database, Keep string
	Settings               []string
}

// Command returns the command without an action. path is its full name, for the examples.
func (f *Open) Command(path string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "open [flags] [-- PROGRAM [ARGUMENT...]]",
		Short: "Open psql on a backup, or copy it to this host (experimental)",
		Long: `Start a private server on a backup, replay the archive to a target, and run psql
or PROGRAM with PGHOST, PGPORT, PGUSER and PGDATABASE set. The server is removed
when the program exits, and the exit code is the program's. The default target
is the end of the archived WAL. The repository is only read.

This needs ramd and PostgreSQL on this host, but no cluster. On a node, the
running ramd supplies the repository and its key.

Blocks are downloaded when they are first read. That needs FUSE, and without
root the program fusermount3. Otherwise, or with --keep, the whole backup is
downloaded first.`,
		Example: strings.ReplaceAll(`  @ --to-time "2026-11-22 14:05:00"
  @ --database shop -- pg_dump -t orders -f orders.sql
  @ --repository file:///srv/backups --keep /srv/staging -- true`, "@", path),
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return errors.New("select a backup with --backup, and put -- before a program")
			}
			return nil
		},
	}
	f.Source.Add(cmd)
	f.Target.Add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.Backup, "backup", "", "`ID` of the backup to open (default: the newest that can reach the target)")
	flags.StringVar(&f.Database, "database", "", "`DATABASE` to connect to (default: postgres)")
	flags.StringVar(&f.Keep, "keep", "", "leave an ordinary data directory in the new directory `DIR`")
	flags.StringArrayVar(&f.Settings, "set", nil, "set a parameter of the server, as `NAME=VALUE`; repeatable")
	return cmd
}
