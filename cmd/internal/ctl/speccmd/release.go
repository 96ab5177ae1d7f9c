package speccmd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

func (a app) releaseCommand() *cobra.Command {
	var f applyFlags
	var to string
	cmd := &cobra.Command{
		Use:   "release",
		Short: "Stop managing the PostgreSQL servers and leave them running",
		Long: `Turn the servers into ordinary PostgreSQL servers that keep replicating without
ram. No data is copied or deleted. Each server restarts once in place, standbys
first and the primary last. It keeps its current settings, and its certificate
if ram issued one. Everything else that is specific to ram is removed. Adopted
servers get their original postgresql.conf back, unless it is obsolete.

Afterwards, ramd no longer starts or stops PostgreSQL, and there is no automatic
failover. The output lists the remaining steps for each host. To manage the
servers with ram again, adopt them with "ramctrl spec import".

With --to patroni, a Patroni configuration is also written to each host, and the
output lists the commands that hand the running servers over to Patroni. The
file contains a password, and is readable only by root and the PostgreSQL system
user. Rerun the command to print the instructions again.`,
		Example: `  ramctrl spec release
  ramctrl spec release --to patroni`,
	}
	f.Flags.Add(cmd)
	cmd.Flags().StringVar(&to, "to", "", "hand the servers to `TARGET`: service (on each host) or patroni (default: "+
		"service, or the target already chosen)")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if !slices.Contains([]string{"", spec.ReleaseToService, spec.ReleaseToPatroni}, to) {
			return cli.Usagef("invalid --to %q: must be service or patroni", to)
		}
		return a.release(ctx, to, f)
	})
	return cmd
}

func (a app) release(ctx context.Context, to string, f applyFlags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	current, err := api.SpecRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	if current.Spec == nil || current.Revision == 0 {
		return errors.New("there is nothing to release: no spec has been applied yet")
	}
	// A repeated release to Patroni only prints the instructions again, provided that all reachable nodes are done.
	if to != spec.ReleaseToService && current.Spec.ReleaseTo == spec.ReleaseToPatroni {
		if shown, err := a.showPatroniHandover(ctx, client, current.Spec, true); shown || err != nil {
			return err // applying again would wait for a lost node
		}
	}
	next := *current.Spec
	to = cmp.Or(to, next.ReleaseTo, spec.ReleaseToService)
	next.ReleaseTo = to
	p := proposal{spec: &next, source: string(hclspec.Encode(&next)), cause: state.TriggerRelease, message: "release"}
	if err := a.apply(ctx, p, f); err != nil {
		return err
	}
	if f.Detach {
		a.Info("\nThe release continues in the background. ramctrl status shows its progress, " +
			"and ramctrl events shows how each server is started at boot.")
	}
	switch {
	case to == spec.ReleaseToPatroni && f.Detach:
		a.Info("\nOnce all servers are released, run ramctrl spec release --to patroni again to print the commands that " +
			"hand them over to Patroni.")
	case to == spec.ReleaseToPatroni:
		// Print the instructions even if some nodes are not released yet; they name those nodes.
		if _, err := a.showPatroniHandover(ctx, client, &next, false); err != nil {
			return err
		}
	default:
		a.Info("\nOnce all servers are released: on every host, run systemctl disable --now ramd@%s, and remove the package ram. "+
			"Keep /var/lib/ram as long as a data directory is in it.", next.Name)
	}
	a.Info("\nServers keep any certificate issued by ram as server.pem in the data directory. " +
		"It is valid for at most two years and is no longer renewed: " +
		"openssl x509 -enddate -noout -in server.pem prints its expiry date. " +
		"Replace it before then if clients verify it (sslmode=verify-full).")
	return nil
}
