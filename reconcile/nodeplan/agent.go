package nodeplan

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Accepts reports whether an agent replaces its current assignment with the one that it has received. pushed is set if
// the leader has pushed the assignment, and clear if the assignment came in a response to a report.
func Accepts(current, received state.Assignment, pushed bool) bool {
	if pushed && current.Serial == 0 {
		// No response to a report of this process has brought an assignment yet. The push may be stale, and its sender
		// may no longer be the leader (S4).
		return false
	}
	// Pushes and responses may arrive out of order.
	return received.Serial >= current.Serial
}

// Rejection returns the problem for which an agent does not carry out an assignment, or nil if the assignment is valid
// or absent. After a rejection the agent changes nothing, as in a pause, and does not report the assignment as
// received. The leader therefore attributes no promise to the node (S2).
func Rejection(received state.Assignment) *state.Problem {
	err := received.Validate()
	if received.Serial == 0 || err == nil {
		return nil
	}
	return &state.Problem{Code: state.CodeActionFailed, Attempts: 1, Text: fmt.Sprintf(
		"this version of ramd cannot carry out its assignment (%s), and leaves PostgreSQL unchanged: upgrade ramd on this host",
		strings.ReplaceAll(err.Error(), "\n", "; "))}
}

// LeaseTerm returns the term for which an agent renews its lease, and whether the node was granted the primary role in
// that term. The agent must check the grant itself, because a voter that has yet to apply a term renews the lease of
// any node (S1). rejected is a later assignment that the agent has rejected, or the zero Assignment.
//
// A term numbers the primaries, and the lease is the time for which the primary may accept writes. An agent rejects an
// assignment that its version of ramd cannot carry out.
func LeaseTerm(current, rejected state.Assignment) (term uint64, granted bool) {
	switch {
	case rejected.Serial == 0:
		// There is no rejected assignment.
	case rejected.Term != current.Term:
		current = rejected // a new term ends the grant, even if the agent cannot carry out its assignment
	case rejected.Role() == state.RolePrimary:
		current = rejected // within one term, a rejected assignment can confirm a grant, but cannot end it
	}
	return current.Term, current.Role() == state.RolePrimary
}

// Interrupts reports whether an action that is running for the current assignment is canceled when the agent accepts
// the next one. paused is set if the agent must change nothing from now on.
func Interrupts(current, next state.Assignment, paused bool) bool {
	if paused {
		return true
	}
	// Only the following changes interrupt an action. It continues through others, such as a change of the settings.
	otherDuty := next.Role() != current.Role() || next.Draining() != current.Draining()
	otherUpstream := upstreamOf(next) != upstreamOf(current)
	otherData := next.Data.Generation != current.Data.Generation
	otherTask := next.Fenced() != current.Fenced() || next.Upgrade().Interrupts(current.Upgrade())
	return otherDuty || otherUpstream || otherData || otherTask
}

// upstreamOf returns the name of the node from which an assignment replicates, or an empty string.
func upstreamOf(a state.Assignment) string {
	if a.Upstream() == nil {
		return ""
	}
	return a.Upstream().Node
}

// NeedsLease reports whether the agent must obtain a lease, the voters' confirmation that the node is still the
// primary, before an action on a host. The assignment alone does not suffice, because it may be out of date.
func NeedsLease(a state.Assignment, host HostState, action Action) bool {
	if a.Role() != state.RolePrimary {
		return false
	}
	switch action.Kind {
	case ActStart, ActPromote, ActAdopt, ActRelease:
		return true // these actions start or promote the primary
	case ActWrite:
		// The standbys may have renewed the current lease after the voters had ceased to. That lease does not cover
		// commits without standbys (S3).
		return beginsToCommitAlone(a, host)
	}
	return false
}

// beginsToCommitAlone reports whether the files of an assignment may let a running primary commit without standbys
// for which it has waited so far.
func beginsToCommitAlone(a state.Assignment, host HostState) bool {
	runsAsPrimary := host.Server.State != pg.ServerStopped && !host.Server.Recovery
	if !runsAsPrimary {
		return false
	}
	if a.Settings[pgconf.SyncNamesSetting] != "" {
		return false // commits will wait for standbys
	}
	// If the loaded value is unknown, commits may be waiting for standbys now.
	loaded, known := host.Server.Settings[pgconf.SyncNamesSetting]
	return loaded != "" || !known
}

// Stamp is the serial of an agent's assignment, and its latest epoch, at the beginning of an observation.
type Stamp struct {
	Serial uint64
	Epoch  state.Epoch
}

// Report returns the parts of a report that follow from the observation of a host, from the stamp of that observation,
// and from the agent's latest assignment. The stamp has the serial (version) of the assignment with which the
// observation began.
func (h HostState) Report(stamp Stamp, a state.Assignment) state.Report {
	r := state.Report{
		Data:   h.Data,
		Server: h.Server,
		AgentFacts: state.AgentFacts{
			Serial:          stamp.Serial,
			Epoch:           stamp.Epoch,
			AppliedSerial:   h.AppliedSerial,
			WrittenSerial:   h.WrittenSerial,
			LoadedSerial:    h.LoadedSerial,
			StartedSerial:   h.StartedSerial,
			UsedStartPermit: h.UsedStartPermit,
		},
		ReplicationFacts: state.ReplicationFacts{
			SyncEffectiveLSN: h.SyncEffectiveLSN,
			ManualPromotion:  h.ManuallyPromoted,
			WALEnd:           h.WALEnd,
			UnwatchedRun:     h.UnwatchedRun,
			StuckRestart:     h.StuckRestart,
		},
		ConfigFacts: state.ConfigFacts{
			Drift:          h.Drift,
			KeptDrift:      h.KeptDrift,
			Rejected:       h.Rejected,
			RejectedReload: h.RejectedReload,
		},
		OperationFacts: state.OperationFacts{
			ReleasedTo: h.ReleasedTo,
			Upgrade:    h.Upgrade,
			Retired:    a.Role() == state.RoleRetired && h.Data.State == pg.DirAbsent && h.Server.State == pg.ServerStopped,
		},
		HealthFacts: state.HealthFacts{Admission: h.Admission()},
	}
	// ColdStartID identifies a ramd process that has yet to see its server work. It is reported only once the process
	// has received an assignment; until then the serial is zero.
	if a.Serial != 0 {
		r.ColdStartID = h.ColdStartID
	}
	if a.Serial != stamp.Serial {
		// A later assignment has arrived since the observation began.
		r.PendingSerial = a.Serial
		r.Retired = false // a clone for the earlier assignment may still create the directory
	}
	return r
}

// NotStreamingFor returns state.Report.NotStreamingFor, given the time since LacksStream was last false.
func (h HostState) NotStreamingFor(a state.Assignment, sinceStreaming time.Duration) time.Duration {
	if !LacksStream(a, h.Server) {
		return 0
	}
	return sinceStreaming
}

// TransferReport returns state.Report.Transfer, given the time since the server's position or the serial of the stamp
// last changed.
func TransferReport(stamp Stamp, a state.Assignment, unchangedFor time.Duration) *state.TransferReport {
	if !a.FetchesWAL() || stamp.Serial != a.Serial {
		return nil
	}
	return &state.TransferReport{IdleFor: unchangedFor}
}

// ColdStart derives state.Report.ColdStartID from the observations of one ramd process.
type ColdStart struct{ id string }

// NewColdStart returns the ColdStart of a process that has just started. id must not be empty, and must differ from that
// of every earlier process of the node.
func NewColdStart(id string) *ColdStart { return &ColdStart{id} }

// Observe records an observation of the server, and returns the HostState.ColdStartID for it.
func (c *ColdStart) Observe(a state.Assignment, s pg.Server) string {
	if endsColdStart(a, s) {
		c.id = ""
	}
	return c.id
}

// endsColdStart reports whether a server is seen to work: it runs as a primary, or streams from a working primary. That
// ends the cold start, the time after the start of ramd in which the host's disks may come from an older snapshot.
func endsColdStart(a state.Assignment, s pg.Server) bool {
	if s.State != pg.ServerRunning || s.LSN == 0 {
		return false
	}
	if !s.Guarded && !a.BeingAdopted() {
		// Another program has started the server, without a check of its data. Such a server counts only until an
		// adoption has established the cluster's data.
		return false
	}
	if !s.Recovery {
		return true
	}
	// The standby streams WAL that its own ramd has stored (a spool), or that it fetches in a failover. That WAL does
	// not come from a working primary.
	if a.Data.Spooled() || a.FetchesWAL() {
		return false
	}
	return s.Receiver.Streaming()
}

// NeedsWALEnd reports whether an observation must include WALEnd: the host has a stopped primary that the leader may
// restart. The leader first compares that position with the other nodes, to detect lost WAL (S4).
func (h HostState) NeedsWALEnd(a state.Assignment) bool {
	stoppedPrimary := h.Server.State == pg.ServerStopped && h.Data.HasControlFileOfPrimary() && !h.Data.Rewinding
	if !stoppedPrimary {
		return false
	}
	if a.Detached() {
		return true // the failover in progress may choose the node again
	}
	// The primary waits for a permit to restart in its own term.
	return a.Role() == state.RolePrimary && !h.mayStart(a)
}

// Failure is the latest failure of an action or, with ActFail, a state in which no action is possible. The zero Failure
// means that there is none. An agent discards its Failure when it receives a new assignment, or has nothing left to do.
type Failure struct {
	Action ActionKind
	state.Problem
	// failedRewinds counts the consecutive rewinds that have failed although the primary was available.
	failedRewinds int
}

// maxRewindAttempts is how often a rewind may fail before the node is cloned.
const maxRewindAttempts = 3

// ExhaustsRewinds counts the failure of an action, and reports whether it was the last attempt at a rewind. An error
// that repeats is not temporary, whatever its text. Only an attempt that has reached the primary counts, because a
// clone needs the primary too. The caller must then call Add.
func (f *Failure) ExhaustsRewinds(action Action, reachedPrimary bool) bool {
	if action.Kind != ActRewind || !reachedPrimary {
		f.failedRewinds = 0
		return false
	}
	f.failedRewinds++
	return f.failedRewinds >= maxRewindAttempts
}

// Add records that an action has failed. Consecutive failures of one kind of action count as attempts.
func (f *Failure) Add(action Action, code state.Code, text string) {
	if f.Action != action.Kind {
		f.Attempts = 0
	}
	f.Action = action.Kind
	f.Problem = state.Problem{
		Code: code, Step: action.Step, Text: text, Attempts: f.Attempts + 1, Impossible: code == state.CodeActionImpossible,
	}
}

// Succeeded records that an action has succeeded. The failure of another kind of action remains.
func (f *Failure) Succeeded(action Action) {
	if f.Action == action.Kind || f.Action == ActFail {
		*f = Failure{}
	}
}

// Report returns state.Report.Problem.
func (f Failure) Report() *state.Problem {
	if f.Action == ActNone {
		return nil
	}
	return &f.Problem
}
