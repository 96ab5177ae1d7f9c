package speccmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aymanbagabas/go-udiff"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

type driftFlags struct {
	since           time.Duration
	patch, detailed bool
}

// driftOutput is the JSON output of drift.
type driftOutput struct {
	Format int `json:"format"`
	api.DriftResponse
	// Patch is a unified diff. It is only set with --patch.
	Patch string `json:"patch,omitempty"`
}

func (a app) driftCommand() *cobra.Command {
	var f driftFlags
	cmd := &cobra.Command{
		Use:   "drift",
		Short: "Show manual changes to the servers",
		Long: `Show manual changes to the servers, with the value in the spec and the actual
value. A change is "reported" if the spec's drift block keeps it, "pending" if
it is about to be reverted, or "reverted". Ignored changes are not shown, and
sensitive values are masked. Roles and databases are compared with the spec when
you run the command. A warning names each node or database that could not be
compared.

With --patch, print the edits that would add the listed changes to the spec. The
diff is against the spec in canonical format, not against your files; make the
same edits in your files and apply them.

With --detailed-exitcode, the exit code is 0 if no change is reported or
pending, 2 if one is, and 1 on error or if an incomplete comparison found none.`,
		Example: `  ramctrl spec drift
  ramctrl spec drift --patch --since 10m
  ramctrl spec drift --detailed-exitcode -o json`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().DurationVar(&f.since, "since", 24*time.Hour, "include changes that were reverted within this `TIME` (0: none)")
	cmd.Flags().BoolVar(&f.patch, "patch", false, "print a spec diff that would accept the changes")
	cmd.Flags().BoolVar(&f.detailed, "detailed-exitcode", false, "exit with 2 if a change is reported or pending")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		return a.drift(ctx, client, f)
	})
	return cmd
}

func (a app) drift(ctx context.Context, client *api.Client, f driftFlags) error {
	// awaitHosts only prints progress while the request runs.
	found, err := awaitHosts(a, func() (api.DriftResponse, error) { return api.DriftRoute.Call(ctx, client) })
	if err != nil {
		return err
	}
	out := driftOutput{Format: cli.OutputFormat, DriftResponse: found}
	out.Drift = slices.DeleteFunc(out.Drift, func(d status.NodeDrift) bool {
		return d.State == status.DriftReverted && (f.since == 0 || time.Since(d.RevertedAt) > f.since)
	})
	for _, text := range out.NotCompared {
		a.Warn("Warning: could not compare %s.", text)
	}
	if f.patch && len(out.Drift) > 0 {
		out.Patch, err = a.driftPatch(ctx, client, out.Drift)
		if err != nil {
			return err
		}
	}
	switch {
	case a.JSON():
		err = a.PrintJSON(out)
	case f.patch:
		_, err = fmt.Fprint(a.Sys.Stdout, out.Patch)
	case len(out.Drift) > 0:
		err = a.Print(render.Drift(out.Drift, a.Style()))
	case len(out.NotCompared) > 0:
		a.Info("The comparison is incomplete. It found no changes elsewhere.")
	default:
		a.Info("No drift.")
	}
	inEffect := slices.ContainsFunc(out.Drift, func(d status.NodeDrift) bool { return d.State != status.DriftReverted })
	switch {
	case err != nil, !f.detailed:
	// Drift that was found is a definite result, even if the comparison was incomplete.
	case inEffect:
		return cli.ExitChanges
	case len(out.NotCompared) > 0:
		return errors.New("drift cannot be ruled out: see ramctrl status, and retry")
	}
	return err
}

// driftPatch returns a diff that adds the manual changes to the current spec. It warns about changes that the diff
// omits, and about changes that make the spec invalid.
func (a app) driftPatch(ctx context.Context, client *api.Client, drift []status.NodeDrift) (string, error) {
	current, err := api.SpecRoute.Call(ctx, client)
	if err != nil {
		return "", err
	}
	accepted, notes := status.AcceptDrift(current.Spec, drift)
	known := current.Spec.Validate() // ignore existing problems, such as those caused by encrypted sensitive values
	for _, p := range accepted.Validate() {
		if p.Severity == spec.SeverityError && !slices.Contains(known, p) {
			notes = append(notes, "the patched spec is not valid: "+p.Summary)
		}
	}
	for _, note := range notes {
		a.Warn("Warning: %s.", note)
	}
	name := fmt.Sprintf("revision %d", current.Revision)
	return udiff.Unified(name, name+" with drift", string(hclspec.Encode(current.Spec)), string(hclspec.Encode(accepted))), nil
}
