package planner

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// versionRejection returns why the cluster cannot move to the major version of a spec, or an empty string.
func versionRejection(rec *state.Record, desired *spec.Cluster) string {
	running := rec.System().Version
	wanted := desired.Postgres.Version
	upgrade := rec.Upgrade
	returnsToPrevious := wanted < running && rec.Upgraded() && wanted == upgrade.From.Version
	switch {
	case rec.SystemID == 0:
		// A cluster without data can begin with any version.
	case desired.ReleaseTo != "" && rec.UpgradeFor(desired) != nil:
		return "the servers cannot be released during a major upgrade: finalize it, or set postgres.version back first"
	case rec.RemovedDuringUpgrade(desired) != "":
		// Commits may depend on the node, and the sync set cannot change during the write pause. The error of Admit
		// describes the operation in progress.
		return fmt.Sprintf("node %s cannot be removed while %s", rec.RemovedDuringUpgrade(desired),
			rec.Admit(state.ToPlan))
	case returnsToPrevious && upgrade.Fallback != "":
		return fmt.Sprintf("postgres.version cannot return from %d to %d by a change of the spec, because that discards "+
			"the writes since the upgrade: run ramctrl upgrade rollback first, or keep %[1]d", running, wanted)
	case wanted < running:
		return fmt.Sprintf("postgres.version cannot change from %d to %d, because PostgreSQL has no downgrade: keep "+
			"%[1]d, or restore a backup of PostgreSQL %[2]d into a new cluster", running, wanted)
	case wanted > running && rec.Upgraded():
		return fmt.Sprintf("the upgrade to PostgreSQL %d is not complete: run ramctrl upgrade finalize first", running)
	}
	return ""
}

// blockHaltedUpgrade adds the blocker for a version in the spec whose upgrade was rolled back.
func (d *builder) blockHaltedUpgrade() {
	if u := d.rec.UpgradeFor(d.written); u != nil && u.Halted != "" {
		d.block(state.CodeOperationBlocked, "", "%s", u.DescribeHalt())
	}
}
