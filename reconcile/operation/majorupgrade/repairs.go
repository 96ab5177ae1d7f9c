package majorupgrade

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// DescribeRepair returns the state of a repair, and the next action.
func DescribeRepair(repair state.Repair, rec *state.Record, obs state.Observed) string {
	reports := obs.Nodes[rec.Primary].Report.Repairs
	i := slices.IndexFunc(reports, func(r state.RepairReport) bool { return r.ID == repair.ID() && r.Obstacle != "" })
	switch object := repair.Object; {
	case i >= 0:
		return fmt.Sprintf("%s, and %s: %s", object, reports[i].Obstacle, object.Remedy())
	case object.Verdict == pg.Deferred:
		return fmt.Sprintf("%s: ram is checking it with amcheck", object)
	case repair.IsAutomatic():
		return fmt.Sprintf("%s: ram is rebuilding it%s", object, object.DescribeRepairTime())
	default:
		return fmt.Sprintf("%s: %s", object, object.Remedy())
	}
}

// Acknowledgeable returns the repairs of the objects with the given paths, or an error if one has none. Without paths,
// it returns all except the indexes that ram is still rebuilding, or an error if that leaves none.
func Acknowledgeable(rec *state.Record, obs state.Observed, paths []string) ([]state.Repair, error) {
	for _, path := range paths {
		if !slices.ContainsFunc(rec.Repairs, func(r state.Repair) bool { return r.Object.Path() == path }) {
			return nil, fmt.Errorf("no object that awaits a repair has the name %s: run ramctrl upgrade acknowledge without "+
				"a name to list them", path)
		}
	}
	reports := obs.Nodes[rec.Primary].Report.Repairs
	selected := slices.DeleteFunc(slices.Clone(rec.Repairs), func(repair state.Repair) bool {
		if len(paths) > 0 {
			return !slices.Contains(paths, repair.Object.Path())
		}
		wasTried := slices.ContainsFunc(reports, func(r state.RepairReport) bool { return r.ID == repair.ID() })
		return repair.IsAutomatic() && !wasTried
	})
	if len(selected) == 0 {
		return nil, errors.New("no object awaits a manual repair after a major upgrade")
	}
	return selected, nil
}
