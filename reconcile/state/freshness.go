package state

// Epoch orders observations relative to a request, without a clock (S5). The leader raises it for a barrier, and sends
// it in its responses to reports. An observation that is stamped with an epoch therefore began after that epoch did.
// The zero Epoch precedes all others.
type Epoch struct {
	// Leadership is unique to one leadership of one node. Epochs of different leaderships are not ordered.
	Leadership string `json:"leadership"`
	Number     uint64 `json:"number"`
}

// Reaches reports whether e is known to be the same as other, or later.
func (e Epoch) Reaches(other Epoch) bool {
	if other.Number == 0 {
		return true
	}
	return e.Leadership == other.Leadership && e.Number >= other.Number
}

// Freshness is the relation of a node's latest observation to its assignment.
type Freshness string

const (
	// Unknown means that the node has not reported to this leader, or that its report is overdue.
	Unknown Freshness = "unknown"
	// Stale means that the observation began under another assignment, or before the barrier. It was true once, but an
	// action for an earlier assignment may have changed the host since.
	Stale Freshness = "stale"
	// Current means that the observation began after the agent had received the assignment, and after the barrier. All
	// actions for earlier assignments had ended by then. Parts that the agent could not determine are pg.DirUnknown or
	// pg.ServerUnknown.
	Current Freshness = "current"
)

// Freshness returns the freshness of the node's observation, given its assignment in the cluster state.
func (v NodeView) Freshness(a Assignment) Freshness {
	switch {
	case !v.Reachable:
		return Unknown
	case v.Report.Serial != a.Serial, !v.PassedBarrier():
		return Stale
	}
	return Current
}

// PassedBarrier reports whether the observation began after the barrier, if there is one.
func (v NodeView) PassedBarrier() bool { return v.Report.Epoch.Reaches(v.Barrier) }

// Idle reports whether the observation is Current, and the agent has begun no action since.
func (v NodeView) Idle(a Assignment) bool {
	return v.Freshness(a) == Current && v.Report.Activity == nil
}

// HasReceived reports whether the agent is reachable and holds the assignment. Its observation may be Stale, and stays
// so while the host hangs. Use HasReceived only for the parts of a report that the agent measures when it sends the
// report: Activity, UnknownFor and UnresponsiveFor.
func (v NodeView) HasReceived(a Assignment) bool {
	return v.Reachable && v.Report.ReceivedSerial() == a.Serial
}

// HasCurrentSpool reports whether the observation is Current, and the node's spool carries out the same assignment.
func (v NodeView) HasCurrentSpool(a Assignment) bool {
	return v.Freshness(a) == Current && v.Report.Spool != nil && v.Report.Spool.Serial == a.Serial
}

// HasApplied reports whether a node's server is running with its current assignment fully applied. An agent that has
// just started holds no assignment yet; it is then sufficient that the server has loaded the configuration.
func (v NodeView) HasApplied(a Assignment) bool {
	agentIsDone := v.Report.HasFinished(a) || v.Report.Unassigned()
	return v.Running() && v.Report.HasLoaded(a) && agentIsDone
}

// ReceivedSerial returns the serial of the agent's latest assignment, or zero if its process has received none.
func (r Report) ReceivedSerial() uint64 { return max(r.Serial, r.PendingSerial) }

// HighestSerial returns the highest serial in the node's agent, files and server.
func (r Report) HighestSerial() uint64 {
	return max(r.ReceivedSerial(), r.WrittenSerial, r.LoadedSerial, r.StartedSerial, r.AppliedSerial)
}

// Unassigned reports whether the observation began before the agent's process had received any assignment.
func (r Report) Unassigned() bool { return r.Serial == 0 }

// ObservedSince reports whether the observation began under the assignment with the given serial, or a later one. It
// is for facts that neither later assignments nor the loss of the node invalidate, such as the result of a restart.
func (r Report) ObservedSince(serial uint64) bool { return r.Serial >= serial }

// An agent applies an assignment in three stages: it writes the files, has the server load them, and finishes with the
// roles and replication slots. The host records the serial of each stage, so the following methods need no check of
// freshness. A higher serial in the files is another node's, copied by a clone or by pg_rewind.

// HasWritten reports whether the configuration files have the serial of the assignment.
func (r Report) HasWritten(a Assignment) bool { return r.WrittenSerial == a.Serial }

// HasLoaded reports whether the running server has loaded the configuration of the assignment.
func (r Report) HasLoaded(a Assignment) bool { return r.LoadedSerial == a.Serial }

// HasFinished reports whether the agent has completed the last stage of the assignment.
func (r Report) HasFinished(a Assignment) bool { return r.AppliedSerial >= a.Serial }

// FinishedSince reports whether the agent has completed the assignment with the given serial, or a later one.
func (r Report) FinishedSince(serial uint64) bool { return r.AppliedSerial >= serial }

// Settled reports whether the agent has finished every assignment that it has received.
func (r Report) Settled() bool { return r.AppliedSerial >= r.ReceivedSerial() }

// AppliesFirst reports whether the agent has received an assignment, and has not finished any yet.
func (r Report) AppliesFirst() bool { return r.AppliedSerial == 0 && !r.Settled() }

// StartedFor reports whether the running server was started for the assignment.
func (r Report) StartedFor(a Assignment) bool { return r.StartedSerial == a.Serial }

// AwaitsRestart reports whether no running server was started since the assignment's latest restart request. That
// includes a stopped server if a restart was ever requested.
func (r Report) AwaitsRestart(a Assignment) bool { return r.StartedSerial < a.Restart }

// WithdrawnRestart returns the value of Assignment.Restart with which a running server is not restarted.
func (r Report) WithdrawnRestart(a Assignment) uint64 {
	if r.StartedSerial == 0 {
		return a.Restart
	}
	return min(a.Restart, r.StartedSerial)
}

// ColdStart reports whether the node's data has not been seen to work since its ramd started; see ColdStartID.
func (r Report) ColdStart() bool { return r.ColdStartID != "" }

// ColdStartSinceGrant reports whether the node has had a cold start on which the assignment's StartPermit is not based.
func (r Report) ColdStartSinceGrant(a Assignment) bool {
	return r.ColdStart() && a.Grant.ColdStartID != r.ColdStartID
}

// HasValidPermit reports whether the agent may still start its server as the primary; see Assignment.MayStartAfter.
func (r Report) HasValidPermit(a Assignment) bool {
	return a.MayStartAfter(r.UsedStartPermit, r.ColdStartID)
}
