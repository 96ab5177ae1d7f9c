package clustercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
)

func (a app) cleanCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "clean NODE",
		Short: "Delete unused data retained on a node",
		Long: `Delete the old data directories, tablespaces and WAL that ram retained on a node
as a precaution and that PostgreSQL no longer uses. "ramctrl status" lists them.
This cannot be undone.`,
		Example: `  ramctrl status
  ramctrl nodes clean b`,
		Args: cli.OneArg,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		return a.clean(ctx, client, args[0])
	})
	return cmd
}

// cleanOutput is the JSON output of nodes clean.
type cleanOutput struct {
	Format     int            `json:"format"`
	Node       string         `json:"node"`
	Deleted    []pg.KeptFiles `json:"deleted"`
	InProgress bool           `json:"in_progress"`
}

func (a app) clean(ctx context.Context, client *api.Client, name string) error {
	cluster, node, err := findNode(ctx, client, name)
	if err != nil {
		return err
	}
	result := cleanOutput{Format: cli.OutputFormat, Node: name, Deleted: []pg.KeptFiles{}}
	request := api.CleanRequest{Node: name, By: a.Sys.User}
	var lines []string
	var size pg.Bytes
	// Kept are the files that ram has set aside. It deletes the temporary ones itself, once a new clone replicates.
	for _, k := range node.Kept {
		if !k.Temporary {
			result.Deleted, request.Paths = append(result.Deleted, k), append(request.Paths, k.Path)
			lines = append(lines, "  "+render.Kept(k))
			size += k.Size
		}
	}
	if len(lines) > 0 {
		question := fmt.Sprintf("Permanently delete these files on node %s of cluster %s?\n%s", name, cluster,
			strings.Join(lines, "\n"))
		if err := a.Confirm(ctx, question); err != nil {
			return err
		}
		resp, err := api.CleanRoute.Call(ctx, client, request)
		if err != nil {
			return err
		}
		result.InProgress = resp.InProgress
	}
	switch {
	case a.JSON():
		return a.PrintJSON(result)
	case len(lines) == 0:
		a.Info("Node %s has no unused data.", name)
	case result.InProgress:
		a.Info("Node %s is deleting %s. ramctrl status shows what is left.", name, size.Human())
	default:
		a.Info("Deleted %s on node %s.", size.Human(), name)
	}
	return nil
}
