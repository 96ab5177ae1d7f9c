package state

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

// Record is the cluster state that Raft replicates. It is immutable: Transition returns a new Record that shares the
// unchanged parts, so any number of goroutines can read a *Record without locking. The zero Record is a cluster that
// has not been bootstrapped.
type Record struct {
	// Format is the committed format, at most RecordFormat. Version is incremented by each change.
	Format  int    `json:"format"`
	Version uint64 `json:"version,omitempty"`
	Cluster string `json:"cluster"`
	// ClusterID distinguishes clusters with the same name. It is generated at bootstrap.
	ClusterID string  `json:"cluster_id"`
	Secrets   Secrets `json:"secrets"`
	// Superseded lists the Raft groups that takeovers have replaced, oldest first. Each takeover changes ClusterID.
	Superseded []SupersededGroup `json:"superseded,omitempty"`
	// Absent lists the removed nodes that could still take over, oldest first. A node leaves it when it joins again.
	Absent []AbsentMember `json:"absent,omitempty"`
	// Rotation tracks the rotation of Secrets.
	Rotation Rotation `json:"rotation,omitzero"`
	// Tokens are the API tokens created by operators.
	Tokens access.Tokens `json:"tokens,omitempty"`

	// Spec is the current spec; nil while Revision is zero.
	Spec     *spec.Cluster `json:"spec,omitempty"`
	Revision uint64        `json:"revision"`
	// History holds the latest accepted revisions, oldest first. The last one is the current revision. The specs
	// of the others may lack their roles and databases; see RevisionsBackward.
	History []Revision `json:"history,omitempty"`
	// Rollout is set while maintenance windows other than those of Spec apply.
	Rollout *Rollout `json:"rollout,omitempty"`
	// Source is the state of the spec's Git source.
	Source Source `json:"source,omitzero"`
	// PendingObjects has the paths of the SQL objects whose declaration the primary has yet to apply; see
	// spec.PendingObjects. A difference in any other object is drift. Only pending objects are dropped.
	PendingObjects []string `json:"pending_objects,omitempty"`
	// WaitingObjects has the paths of the objects whose rename or drop has certainly not happened, according to the
	// primary; see ObjectReport.Waiting. No primary renames or drops a database while its path is listed.
	WaitingObjects []string `json:"waiting_objects,omitempty"`
	// LastApply is the ID of the latest run that ramctrl apply has begun for an unchanged spec, or zero. Such a run
	// empties WaitingObjects.
	LastApply uint64 `json:"last_apply,omitempty"`
	// Libraries are the libraries to preload for extensions that are or were declared; see spec.ExtensionLibraries.
	Libraries []string `json:"libraries,omitempty"`
	// PendingSpec is a destructive change to a watched spec file. It is held until an operator runs ramctrl apply
	// --allow-destroy.
	PendingSpec *ProposedSpec `json:"pending_spec,omitempty"`
	Pause       *Pause        `json:"pause,omitempty"`

	// SystemID is PostgreSQL's system identifier. It is zero until the first node has been
	// initialized.
	SystemID pg.SystemID `json:"system_id,omitempty"`
	// PlainDefaults is set if the servers have the settings, the Unix socket and the local access of a plain server, unless
	// the spec overrides them. It is decided together with the first SystemID, and never changes: applications may depend
	// on the earlier behavior. It is unset if the data was adopted, or was first created before PlainDefaultsFormat.
	PlainDefaults bool `json:"plain_defaults,omitempty" since:"8"`
	// Primary is the primary of Term. It is empty before the first primary, and during a failover.
	Primary string `json:"primary,omitempty"`
	Term    uint64 `json:"term"`
	// ActiveSite is the site of the primary, or during a failover of the old primary; empty if the spec has no sites.
	// A takeover changes it before there is a new primary.
	ActiveSite string `json:"active_site,omitempty"`
	// Timeline is the highest timeline that has been assigned to, or observed on, any server of the cluster.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// Failover is the failover or switchover that is in progress; nil for none.
	Failover *Failover `json:"failover,omitempty"`
	Sync     SyncState `json:"sync"`
	// EarlierLease is the longest failover.lease of an earlier revision that the primary may still hold. It is zero
	// unless it exceeds that of Spec; see LongestLease.
	EarlierLease time.Duration `json:"earlier_lease_ns,omitempty"`
	// Watermark is the latest recorded WAL position of a primary; see PrimaryWatermark.
	Watermark Watermark `json:"watermark,omitzero"`
	// Endpoint is the node that serves the spec's endpoint.
	Endpoint EndpointHolder `json:"endpoint,omitzero"`
	// PoolerAdmission is the rule by which the poolers of Spec admit clients.
	PoolerAdmission PoolerAdmission `json:"pooler_admission,omitempty"`
	// Decisions are the latest choices of a primary, oldest first.
	Decisions []DecisionRecord `json:"decisions,omitempty"`

	Members     map[string]Member     `json:"members"`
	Assignments map[string]Assignment `json:"assignments"`
	// Requests are operators' requests for which no step has begun yet, by node.
	Requests map[string]Request `json:"requests,omitempty"`
	// StoppedReplication records, by standby, which operator stopped its replication and when.
	StoppedReplication map[string]Pause `json:"stopped_replication,omitempty"`
	// Reservation names the node whose host may go down; nil for none.
	Reservation *Reservation `json:"reservation,omitempty"`
	// Unfit holds the standbys whose hosts are unfit for the databases, each with the reason.
	Unfit UnfitNodes `json:"unfit,omitempty"`
	// PasswordFiles has the versions of the files that hold the passwords of roles.
	PasswordFiles PasswordFiles `json:"password_files,omitempty"`
	// Slots are the logical slots of the primary, and those that are lost.
	Slots LogicalSlots `json:"slots,omitempty"`
	// AwaitingApply lists, sorted, the nodes whose data directory location had unexpected contents. They have no data
	// yet, and receive none until an operator applies a spec.
	AwaitingApply []string `json:"awaiting_apply,omitempty"`

	// Operations are the operations in progress and the latest finished ones, oldest first.
	Operations    []Operation `json:"operations,omitempty"`
	LastOperation uint64      `json:"last_operation,omitempty"`

	// Upgrade is the major upgrade in progress; nil for none.
	Upgrade *Upgrade `json:"upgrade,omitempty"`
	// Repairs are the objects that major upgrades may have left wrong, oldest first.
	Repairs []Repair `json:"repairs,omitempty"`
	// IndexesRepaired is when the last index left Repairs. Earlier backups may have wrong indexes. It is zero for never.
	IndexesRepaired time.Time `json:"indexes_repaired,omitzero" since:"9"`

	// Migrations is written only by ram 0.2; see CheckRemovedFeatures.
	Migrations []Migration `json:"migrations,omitempty"`

	// MinGeneration is the lowest valid generation of a data directory. A directory with a lower generation predates
	// the last restore of the cluster.
	MinGeneration uint64 `json:"min_generation,omitempty"`

	// PastRestores are the restores of the whole cluster that abandoned a part of its history, oldest
	// first.
	PastRestores []PastRestore `json:"past_restores,omitempty"`
	// RestorePoints are the named restore points that were written, oldest first.
	RestorePoints []RestorePoint `json:"restore_points,omitempty"`
	// LastScheduled holds, for each schedule, the time up to which its jobs have been started.
	LastScheduled map[string]time.Time `json:"last_scheduled,omitempty"`
	// SourceRepository names the repository from which the cluster was created. It is empty if there is none, or if its
	// URL has changed since. No node takes that repository for a new one when its file system is not mounted.
	SourceRepository string `json:"source_repository,omitempty"`
	// UnconfirmedCopy is set from the creation of the cluster from a backup until Command.EndIsolation; see Isolated.
	UnconfirmedCopy bool `json:"unconfirmed_copy,omitempty"`
	// EndedArchives are the earlier archives from which a destination may still lack WAL, oldest first.
	EndedArchives []EndedArchive `json:"ended_archives,omitempty"`
	// Catalogs lists the contents of each repository, by repository name.
	Catalogs map[string]Catalog `json:"catalogs,omitempty"`
	// Surveys has the latest survey of each repository that is damaged, by repository name.
	Surveys map[string]Survey `json:"surveys,omitempty" since:"8"`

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
	// Alerts are the conditions whose start has been logged, and whose end has not.
	Alerts Alerts `json:"alerts,omitempty"`
	// Notified is the delivery position of each notify block in the spec, by block name.
	Notified map[string]DeliveryPosition `json:"notified,omitempty"`
}

// Limits on the history kept in the cluster state.
const (
	maxHistory = 100
	// maxSources limits the total size in bytes of the source texts of all revisions. The oldest texts are dropped
	// first, but never that of the current revision. Every revision keeps its parsed spec.
	maxSources = 4 << 20
	maxRuns    = 50
	maxEvents  = 1000
	// maxDecisions is low because a decision includes its input for every node.
	maxDecisions = 20
)

// UnmarshalJSON decodes the default JSON form, and deduplicates the lists that assignments have in common. The
// error for a field that this version lacks wraps ErrUnknownFormat.
func (r *Record) UnmarshalJSON(text []byte) error {
	type plain Record
	decoded, err := decodeStrictly(text, reflect.TypeFor[plain]())
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnknownFormat, err)
	}
	*r = Record(decoded.Interface().(plain))
	r.internLists()
	return nil
}

// internLists makes assignments with equal HBA lists share one slice.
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

// Releasing reports whether the servers are being released, or have been. Failover is then disabled.
func (r *Record) Releasing() bool { return r.Spec != nil && r.Spec.ReleaseTo != "" }

// ToRelease returns the nodes that are assigned to release their servers, sorted by name.
func (r *Record) ToRelease() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.Assignments)), func(name string) bool { return r.Assignments[name].Release() == nil })
}

// ReplicationRole is the database role used for replication and clones.
const ReplicationRole = "ram_replication"

// PoolerRole is the role with which poolers look up password verifiers. It has no other privileges.
const PoolerRole = "ram_pooler"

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
	Origin *SourceCommit `json:"origin,omitempty"`
	Inputs Inputs        `json:"inputs,omitzero"`
	// Objects, if not nil, replaces the roles and databases of Spec. It is set only within the cluster state.
	Objects *ObjectsDelta `json:"objects,omitempty"`
}

// pruneSources clears the oldest source texts in place, so that their total size stays within maxSources.
func pruneSources(history []Revision) []Revision {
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

// Pause records who paused the cluster, and why. The leader makes no decisions until the cluster is resumed.
type Pause struct {
	By     string    `json:"by"`
	At     time.Time `json:"at"`
	Reason string    `json:"reason,omitempty"`
}

// Member is a ramd that belongs to the cluster.
type Member struct {
	Name string `json:"name"`
	// Incarnation identifies the ramd's data directory. After its disk is wiped, a ramd rejoins as a new incarnation
	// rather than as a voter that has lost its votes.
	Incarnation string    `json:"incarnation"`
	Host        string    `json:"host"`
	APIPort     int       `json:"api_port"`
	RaftPort    int       `json:"raft_port"`
	JoinedAt    time.Time `json:"joined_at"`
	// Ramd is the version that the member last reported; empty until a leader has recorded it.
	Ramd string `json:"ramd,omitempty"`
}

// RamdAddress is the host and ports on which a ramd listens.
type RamdAddress struct {
	Host     string `json:"host"`
	APIPort  int    `json:"api_port"`
	RaftPort int    `json:"raft_port"`
}

// Address returns the address of the member's ramd.
func (m Member) Address() RamdAddress { return RamdAddress{m.Host, m.APIPort, m.RaftPort} }

// Request holds the one-time actions that an operator has requested for a node. The zero Request requests nothing.
type Request struct {
	Restart bool `json:"restart,omitempty"`
	Reload  bool `json:"reload,omitempty"`
	Reinit  bool `json:"reinit,omitempty"`
	// RestartFor is the ID of the operation that requested the restart; zero if an operator did.
	RestartFor uint64 `json:"restart_for,omitempty"`
	// Restore is the backup from which Reinit rebuilds the data directory; nil clones the primary.
	Restore *RestoreSource `json:"restore,omitempty"`
	// FullCopy is set if Reinit must not reuse blocks of the old data directory.
	FullCopy bool `json:"full_copy,omitempty"`
}

// SyncSet is a commit requirement: K of Members must have received each commit. The zero SyncSet requires nothing. With
// fewer than K members, no commit is acknowledged. It corresponds to synchronous_standby_names = 'ANY k (members)'.
//
// See https://www.postgresql.org/docs/current/runtime-config-replication.html#GUC-SYNCHRONOUS-STANDBY-NAMES.
type SyncSet struct {
	K int `json:"k"`
	// Members are node names, sorted.
	Members []string `json:"members,omitempty"`
}

// EqualSyncSets reports whether two sync sets are equal. Their members must be sorted.
func EqualSyncSets(a, b SyncSet) bool { return a.K == b.K && slices.Equal(a.Members, b.Members) }

// DescribeStandbys returns the standbys that must confirm a commit, as in "standby b" or "any 1 of the standbys b, c".
func DescribeStandbys(s SyncSet) string {
	members := strings.Join(s.Members, ", ")
	switch {
	case s.K == 0:
		return "no standby"
	case s.K == 1 && len(s.Members) == 1:
		return "standby " + members
	case s.K == len(s.Members):
		return "all of the standbys " + members
	}
	return fmt.Sprintf("any %d of the standbys %s", s.K, members)
}

// Synchronous reports whether there are sync sets, and each makes commits wait for a standby.
func Synchronous(sets []SyncSet) bool {
	return len(sets) > 0 && !slices.ContainsFunc(sets, func(s SyncSet) bool { return s.K == 0 })
}

func containsSyncSet(sets []SyncSet, set SyncSet) bool {
	return slices.ContainsFunc(sets, func(s SyncSet) bool { return EqualSyncSets(s, set) })
}

// SyncState holds the current sync set and, during a change, the next one. As in Raft's joint consensus, both apply
// until PostgreSQL is observed to use the next one. See section 6 of https://raft.github.io/raft.pdf.
type SyncState struct {
	Current SyncSet  `json:"current"`
	Next    *SyncSet `json:"next,omitempty"`
	// Superseded are sets of this term that were replaced as Next before they were observed to be active. The primary
	// may have used them.
	Superseded []SyncSet `json:"superseded,omitempty"`
	// Previous are the sync sets of earlier terms. They apply until the new primary is observed to use Current or Next.
	Previous []SyncSet `json:"previous,omitempty"`
}

// All returns all sync sets that apply, including those of earlier terms.
func (s SyncState) All() []SyncSet {
	return slices.Concat(s.Previous, s.CurrentTerm())
}

// CurrentTerm returns the sync sets that apply to commits in the current term.
func (s SyncState) CurrentTerm() []SyncSet {
	sets := append([]SyncSet{s.Current}, s.Superseded...)
	if s.Next != nil {
		sets = append(sets, *s.Next)
	}
	return sets
}

// Settled reports whether Current is the only sync set that applies.
func (s SyncState) Settled() bool { return s.Next == nil && len(s.Previous) == 0 }

// Target returns the sync set with which PostgreSQL should be configured.
func (s SyncState) Target() SyncSet {
	if s.Next != nil {
		return *s.Next
	}
	return s.Current
}
