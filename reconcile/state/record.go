package state

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/access"
	"github.com/ramhq/ram/spec"
)

// Record is everything that Raft replicates. It is immutable: Transition returns a new one and shares
// what did not change, so that any number of goroutines can read a *Record without locks. The zero
// Record is a cluster that has not been bootstrapped.
type Record struct {
	// Format is the RecordFormat of the record. Version counts its changes.
	Format  int    `json:"format"`
	Version uint64 `json:"version,omitempty"`
	Cluster string `json:"cluster"`
	// ClusterID tells clusters of the same name apart. It is made at bootstrap.
	ClusterID string  `json:"cluster_id"`
	Secrets   Secrets `json:"secrets"`
	// Rotation is the replacement of Secrets.
	Rotation Rotation `json:"rotation,omitzero"`
	// Tokens are those that operators have made.
	Tokens access.Tokens `json:"tokens,omitempty"`

	// Spec is what the operator wants; nil while Revision is zero.
	Spec     *spec.Cluster `json:"spec,omitempty"`
	Revision uint64        `json:"revision"`
	// History holds the latest accepted revisions, oldest first, the one in
	// force last.
	History []Revision `json:"history,omitempty"`
	// Rollout is set while other maintenance windows apply than those of Spec.
	Rollout *Rollout `json:"rollout,omitempty"`
	// Source is the state of the spec's Git source.
	Source Source `json:"source,omitzero"`
	// PendingObjects has the paths of the SQL objects whose declaration the primary has yet to apply; see
	// spec.PendingObjects. Any other difference is drift, and no other object is dropped.
	PendingObjects []string `json:"pending_objects,omitempty"`
	// PendingSpec is a changed spec file that would destroy something. It waits until an operator
	// runs ramctrl apply --allow-destroy.
	PendingSpec *ProposedSpec `json:"pending_spec,omitempty"`
	Pause       *Pause        `json:"pause,omitempty"`

	// SystemID is PostgreSQL's system identifier. It is zero until the first node has been
	// initialised.
	SystemID pg.SystemID `json:"system_id,omitempty"`
	// Primary is the primary of Term. It is empty before the first primary, and during a failover.
	Primary string `json:"primary,omitempty"`
	Term    uint64 `json:"term"`
	// Timeline is the highest timeline that a server of the cluster was told to begin or was seen on.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// Failover is the failover or switchover that is in progress; nil for none.
	Failover *Failover `json:"failover,omitempty"`
	Sync     SyncState `json:"sync"`
	// Decisions are the latest decisions about who is the primary, oldest first.
	Decisions []DecisionRecord `json:"decisions,omitempty"`

	Members     map[string]Member     `json:"members"`
	Assignments map[string]Assignment `json:"assignments"`
	// Requests are operators' requests for which no step has begun yet, by node.
	Requests map[string]Request `json:"requests,omitempty"`
	// StoppedReplication has the standbys whose replication an operator has stopped, and who did it.
	StoppedReplication map[string]Pause `json:"stopped_replication,omitempty"`
	// AwaitingApply are nodes that have no data yet and get none until an operator applies a spec: ramd
	// found something else in the place of their data directories. Names are sorted.
	AwaitingApply []string `json:"awaiting_apply,omitempty"`

	// Operations are the operations in progress and the latest finished ones, oldest first.
	Operations    []Operation `json:"operations,omitempty"`
	LastOperation uint64      `json:"last_operation,omitempty"`

	// A data directory with a generation below MinGeneration is from before the last restore of the cluster.
	MinGeneration uint64 `json:"min_generation,omitempty"`

	// Job is the backup job that is in progress, nil for none. Jobs are finished ones, oldest first.
	Job     *Job   `json:"job,omitempty"`
	Jobs    []Job  `json:"jobs,omitempty"`
	LastJob uint64 `json:"last_job,omitempty"`
	// PastRestores are the restores of the whole cluster that abandoned a part of its history, oldest
	// first.
	PastRestores []PastRestore `json:"past_restores,omitempty"`
	// RestorePoints are the named restore points that were written, oldest first.
	RestorePoints []RestorePoint `json:"restore_points,omitempty"`
	// LastScheduled holds for each schedule the time up to which its jobs have been begun.
	LastScheduled map[string]time.Time `json:"last_scheduled,omitempty"`
	// Catalogs list what each repository holds, by the repository's name.
	Catalogs map[string]Catalog `json:"catalogs,omitempty"`

	// Run is the run that is in progress; nil for none.
	Run *Run `json:"run,omitempty"`
	// Runs are finished runs, oldest first.
	Runs    []Run  `json:"runs,omitempty"`
	LastRun uint64 `json:"last_run"`

	// Reverted holds the latest manual changes that were reverted, oldest first.
	Reverted []RevertedDrift `json:"reverted,omitempty"`

	// Events are the latest events, oldest first.
	Events    []Event `json:"events,omitempty"`
	LastEvent uint64  `json:"last_event"`
	// Notified says how far the receivers of the spec's notify blocks have been told of the events, by the name of the block.
	Notified map[string]Notified `json:"notified,omitempty"`
}

// Limits on the history that the record keeps.
const (
	maxHistory = 100
	// maxSources is how many bytes the sources of all revisions may have. Older ones are forgotten, except
	// for the one in force. Each revision keeps its spec.
	maxSources = 4 << 20
	maxRuns    = 50
	maxEvents  = 1000
	// A decision contains everything that was known of every node.
	maxDecisions = 20
)

// UnmarshalJSON decodes the default JSON form.
func (r *Record) UnmarshalJSON(text []byte) error {
	type plain Record
	if err := json.Unmarshal(text, (*plain)(r)); err != nil {
		return err
	}
	r.internLists()
	return nil
}

// internLists stores lists that several assignments have in common only once.
func (r *Record) internLists() {
	like := r.Assignments[r.Primary].HBA
	next := make(map[string]Assignment, len(r.Assignments))
	for node, a := range r.Assignments {
		a.HBA = Intern(a.HBA, like)
		next[node] = a
	}
	r.Assignments = next
}

// Formed reports whether the cluster has been bootstrapped.
func (r *Record) Formed() bool { return r.Format != 0 }

// Releasing reports whether ram releases the servers, or has done so. There are no failovers any more.
func (r *Record) Releasing() bool { return r.Spec != nil && r.Spec.ReleaseTo != "" }

// ToRelease returns the nodes that were told to release their servers, sorted.
func (r *Record) ToRelease() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.Assignments)), func(name string) bool { return r.Assignments[name].Release == nil })
}

// ReplicationRole is the role with which standbys replicate and backups are taken.
const ReplicationRole = "ram_replication"

// Revision is one accepted spec.
type Revision struct {
	Number uint64 `json:"number"`
	// Digest identifies the content of the spec. If an older spec is applied again, the new revision
	// has the old digest.
	Digest  string        `json:"digest"`
	Spec    *spec.Cluster `json:"spec"`
	Source  string        `json:"source,omitempty"`
	By      string        `json:"by"`
	At      time.Time     `json:"at"`
	Message string        `json:"message,omitempty"`
	// Origin is the commit from which the spec was read; nil if it did not come from the Git source.
	Origin *Origin `json:"origin,omitempty"`
	Inputs Inputs  `json:"inputs,omitzero"`
}

// forgetOldSources changes the history so that its sources are not longer than maxSources.
func forgetOldSources(history []Revision) []Revision {
	size := 0
	for i := len(history) - 1; i >= 0; i-- {
		size += len(history[i].Source)
		if size > maxSources && i < len(history)-1 {
			history[i].Source = ""
		}
	}
	return history
}

// ProposedSpec is a spec that waits for an operator's approval.
type ProposedSpec struct {
	Spec   *spec.Cluster `json:"spec"`
	Source string        `json:"source,omitempty"`
	By     string        `json:"by"`
	At     time.Time     `json:"at"`
	Reason string        `json:"reason,omitempty"`
}

// Pause is set while the cluster is paused: the leader decides nothing until it is resumed.
type Pause struct {
	By     string    `json:"by"`
	At     time.Time `json:"at"`
	Reason string    `json:"reason,omitempty"`
}

// Member is a ramd that belongs to the cluster.
type Member struct {
	Name string `json:"name"`
	// Incarnation identifies the ramd's data directory. After a disk was wiped, the ramd comes back
	// as a new incarnation, and not as a voter that has forgotten its votes.
	Incarnation string    `json:"incarnation"`
	Host        string    `json:"host"`
	APIPort     int       `json:"api_port"`
	RaftPort    int       `json:"raft_port"`
	JoinedAt    time.Time `json:"joined_at"`
}

// RamdAddress is where a ramd listens.
type RamdAddress struct {
	Host     string `json:"host"`
	APIPort  int    `json:"api_port"`
	RaftPort int    `json:"raft_port"`
}

// Address returns where the member's ramd is reached.
func (m Member) Address() RamdAddress { return RamdAddress{m.Host, m.APIPort, m.RaftPort} }

// Request is what an operator requested for one node in addition to the spec. The zero Request is
// none.
type Request struct {
	Restart bool `json:"restart,omitempty"`
	Reload  bool `json:"reload,omitempty"`
	Reinit  bool `json:"reinit,omitempty"`
	// RestartFor is the ID of the operation that requested the restart; zero if an operator did.
	RestartFor uint64 `json:"restart_for,omitempty"`
	// Restore is the backup from which a Reinit makes the new copy; nil copies the primary.
	Restore *RestoreSource `json:"restore,omitempty"`
}

// SyncSet is a requirement for commits: K of Members must have received each one. The zero SyncSet
// requires nothing, and with fewer than K members no commit is acknowledged. PostgreSQL knows it as
// synchronous_standby_names = 'ANY k (members)'.
type SyncSet struct {
	K int `json:"k"`
	// Members are node names, sorted.
	Members []string `json:"members,omitempty"`
}

// EqualSyncSets reports whether two sync sets require the same. Members are sorted.
func EqualSyncSets(a, b SyncSet) bool { return a.K == b.K && slices.Equal(a.Members, b.Members) }

// SyncState holds the sync set that is in force and, while it changes, the next one. Both count until
// PostgreSQL has been seen to run the next one, as in Raft's joint consensus.
type SyncState struct {
	Current SyncSet  `json:"current"`
	Next    *SyncSet `json:"next,omitempty"`
	// Superseded were next sets in this term, but were replaced before they were seen to be in force.
	// The primary may have run them.
	Superseded []SyncSet `json:"superseded,omitempty"`
	// Previous are sync sets of earlier terms. They count until the new primary has been seen to run
	// Current, or Next.
	Previous []SyncSet `json:"previous,omitempty"`
}

// All returns all sync sets that count.
func (s SyncState) All() []SyncSet {
	return slices.Concat(s.Previous, s.OfThisTerm())
}

// OfThisTerm returns the sync sets that count for commits in the present term.
func (s SyncState) OfThisTerm() []SyncSet {
	sets := append([]SyncSet{s.Current}, s.Superseded...)
	if s.Next != nil {
		sets = append(sets, *s.Next)
	}
	return sets
}

// InForceAlone reports whether only one sync set counts.
func (s SyncState) InForceAlone() bool { return s.Next == nil && len(s.Previous) == 0 }

// Target returns the sync set that PostgreSQL should run.
func (s SyncState) Target() SyncSet {
	if s.Next != nil {
		return *s.Next
	}
	return s.Current
}
