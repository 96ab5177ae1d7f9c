package render

import (
	"cmp"

	"github.com/ramhq/ram/reconcile/state"
)

// activity describes the long-running action of a node, such as "cloning, 412 MB of 1.2 GB". It does not name the node.
func activity(a state.Activity) string {
	return cmp.Or(participles[a.Step], string(a.Step)) + transferred(a)
}

// transferred returns the progress of an activity as a suffix, such as ", 412 MB of 1.2 GB, 53 MB/s, 15s left", or an
// empty string.
func transferred(a state.Activity) string {
	if a.Stall != nil {
		return ", " + a.Stall.String()
	}
	if text := Transfer(a.Done, a.Total, float64(a.Rate)); text != "" {
		return ", " + text
	}
	return ""
}

var participles = map[state.StepKind]string{
	state.StepJoin:      "joining",
	state.StepInit:      "initializing",
	state.StepAdopt:     "being adopted",
	state.StepRelease:   "being released",
	state.StepClone:     "cloning",
	state.StepConfigure: "configuring",
	state.StepStart:     "starting",
	state.StepRestart:   "restarting",
	state.StepFollow:    "connecting to its upstream",
	state.StepFailover:  "changing its role",
	state.StepRewind:    "rewinding its data",
	state.StepRestore:   "restoring",
	state.StepRetire:    "being removed from the cluster",
	state.StepLeave:     "leaving the cluster",
	state.StepReaddress: "changing its address",
}
