// Package filechange decides when a spec file that ramd watches (ramd start --watch) is applied.
//
// Several hosts can watch copies of the file, which are updated at different times. A version is applied when it is a
// new edit ([Decide]) on a majority of the watching hosts ([Majority]). A single copy that is outdated or on another
// branch therefore changes nothing, and a manual change of the spec lasts until the next edit.
package filechange

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// Decision classifies the content of one host's spec file.
type Decision string

// The decisions.
const (
	Current Decision = "current" // it is the current spec
	Edited  Decision = "edited"  // it has changed since the Baseline, and is proposed
	Stale   Decision = "stale"   // a later revision has replaced it, so it is not proposed
)

// Baseline is the last content of a host's spec file that was not a pending edit. The zero Baseline is unknown.
type Baseline struct {
	Digest string `json:"digest,omitempty"`
	// Revision is the last revision at which the file was the current spec, or at which it was first read.
	Revision uint64 `json:"revision,omitempty"`
}

// Decide classifies a spec file and returns the next baseline. The argument now is the file's current digest. A return
// to earlier content, as by git revert, is an edit too. The exception is content that was applied and replaced after
// the baseline's revision: the file then merely lags behind the other copies.
func Decide(rec *state.Record, base Baseline, now string) (Decision, Baseline) {
	switch {
	case rec.Spec == nil:
		// Any file may provide the first spec.
		return Edited, base
	case now == rec.Spec.Digest():
		return Current, Baseline{now, rec.Revision}
	case base.Digest == "":
		// Without a baseline, an edit cannot be distinguished from an outdated copy.
		return Stale, Baseline{now, rec.Revision}
	}
	replaced := slices.ContainsFunc(rec.History, func(r state.Revision) bool {
		return r.Digest == now && r.Number > base.Revision
	})
	if now == base.Digest || replaced {
		return Stale, Baseline{now, base.Revision}
	}
	return Edited, base
}

// Majority reports whether more than half of the watching members have the same edit as proposer. The edit is
// identified as in [state.Report.SpecFileEdit]. missing lists the members that count against the edit, sorted by name.
// They include any unreachable member that is known to watch, and any member that has yet to report to a new leader.
// The first spec needs no majority.
func Majority(rec *state.Record, obs state.Observed, proposer, edit string) (agreed bool, missing []string) {
	agreeing := 1
	for _, name := range slices.Sorted(maps.Keys(rec.Members)) {
		view := obs.Nodes[name]
		switch {
		case name == proposer:
			// It is counted already.
		case view.Reachable && view.Report.WatchesSpec && view.Report.SpecFileEdit == edit:
			agreeing++
		case !view.Reachable && rec.Passive(name): // the active site does not depend on the others
		case view.Report.WatchesSpec, !view.Reported && view.SinceReport < state.FirstReportLimit:
			missing = append(missing, name)
		}
	}
	return rec.Spec == nil || agreeing > len(missing), missing
}
