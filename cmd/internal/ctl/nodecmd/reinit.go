package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// Values of reinit --from, besides backup:ID.
const (
	sourcePrimary = "primary"
	sourceBackup  = "backup"
)

func (a app) reinitCommand() *cobra.Command {
	var f follow.Flags
	var from, repository string
	var full bool
	cmd := &cobra.Command{
		Use:   "reinit NODE",
		Short: "Re-clone a standby from the primary or a backup",
		Long: `Replace the data directory of a standby with a fresh clone of the primary. With
--from backup, restore it from a backup and archived WAL instead, which puts no
load on the primary. The old data directory is kept until the new standby is
streaming. The primary cannot be reinitialized.

A clone of the primary transfers all data with pg_basebackup. From a backup, only
the blocks that differ from the old data directory are downloaded, including
damaged ones, and an interrupted download continues.`,
		Example: `  ramctrl nodes reinit b
  ramctrl nodes reinit b --from backup
  ramctrl nodes reinit b --from backup --full
  ramctrl nodes reinit b --from backup:20261122T030000Z-daily`,
		Args: cli.OneArg,
	}
	f.Add(cmd)
	cmd.Flags().StringVar(&from, "from", sourcePrimary, "`SOURCE` to clone from: primary, backup (the latest) or backup:ID")
	cmd.Flags().BoolVar(&full, "full", false, "download all blocks of a backup, without reading the old data directory")
	names.AddRepositoryFlag(a.App, cmd, &repository)
	names.CompleteFlag(a.App, cmd, "from", reinitSources)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		source, err := parseSource(from, repository)
		if err != nil {
			return err
		}
		return a.onNodes(ctx, args, f, nodeAction{
			begin: func(ctx context.Context, client *api.Client, r api.NodesRequest) (api.RunStarted, error) {
				r.Restore, r.FullCopy = source, full
				return follow.AfterPruning(ctx, a.App, client, f, func() (api.RunStarted, error) {
					return api.ReinitRoute.Call(ctx, client, r)
				})
			},
			check: func(ctx context.Context, client *api.Client, s status.Status) error {
				if args[0] == s.Primary {
					return fmt.Errorf("node %s is the primary: it cannot be reinitialized; "+
						"switch over to another node first (ramctrl switchover)", args[0])
				}
				return findRepository(ctx, client, source)
			},
			question: func(status status.Status) string {
				return reinitQuestion(status, args[0], source)
			},
		})
	})
	return cmd
}

// parseSource parses --from. It returns nil if the source is the primary.
func parseSource(from, repository string) (*state.RestoreSource, error) {
	kind, id, named := strings.Cut(from, ":")
	switch {
	case from == sourcePrimary && repository != "":
		return nil, cli.Usagef("--repository needs --from backup")
	case from == sourcePrimary:
		return nil, nil
	case kind != sourceBackup:
		return nil, cli.Usagef("invalid --from %q: must be primary, backup or backup:ID", from)
	case !named:
		id = state.BackupLatest
	}
	// "latest" is accepted too.
	if err := names.CheckBackupID(id, true); err != nil {
		return nil, err
	}
	return &state.RestoreSource{Repository: repository, Backup: id}, nil
}

// findRepository validates source.Repository or, if that is empty, sets it to the spec's only repository. A nil source
// is the primary, which needs none.
func findRepository(ctx context.Context, client *api.Client, source *state.RestoreSource) error {
	if source == nil {
		return nil
	}
	known, err := names.FromSpec(names.Repositories)(ctx, client)
	switch {
	case err != nil, slices.Contains(known, source.Repository):
		return err
	case len(known) == 0:
		return errors.New("the spec has no repository, so there is no backup: " +
			"add a repository and an archive block to the spec, and apply it")
	case source.Repository != "":
		return cli.Usagef("there is no repository %q: the spec has %s", source.Repository, strings.Join(known, ", "))
	case len(known) > 1:
		return cli.Usagef("the spec has several repositories: select one of %s with --repository", strings.Join(known, ", "))
	}
	source.Repository = known[0]
	return nil
}

// reinitSources returns the completions of --from. If the backups cannot be listed, it still returns the fixed values.
func reinitSources(ctx context.Context, client *api.Client) ([]string, error) {
	sources := []string{sourcePrimary, sourceBackup + "\tthe latest"}
	ids, err := names.BackupIDs(ctx, client)
	if err != nil {
		return sources, nil
	}
	for _, id := range ids {
		sources = append(sources, sourceBackup+":"+id)
	}
	return sources, nil
}

func reinitQuestion(s status.Status, node string, source *state.RestoreSource) string {
	n, _ := follow.Node(s, node)
	at := ""
	if n.LSN != "" {
		at = fmt.Sprintf(" (%s, at %s)", n.State, n.LSN)
	}
	from := "a new clone of primary " + s.Primary
	switch {
	case source != nil && source.Backup == state.BackupLatest:
		from = "the latest backup in repository " + source.Repository
	case source != nil:
		from = fmt.Sprintf("backup %s in repository %s", source.Backup, source.Repository)
	}
	old := "The old data is deleted once the new standby streams."
	// The standby was promoted manually, and ManualPromotion is the WAL that it has written since.
	if n.ManualPromotion != nil {
		old = fmt.Sprintf("The cluster discards %s, which only this node has. "+
			"Its data directory is kept beside the new one.", n.ManualPromotion)
	}
	return fmt.Sprintf("Replace the data of node %s of cluster %s%s with %s?\n%s "+
		"The cluster has one fewer standby while the data is replaced.",
		node, s.Cluster, at, from, old)
}
