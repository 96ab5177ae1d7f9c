package speccmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hclspec"
)

func (a app) historyCommand() *cobra.Command {
	var limit int
	var diff bool
	cmd := &cobra.Command{
		Use:   "history [REV [REV]]",
		Short: "List, show and compare spec revisions",
		Long: `List the applied revisions of the spec with their time, author and message.
Given a revision number, print the source of that revision.

With --diff, compare two revisions, or one revision with its predecessor. The
diff covers attributes, variables and files read by file().`,
		Example: `  ramctrl spec history
  ramctrl spec history 3
  ramctrl spec history --diff 2 3`,
		Args: cobra.MaximumNArgs(2),
	}
	cmd.Flags().IntVarP(&limit, "limit", "n", 20, "show the last `NUMBER` revisions (0: all)")
	cmd.Flags().BoolVar(&diff, "diff", false, "show the difference between revisions")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		switch {
		case diff && len(args) == 0:
			return cli.Usagef("--diff needs one or two revisions: see ramctrl spec history")
		case !diff && len(args) == 2:
			return cli.Usagef("two revisions need --diff")
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		if diff {
			return a.revisionDiff(ctx, client, args)
		}
		if len(args) == 1 {
			return a.revision(ctx, client, args[0])
		}
		return a.history(ctx, client, limit)
	})
	return cmd
}

func (a app) history(ctx context.Context, client *api.Client, limit int) error {
	revisions, err := api.HistoryRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	if limit > 0 && len(revisions) > limit {
		revisions = revisions[len(revisions)-limit:]
	}
	if a.JSON() {
		return a.PrintJSON(cli.List("revisions", revisions))
	}
	if len(revisions) == 0 {
		a.Info("No spec has been applied yet. Plan one with: ramctrl plan")
		return nil
	}
	return a.Print(render.History(revisions, a.Style()))
}

func (a app) revision(ctx context.Context, client *api.Client, arg string) error {
	number, err := revisionNumber(arg)
	if err != nil {
		return err
	}
	revision, err := api.RevisionRoute.Call(ctx, client, number)
	if err != nil {
		return err
	}
	if a.JSON() {
		return a.PrintJSON(revision)
	}
	_, err = fmt.Fprint(a.Sys.Stdout, sourceOf(revision))
	return err
}

func (a app) revisionDiff(ctx context.Context, client *api.Client, args []string) error {
	from, err := revisionNumber(args[0])
	if err != nil {
		return err
	}
	to, err := revisionNumber(args[len(args)-1])
	if err != nil {
		return err
	}
	if len(args) == 1 {
		from--
	}
	diff, err := client.RevisionDiff(ctx, from, to)
	if err != nil {
		return err
	}
	return a.Show(diff, render.RevisionDiff(diff, a.Style()))
}

// sourceOf returns the source text of a revision or, if it has none, the spec in canonical format.
func sourceOf(revision state.Revision) string {
	text := revision.Source
	if text == "" && revision.Spec != nil {
		text = string(hclspec.Encode(revision.Spec))
	}
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	return text
}

func revisionNumber(arg string) (uint64, error) {
	number, err := strconv.ParseUint(arg, 10, 64)
	if err != nil || number == 0 {
		return 0, cli.Usagef("invalid revision number %q: see ramctrl spec history", arg)
	}
	return number, nil
}
