package state

import (
	"fmt"
	"slices"
)

// Claim is a set of locks that an activity holds or requests.
type Claim struct {
	// Name is the claim's row in the lock table of reconcile/DESIGN.md.
	Name  string
	Locks Locks
	Scope Scope
	// Owner is the kind of operation that makes the claim, if any. Claims with the same owner never conflict, so an
	// operation can enter its next phase, or supersede one of its kind.
	Owner OperationKind
}

// ReleaseOperation is the kind of the operation that releases the servers. Its lock outlasts it.
const ReleaseOperation OperationKind = "release"

// The claims that states of the cluster hold. An operation holds the locks of its Phase.
var (
	Paused      = Claim{Name: "paused", Locks: Locks{Exclusive: LockAutomation}}
	FailingOver = Claim{Name: "without a primary in a failover", Locks: Locks{Exclusive: LockTerm}}
	Released    = Claim{Name: "released", Locks: Locks{Exclusive: LockManagement}, Owner: ReleaseOperation}
	// Rebuilding is held for each standby that needs a backup or its WAL, from the request until it has caught up. That
	// includes every standby in DataCatchingUp, such as one that was adopted late or had damaged WAL.
	Rebuilding = Claim{Name: "rebuilding a standby", Locks: Locks{Shared: LockBackups}}
)

// The claims of requests, which hold their locks only at the moment of admission.
var (
	// ToChange applies a spec, requests an action of a node, begins a step, or completes a failover.
	ToChange = Claim{Name: "change", Locks: Locks{Shared: LockAutomation}}
	// ToPlan plans ordinary steps, applies SQL objects, or stops the replication to a standby.
	ToPlan = Claim{Name: "plan", Locks: Locks{Shared: LockManagement | LockTerm | LockServers}}
	// ToFailOver begins or amends a failover or switchover.
	ToFailOver = Claim{Name: "fail over", Locks: Locks{Shared: LockAutomation | LockManagement | LockPrimary}}
	// ToOperate starts an operation, which also needs the locks of its first phase.
	ToOperate = Claim{Name: "start operation", Locks: Locks{Shared: LockManagement | LockServers}}
	// ToStartJob starts a backup job on request. A pause or a release may last for days, with working servers.
	ToStartJob = Claim{Name: "start job", Locks: Locks{Shared: LockServers}}
	// ToScheduleJob starts a backup job automatically.
	ToScheduleJob = Claim{Name: "schedule job", Locks: ToPlan.Locks.With(ToChange.Locks)}
	// ToPause pauses the cluster.
	ToPause = Claim{Name: "pause", Locks: Paused.Locks}
	// ToRelease accepts a spec that releases the servers.
	ToRelease = Claim{Name: "release", Locks: Released.Locks.With(Locks{Shared: LockTerm | LockSecrets})}
)

// RequestClaims lists the claims of all requests. It must not be modified.
var RequestClaims = []Claim{ToChange, ToPlan, ToFailOver, ToOperate, ToStartJob, ToScheduleJob, ToPause, ToRelease}

func (c Claim) conflictsWith(other Claim) bool {
	if c.Owner != "" && c.Owner == other.Owner {
		return false
	}
	contested := c.Locks.contested(other.Locks)
	inOtherScope := c.Scope.separate(other.Scope)
	return contested&^inOtherScope != 0
}

// Conflict is the error for a claim that is not admitted. Its message ends with the operator's next action. It matches
// ErrStale, because a command is checked before it is proposed.
type Conflict struct {
	Reason
	// Awaited completes the phrase "waiting for".
	Awaited string
}

// Error returns the message.
func (c *Conflict) Error() string { return c.Message }

// Unwrap returns ErrStale.
func (c *Conflict) Unwrap() error { return ErrStale }

// Admit returns a *Conflict if a claim conflicts with a lock that is held, and otherwise nil. Transition enforces it.
// Other callers use it to wait, or to reject a request early.
func (r *Record) Admit(c Claim) error {
	if holder := r.findActive(func(o *Operation) bool { return c.conflictsWith(o.claim()) }); holder != nil {
		return holder.Conflict()
	}
	switch {
	case r.Releasing() && c.conflictsWith(Released):
		message := fmt.Sprintf("the servers of cluster %s have been released, and ram no longer manages them", r.Cluster)
		return &Conflict{Reason{CodeReleased, message}, "a spec without release_to"}
	case r.Pause != nil && c.conflictsWith(Paused):
		message := fmt.Sprintf("the cluster is paused by %s: run ramctrl resume first", r.Pause.By)
		return &Conflict{Reason{CodePaused, message}, "ramctrl resume"}
	case r.Failover != nil && c.conflictsWith(FailingOver):
		message := fmt.Sprintf("a %s is in progress, and the cluster has no primary at present: "+
			"retry when ramctrl status shows one", r.Failover.Kind)
		return &Conflict{Reason{CodeFailoverInProgress, message}, "a new primary"}
	// Unlike the states above, a rebuild locks only some repositories, so each standby is checked.
	case c.conflictsWith(Rebuilding):
		return r.admitBesideRebuilds(c)
	}
	return nil
}

// Admits reports whether Admit accepts a claim.
func (r *Record) Admits(c Claim) bool { return r.Admit(c) == nil }

// AdmitUpdate is Admit for the locks that an update of an operation acquires. An operation can always end.
func (r *Record) AdmitUpdate(u OperationUpdate) error {
	if u.ID == 0 {
		// An update without an ID starts an operation.
		return r.Admit(Claim{Locks: ToOperate.Locks.With(u.Phase.Locks), Scope: u.Scope, Owner: u.Kind})
	}
	o, found := r.Operation(u.ID)
	if !found || u.Outcome != "" {
		return nil
	}
	o.Phase = u.Phase
	return r.Admit(o.claim())
}

// Operation returns the operation with an ID. It reports false if that is neither in progress nor in the history.
func (r *Record) Operation(id uint64) (Operation, bool) {
	i := slices.IndexFunc(r.Operations, func(o Operation) bool { return o.ID == id })
	if i < 0 {
		return Operation{}, false
	}
	return r.Operations[i], true
}

// LockedBy returns the operation that holds a resource exclusively, or nil. The caller must not modify it.
func (r *Record) LockedBy(resource Resources) *Operation {
	return r.findActive(func(o *Operation) bool { return o.Phase.Locks.Exclusive&resource != 0 })
}

func (o *Operation) claim() Claim { return Claim{Locks: o.Phase.Locks, Scope: o.Scope, Owner: o.Kind} }
