package status

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

// stallWarnings describes the restores and jobs that make no progress, and the scheduled backups that cannot begin.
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
			warn("the restore", a.Stall, "")
		}
		if s := v.Report.Staging; s != nil && s.Activity != nil && s.Activity.Stall != nil {
			warn("the restore", s.Activity.Stall, fmt.Sprintf("; or run ramctrl operation cancel %d", s.ID.Operation))
		}
		for _, j := range v.Report.Jobs {
			if op, found := rec.Operation(j.ID); j.Stall != nil && found && op.InProgress() {
				warn(op.Title(), j.Stall, fmt.Sprintf("; or run ramctrl operation cancel %d", j.ID))
			}
		}
	}
	for _, d := range backups.Delays(rec, obs) {
		warnings = append(warnings, d.Message+": "+d.Reason)
	}
	return warnings
}

// addBackupDelay adds whether the node delays a scheduled backup.
func (f *findings) addBackupDelay(delays []backups.Delay) {
	if i := slices.IndexFunc(delays, func(d backups.Delay) bool { return d.Node == f.node }); i >= 0 {
		f.add(state.TopicBackupDelay, state.EventJob, state.Warning, delays[i].Message, delays[i].Reason)
	} else {
		f.add(state.TopicBackupDelay, state.EventJob, state.Info, "no scheduled backup waits for node "+f.node+" any longer", "")
	}
}
