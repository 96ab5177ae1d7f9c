package speccmd

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/review/checklist"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hclspec"
)

func (a app) validateCommand() *cobra.Command {
	var f specFlags
	var many fleet.Flags
	var list checklistFlags
	cmd := &cobra.Command{
		Use:   "validate [PATH...]",
		Short: "Check whether specs are valid",
		Long: `Check specs for all errors that can be detected without a cluster: invalid
syntax, unknown names, wrong types, and settings that PostgreSQL or ram would
reject. Each diagnostic gives the file, line and column, and suggests a fix.
For a valid spec, show the outcome of the loss of each node, zone and site.

Each PATH is a separate spec: a file, a directory of *.hcl files, or - for
standard input. It defaults to --spec, RAM_SPEC, ./cluster.hcl or the only spec
in the working directory, in that order.
The exit code is 1 if any spec has errors; warnings do not affect it.

With --recursive, check all specs under a directory in parallel, and print the
diagnostics and one summary.

With --checklist, also name each item of the production checklist that a spec
misses, with its remedy. The exit code is then 1 too if a spec misses an item
that --accept does not list.`,
		Example: `  ramctrl validate cluster.hcl
  ramctrl validate examples/*.hcl
  ramctrl validate --recursive clusters
  ramctrl validate --checklist --accept zones cluster.hcl
  ramctrl validate -o json cluster.hcl | jq '.specs[].diagnostics[]'`,
	}
	f.add(cmd)
	many.AddDir(cmd)
	list.add(cmd)
	cmd.MarkFlagsMutuallyExclusive("recursive", "spec")
	cmd.RunE = a.Do(func(ctx context.Context, cmd *cobra.Command, args []string) error {
		if err := many.Check(cmd, args); err != nil {
			return err
		}
		if err := list.check(); err != nil {
			return err
		}
		return a.validate(ctx, f, list, many.Dir, args)
	})
	return cmd
}

// checklistFlags select the items of the production checklist that validate requires.
type checklistFlags struct {
	enabled  bool
	accepted []string
}

func (f *checklistFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.enabled, "checklist", false, "also check the production checklist")
	cmd.Flags().StringSliceVar(&f.accepted, "accept", nil, "comma-separated `ITEMS` of the checklist that a spec may miss")
	items := cobra.FixedCompletions(checklist.Items(), cobra.ShellCompDirectiveNoFileComp)
	_ = cmd.RegisterFlagCompletionFunc("accept", items)
}

func (f checklistFlags) check() error {
	if len(f.accepted) > 0 && !f.enabled {
		return cli.Usagef("--accept needs --checklist")
	}
	for _, item := range f.accepted {
		if !slices.Contains(checklist.Items(), item) {
			return cli.Usagef("invalid --accept %s: the items are %s", item, strings.Join(checklist.Items(), ", "))
		}
	}
	return nil
}

// checklistResult has the items of the production checklist that a spec misses.
type checklistResult struct {
	// Missed lacks those of --accept, which are in Accepted.
	Missed   []checklist.Miss `json:"missed"`
	Accepted []checklist.Miss `json:"accepted"`
}

func (f checklistFlags) result(misses []checklist.Miss) *checklistResult {
	r := &checklistResult{Missed: []checklist.Miss{}, Accepted: []checklist.Miss{}}
	for _, miss := range misses {
		if slices.Contains(f.accepted, miss.Item) {
			r.Accepted = append(r.Accepted, miss)
		} else {
			r.Missed = append(r.Missed, miss)
		}
	}
	return r
}

// validation is the JSON output of validate.
type validation struct {
	Format   int             `json:"format"`
	Valid    bool            `json:"valid"`
	Errors   int             `json:"errors"`
	Warnings int             `json:"warnings"`
	Specs    []validatedSpec `json:"specs"`
	// Missed is the total of the specs' checklistResult.Missed.
	Missed int `json:"missed,omitempty"`
}

// validatedSpec is one spec of a validation. Cluster and Digest are empty if it is not valid.
type validatedSpec struct {
	Path        string              `json:"path"`
	Valid       bool                `json:"valid"`
	Cluster     string              `json:"cluster,omitempty"`
	Digest      string              `json:"digest,omitempty"`
	Diagnostics hclspec.Diagnostics `json:"diagnostics"`
	// Survival is what a healthy cluster with this spec survives.
	Survival survival.Table `json:"survival,omitempty"`
	// Needs is set for a valid spec.
	Needs *hostNeeds `json:"needs,omitempty"`
	// Checklist is set for a valid spec with --checklist.
	Checklist *checklistResult `json:"checklist,omitempty"`
	// Error is set when the spec could not be read at all.
	Error string `json:"error,omitempty"`
}

func (a app) validate(ctx context.Context, f specFlags, list checklistFlags, dir string, args []string) error {
	paths, err := a.validatedPaths(f, dir, args)
	if err != nil {
		return err
	}
	opts := a.specOptions("", f)
	opts.Root, opts.IgnoreUndeclared = "", dir != "" // the root of each spec is its own Git work tree
	result := validation{Format: cli.OutputFormat, Valid: true, Specs: []validatedSpec{}}
	for _, loaded := range fleet.Load(ctx, paths, opts) {
		v := validated(loaded)
		if list.enabled && v.Valid {
			v.Checklist = list.result(checklist.Check(loaded.Cluster))
			result.Missed += len(v.Checklist.Missed)
		}
		result.Valid = result.Valid && v.Valid
		result.Errors += v.Diagnostics.Errors()
		if v.Error != "" {
			result.Errors++
		}
		result.Warnings += v.Diagnostics.Warnings()
		result.Specs = append(result.Specs, v)
	}
	if a.JSON() {
		err = a.PrintJSON(result)
	} else {
		err = a.showValidation(result, dir != "")
	}
	if err != nil {
		return err
	}
	if !result.Valid || result.Missed > 0 {
		return cli.ExitError
	}
	return nil
}

func (a app) validatedPaths(f specFlags, dir string, args []string) ([]string, error) {
	if dir != "" {
		return fleet.Find(dir)
	}
	// With both arguments and --spec, a.path returns the usage error.
	if len(args) > 0 && f.spec == "" {
		return args, nil
	}
	path, err := a.pathOrNearest(f, args)
	if err != nil {
		return nil, err
	}
	if path == "" {
		return nil, cli.Usagef("no spec was given, and the working directory has none: specify a file or a directory")
	}
	return []string{path}, nil
}

func validated(s fleet.Spec) validatedSpec {
	v := validatedSpec{Path: s.Path, Diagnostics: append(hclspec.Diagnostics{}, s.Diagnostics...)}
	if s.Err != nil {
		v.Error = s.Err.Error()
	}
	if s.Cluster != nil {
		v.Valid = true
		v.Cluster = s.Cluster.Name
		v.Digest = s.Cluster.PublicDigest()
		v.Needs = needsOf(s.Cluster)
		v.Survival = survival.Of(s.Cluster.Topology())
	}
	return v
}

// showValidation writes diagnostics to standard error, and writes a line for each valid spec to standard output. If
// summary is set, it omits the lines for specs without diagnostics, and ends with the totals.
func (a app) showValidation(result validation, summary bool) error {
	invalid := 0
	for _, v := range result.Specs {
		if v.Error != "" {
			a.Warn("%s", v.Error)
		}
		a.showDiagnostics(v.Diagnostics)
		if !v.Valid {
			invalid++
		}
		switch {
		case !v.Valid && v.Error == "":
			a.Warn("\n%s is not valid: %s.", v.Path, countDiagnostics(v.Diagnostics))
		case v.Valid && len(v.Diagnostics) > 0:
			a.Info("%s is valid, with %s: cluster %s.", v.Path, countDiagnostics(v.Diagnostics), v.Cluster)
		case v.Valid && !summary:
			a.Info("%s is valid: cluster %s.", v.Path, v.Cluster)
		}
		if len(v.Survival) > 0 && !summary {
			a.Info("%s", strings.TrimSuffix(render.Survival(v.Survival, a.Style()), "\n"))
		}
		if list := v.Checklist; list != nil && (len(list.Missed) > 0 || !summary) {
			a.Info("%s", strings.TrimSuffix(render.Checklist(v.Path, list.Missed, list.Accepted), "\n"))
		}
	}
	if summary {
		a.Info("%s: %d valid, %d not valid.", state.Count(len(result.Specs), "spec"), len(result.Specs)-invalid, invalid)
	}
	if summary && result.Missed > 0 {
		a.Info("They miss %s of the production checklist in all.", state.Count(result.Missed, "item"))
	}
	return nil
}

func countDiagnostics(ds hclspec.Diagnostics) string {
	switch {
	case ds.Warnings() == 0:
		return state.Count(ds.Errors(), "error")
	case ds.Errors() == 0:
		return state.Count(ds.Warnings(), "warning")
	}
	return state.Count(ds.Errors(), "error") + ", " + state.Count(ds.Warnings(), "warning")
}
