package liveness

import (
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// LeaseRequest is the primary's heartbeat. Its agent sends one to every voter, several times within failover.detect, to
// renew the lease.
type LeaseRequest struct {
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// Receiver is the incarnation of the addressed voter.
	Receiver string `json:"receiver,omitempty"`
	Term     uint64 `json:"term"`
	// LSN is the primary's last known WAL position.
	LSN pg.LSN `json:"lsn,omitempty"`
}

// LeaseReply is a voter's response to a LeaseRequest.
type LeaseReply struct {
	// Term is the highest term that the voter has observed.
	Term uint64 `json:"term"`
	// Voter is set if this voter renews the lease. Leader is set if it does so as a Raft leader that has recently been
	// in contact with a majority.
	Voter  bool `json:"voter,omitempty"`
	Leader bool `json:"leader,omitempty"`
	// Age is an upper bound on the time since the leader's last contact with a majority.
	Age time.Duration `json:"age_ns,omitempty"`
}

// HeartbeatInterval returns the time between two heartbeats. There are four within failover.detect, so that one lost
// heartbeat does not count as a failure.
func HeartbeatInterval(detect time.Duration) time.Duration { return max(detect/4, 10*time.Millisecond) }

// ReplyToLease returns a voter's reply to a request. highestTerm is the highest term that the voter had seen before the
// request, and at least rec.Term. A newly started voter grants nothing until a lease has expired, since it may have
// seen a higher term before its restart. If asLeader is set and the voter is the Raft leader, it also sets Leader and
// Age in the reply once it has verified its majority.
func ReplyToLease(
	rec *state.Record, r LeaseRequest, highestTerm uint64, uptime, lease time.Duration,
) (reply LeaseReply, asLeader bool) {
	if r.Term < highestTerm {
		// The sender is the primary of an earlier term.
		return LeaseReply{Term: highestTerm}, false
	}
	// The sender is checked only for the term of this voter's cluster state. For a later term, that state may lag.
	if rec.Term == r.Term && rec.Primary != r.Node {
		return LeaseReply{Term: highestTerm}, false
	}
	return LeaseReply{Term: highestTerm, Voter: uptime > LeaseExpiryWait(lease)}, rec.Term == r.Term
}

// LeaseGranted reports whether the replies renew a lease. This requires a majority of the voters, or the leader alone.
// The leader suffices because it has seen every term that a majority has committed. The lease begins at the time at
// which the request was sent, minus age.
func LeaseGranted(replies []LeaseReply, voters int) (granted bool, age time.Duration) {
	renewing := 0
	for _, r := range replies {
		if r.Voter {
			renewing++
		}
		if r.Leader {
			granted = true
			age = r.Age
		}
	}
	if 2*renewing > voters {
		return true, 0
	}
	return granted, age
}

// CampaignDelay determines when a voter that has lost contact with the leader starts a Raft election, ahead of Raft's
// own timeout. If the Raft leader and the PostgreSQL primary are on the same failed host, a new leader is then elected
// before the failover must begin. Each voter has a different delay, to avoid split votes. See section 5.2 of
// https://raft.github.io/raft.pdf.
type CampaignDelay struct {
	First time.Duration // from the last contact with the leader to the first election
	Retry time.Duration // from one election to the next
}

// CampaignDelayOf returns the delay of the voter own. It returns false if own is the leader or not a voter.
func CampaignDelayOf(voters []string, own, leader string, detect time.Duration) (CampaignDelay, bool) {
	if own == leader || !slices.Contains(voters, own) {
		return CampaignDelay{}, false
	}
	// The voters other than the leader take turns in the order of their names, one slot apart.
	slot := detect / 6
	delay := CampaignDelay{First: detect / 2, Retry: time.Duration(len(voters)-1) * slot}
	for _, v := range voters {
		if v != leader && v < own {
			delay.First += slot
		}
	}
	return delay, true
}

// LeaseExpiryWait returns how long to wait until a lease has certainly expired. It adds 5% to the lease, to allow
// for clock drift between hosts.
func LeaseExpiryWait(lease time.Duration) time.Duration { return lease + lease/20 }

// GracePeriod is how long a primary may outlast its lease while every commit waits for standbys. It lets the server
// survive a stall, at the cost of stale reads if it has been replaced. Leaders rely on this value, so a longer one needs
// a new cluster version.
const GracePeriod = 25 * time.Second

// graceFormat is the first cluster version in which every leader allows for GracePeriod.
const graceFormat = 8

// ShutdownWait returns how long to wait until a primary whose lease is no longer renewed has certainly stopped.
func ShutdownWait(rec *state.Record) time.Duration {
	return LeaseExpiryWait(rec.LongestLease() + GracePeriod)
}

// RevocationWait returns how long the failover in progress waits for the old primary's lease, once the voters have
// revoked it. In its grace period a primary commits only with standbys, so their promises fence it. The grace period
// therefore counts only if an operator's confirmation takes the place of these promises (S1).
func RevocationWait(rec *state.Record) time.Duration {
	if rec.Failover.OldPrimaryStopped {
		return ShutdownWait(rec)
	}
	return LeaseExpiryWait(rec.LongestLease())
}

// TimeoutTracker holds the timeouts of the highest revision that an agent's process has seen. The leader sends them with
// every assignment, so a primary does not return to a longer lease when its copy of the cluster state lags, as after a
// restart. The zero TimeoutTracker has seen none. It is not safe for concurrent use.
type TimeoutTracker struct {
	latest state.Timeouts
	since  time.Time // when latest.Lease last changed, on the monotonic clock
}

// Add records timeouts, unless they are zero or outdated, and returns those to use.
func (t *TimeoutTracker) Add(seen state.Timeouts, now time.Time) state.Timeouts {
	if seen.Lease == 0 || seen.Revision < t.latest.Revision {
		return t.latest
	}
	if seen.Lease != t.latest.Lease {
		t.since = now
	}
	t.latest = seen
	return seen
}

// Report returns state.Report.Lease.
func (t *TimeoutTracker) Report(now time.Time) state.LeaseReport {
	if t.latest.Revision == 0 {
		return state.LeaseReport{}
	}
	return state.LeaseReport{Revision: t.latest.Revision, UnchangedFor: now.Sub(t.since)}
}

// ConfirmedLease returns the command that completes a reduction of failover.lease, or nil if that command is not due.
// Until the command is committed, a failover waits for the earlier, longer lease. The command is due once the primary's
// current ramd process has used the lower duration for so long that every longer lease has expired. That includes a
// lease which an earlier process has left with the guard.
func ConfirmedLease(rec *state.Record, obs state.Observed) *state.ConfirmLease {
	if rec.EarlierLease == 0 {
		// No earlier spec has a longer failover.lease that could still apply.
		return nil
	}
	used := obs.Nodes[rec.Primary].Report.Lease
	if used.Revision != rec.Revision {
		return nil // the primary has yet to receive the lower duration
	}
	if used.UnchangedFor <= LeaseExpiryWait(rec.EarlierLease) {
		return nil // a longer lease may still be valid
	}
	return &state.ConfirmLease{Term: rec.Term, Revision: rec.Revision}
}

// MayRunWithoutLease reports whether PostgreSQL on a node may keep running without a lease from the voters, according to
// its ramd's latest cluster state.
func MayRunWithoutLease(rec *state.Record, node string) bool {
	if rec.Spec == nil || rec.Primary != node || rec.Failover != nil {
		return false
	}
	if len(rec.Members) == 1 {
		return true // no other ramd can promote a standby
	}
	// In quorum mode, no standby is promoted until enough standbys have stopped replicating from the primary. In async
	// mode only the lease prevents two primaries, so ramd must be running again before the lease expires.
	return rec.Spec.Replication.Mode == spec.ModeQuorum && state.Synchronous(rec.Sync.All())
}

// Lease is the permission to run as the primary of a term.
type Lease struct {
	Term uint64
	// Until is compared on the monotonic clock.
	Until time.Time
	// Delegable is set if the synchronous standbys may renew the lease in place of the voters.
	Delegable bool
	// Grace is how long the server may run after Until. It is zero unless Delegable is set.
	Grace time.Duration
}

// NextLease returns the lease that results from a grant of the voters. rec is the node's own cluster state, a is its
// latest assignment, and previous is its latest lease.
func NextLease(rec *state.Record, a state.Assignment, previous Lease, term uint64, until time.Time) Lease {
	next := Lease{Term: term, Until: until, Delegable: isDelegable(rec, term, a, previous)}
	if next.Delegable && rec.Format >= graceFormat {
		next.Grace = GracePeriod
	}
	return next
}

// BypassesStandbys reports whether a role, a database or a subscription commits without the synchronous standbys. A
// replaced primary would keep acknowledging these commits, so it must get no grace period.
func BypassesStandbys(rec *state.Record, settings []pg.RoleSetting) bool {
	if rec.Spec == nil || len(rec.Members) == 1 {
		return false
	}
	const name = "synchronous_commit"
	return slices.ContainsFunc(settings, func(s pg.RoleSetting) bool {
		return strings.EqualFold(s.Name, name) && rec.Spec.UnsafeReason(name, s.Value) != ""
	})
}

// isDelegable returns Lease.Delegable for NextLease: whether the confirmations of the synchronous standbys may renew
// the lease of term in place of the voters. That is safe only while MayRunWithoutLease holds. The node's copy of the
// cluster state, rec, can lag behind its assignment, a. The result then depends on the previous lease.
func isDelegable(rec *state.Record, term uint64, a state.Assignment, previous Lease) bool {
	wasDelegable := previous.Term == term && previous.Delegable
	switch {
	case a.Term != term:
		// A switchover has begun since the request, and its shutdown may outlast the lease.
		return wasDelegable
	case rec.Term == term && rec.Assignments[a.Node].Serial >= a.Serial:
		// The cluster state is at least as recent as the assignment.
		return MayRunWithoutLease(rec, a.Node)
	}
	// The cluster state and the assignment are of different ages. The assignment can end the permission, but cannot give
	// it, because it does not show the other sync sets that a failover takes into account.
	return wasDelegable && a.Settings[pgconf.SyncNamesSetting] != ""
}

// ShouldDelegate reports whether the standbys should renew a lease of the given duration, because the voters have not
// renewed it for a third of that duration. A third exceeds HeartbeatInterval, and leaves time for a confirmation.
func (l Lease) ShouldDelegate(now time.Time, duration time.Duration) bool {
	return l.Delegable && l.Until.Sub(now) < duration*2/3
}

// HandsOverAtShutdown reports whether a node requests a switchover before its host shuts down. Without automatic
// failover, only an operator changes the primary.
func HandsOverAtShutdown(rec *state.Record, node string) bool {
	if rec.Spec == nil || rec.Primary != node {
		return false
	}
	hasStandby := len(rec.DataNodes()) > 1
	return rec.Spec.Failover.Automatic && hasStandby
}
