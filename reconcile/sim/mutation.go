package sim

import "github.com/ramhq/ram/reconcile/state"

// Mutation deliberately breaks a rule at the boundary between the decision functions and the simulation, to show that
// the checks detect it. The zero value breaks none.
type Mutation struct {
	// Observed and Record modify the inputs of the leader's decisions. Transition modifies the result of a command.
	Observed   func(*state.Record, *state.Observed)
	Record     func(*state.Record)
	Transition func(*state.Record)

	// TrustPushes makes an agent follow a pushed assignment before any leader has replied to its report.
	TrustPushes bool
	// TrustOldAssignment makes an agent act on its last assignment after a restart, before any contact with a leader.
	TrustOldAssignment bool
	// NoColdStart makes an agent trust the disks of its host after a restart.
	NoColdStart bool
	// KeepSessions leaves the sessions of applications on a standby that is promoted while it is closed.
	KeepSessions bool
	// AnyTimeline lets a promotion begin the timeline that PostgreSQL would choose.
	AnyTimeline bool
	// NoCheckpoint makes an agent report a sync set as effective before the checkpointer has read it.
	NoCheckpoint bool
	// PositionBeforeDetach makes an agent report the end of WAL from before it detached.
	PositionBeforeDetach bool
	// ReportStoppedEarly makes an agent report a server as stopped while it still has processes.
	ReportStoppedEarly bool
	// LeaseFromReply measures a lease from the time of the reply.
	LeaseFromReply bool
	// AlwaysGrace gives a grace period even to a primary that commits alone.
	AlwaysGrace bool
	// TrustPositions makes an agent trust the WAL of a standby, whatever has run on its data directory.
	TrustPositions bool
	// RewindAnything makes an agent rewind every directory whose timeline history has diverged.
	RewindAnything bool
	// GrantAnyTerm makes voters grant leases for any term.
	GrantAnyTerm bool

	// NoComparison makes a node report the path to a standby as good unless it is poor by its own history.
	NoComparison bool
	// OnlyPathsToPrimary makes a node report every path to a standby as good.
	OnlyPathsToPrimary bool
	// OneSession makes all probes of the local server use the session that ramd has open.
	OneSession bool

	// ConfirmBeforeFlush makes a WAL witness confirm WAL that it has only written.
	ConfirmBeforeFlush bool
	// KeepFlushPosition makes it report its position on the previous timeline to a new primary.
	KeepFlushPosition bool
	// StartWithGap makes it begin each stream at the end of the primary's WAL.
	StartWithGap bool
	// CountTwice gives it two connections under one name.
	CountTwice bool

	// TrustCatalog makes a job delete the backups that the leader has chosen, without listing the repository again.
	TrustCatalog bool

	// TrustHeartbeats makes the leader compare no poolers, whatever it suspects of the endpoint's holder.
	TrustHeartbeats bool
	// TrustCandidates makes every candidate pass a comparison of poolers.
	TrustCandidates bool
}
