package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// MinorUpgradeCommand is the command that restarts all servers that run outdated binaries.
const MinorUpgradeCommand = "ramctrl upgrade --minor"

// ProgramWarnings lists the servers whose running binaries differ from the installed ones, with the remedy.
func ProgramWarnings(obs state.Observed) []string {
	var warnings []string
	where := map[string][]string{} // nodes by difference
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		if v := obs.Nodes[name]; v.Running() && v.Report.Server.Binaries.Outdated() {
			difference := v.Report.Server.Binaries.String()
			where[difference] = append(where[difference], name)
		}
	}
	for _, difference := range slices.Sorted(maps.Keys(where)) {
		warnings = append(warnings, fmt.Sprintf("PostgreSQL on %s: %s; to restart while the poolers hold their clients, run %s",
			strings.Join(where[difference], ", "), difference, MinorUpgradeCommand))
	}
	return warnings
}

// DefectWarnings lists the known defects of the releases that the servers run, each with the remedy.
func DefectWarnings(obs state.Observed) (warnings []string) {
	running := map[pg.Release]bool{}
	for _, v := range obs.Nodes {
		if v.Running() {
			running[pg.Release(v.Report.Server.Version)] = true
		}
	}
	for _, release := range slices.Sorted(maps.Keys(running)) {
		for _, defect := range pg.DefectsOf(release) {
			warnings = append(warnings, defect.Warning(release))
		}
	}
	return warnings
}
