package status

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

// stallWarnings describes the restores, verifications and extractions that make no progress.
func stallWarnings(rec *state.Record, obs state.Observed) (warnings []string) {
	for _, node := range slices.Sorted(maps.Keys(obs.Nodes)) {
		v := obs.Nodes[node]
		if !v.Reachable {
			continue
		}
		warn := func(work string, s *state.Stall, cancel string) {
			warnings = append(warnings, fmt.Sprintf("%s on node %s has made %s, in the phase %q: "+
				"check the repository, and the disks and processes of that host%s", work, node, s, s.Phase, cancel))
		}
		if a := v.Report.Activity; a != nil && a.Stall != nil {
			cancel := ""
			if op := rec.ActiveOperation(restore.Name); op != nil && op.Phase.Cancel {
				cancel = fmt.Sprintf("; or run ramctrl operation cancel %d", op.ID)
			}
			warn("the restore", a.Stall, cancel)
		}
		if j := v.Report.Job; j != nil && j.Stall != nil && rec.Job != nil && rec.Job.ID == j.ID {
			warn(fmt.Sprintf("job %d (%s)", j.ID, rec.Job.Kind), j.Stall, fmt.Sprintf("; or run ramctrl backup cancel %d", j.ID))
		}
	}
	return warnings
}
