package state

import (
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

// IsolatedCopy is the condition that the primary reports while Record.Isolated suspends anything.
const IsolatedCopy ConditionCode = "isolated_copy"

// IsolationRemedy is the advice for a cluster that is isolated.
const IsolationRemedy = "if the original cluster is gone, run ramctrl backup claim for the repository of that backup; " +
	"otherwise remove or change them in the spec, and run ramctrl backup claim --end-isolation"

// IsolationReason describes the state of Record.Isolated.
const IsolationReason = "archive_command, the endpoint and notifications are suspended, because the spec of a " +
	"cluster that was created from a backup may have those of the original"

// Isolated reports whether the cluster must not run the spec's archive_command, hold its endpoint or deliver its
// notifications. That is so while it is being created from a backup, and then until an operator ends the isolation.
// Repositories need no such rule, because they have an owner.
func (r *Record) Isolated() bool {
	if r.SystemID == 0 {
		return r.Spec != nil && BootstrapSource(r.Spec) != nil && ActsOnOutside(r.Spec)
	}
	return r.UnconfirmedCopy
}

// ActsOnOutside reports whether a spec has anything that Record.Isolated suspends.
func ActsOnOutside(c *spec.Cluster) bool {
	hasLibrary := func(n spec.Node) bool { return c.Parameter(n, "archive_library") != "" }
	archivesExternally := c.HasArchiveCommand() || slices.ContainsFunc(c.Nodes, hasLibrary)
	return archivesExternally || c.Endpoint.HasHolder() || len(c.Notify) > 0
}

// endIsolation implements Command.EndIsolation.
func (r *Record) endIsolation(at time.Time, by string) {
	if !r.UnconfirmedCopy {
		return
	}
	r.UnconfirmedCopy = false
	r.addEvent(at, Event{
		Kind: EventRestore, Severity: Info, Reason: "requested by " + by,
		Message: "archive_command, the endpoint and notifications are no longer suspended",
	})
}
