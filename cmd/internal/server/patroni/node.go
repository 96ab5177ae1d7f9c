package patroni

import (
	"net/netip"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Node is the response to GET /patroni and to health checks: the local state of one node.
type Node struct {
	State               string `json:"state"`
	PostmasterStartTime string `json:"postmaster_start_time,omitempty"`
	Role                string `json:"role"`
	// ServerVersion is a number such as 150018 for 15.18.
	ServerVersion int `json:"server_version,omitempty"`
	// XLog is a PrimaryXLog or a ReplicaXLog; nil unless the server runs.
	XLog             any         `json:"xlog,omitempty"`
	QuorumStandby    bool        `json:"quorum_standby,omitempty"`
	Timeline         pg.Timeline `json:"timeline,omitempty"`
	ReplicationState string      `json:"replication_state,omitempty"`
	Replication      []Sender    `json:"replication,omitempty"`
	Pause            bool        `json:"pause,omitempty"`
	// ClusterUnlocked is set while the cluster has no primary.
	ClusterUnlocked bool `json:"cluster_unlocked,omitempty"`
	// DCSLastSeen is the Unix time at which this node last had a Raft leader.
	DCSLastSeen    int64          `json:"dcs_last_seen"`
	Tags           map[string]any `json:"tags,omitempty"`
	SystemID       pg.SystemID    `json:"database_system_identifier,omitzero"`
	PendingRestart bool           `json:"pending_restart,omitempty"`
	Patroni        Identity       `json:"patroni"`
	// Reason is why a node is not healthy although PostgreSQL runs. Patroni has no such field.
	Reason string `json:"reason,omitempty"`
}

// Identity identifies the responding node and its cluster.
type Identity struct {
	Version string `json:"version"`
	Scope   string `json:"scope"`
	Name    string `json:"name"`
}

// PrimaryXLog is the position of a primary, in bytes.
type PrimaryXLog struct {
	Location uint64 `json:"location"`
}

// ReplicaXLog holds the positions of a standby, in bytes.
type ReplicaXLog struct {
	ReceivedLocation uint64 `json:"received_location"`
	ReplayedLocation uint64 `json:"replayed_location"`
	// ReplayedTimestamp is null before the first transaction was replayed.
	ReplayedTimestamp *string `json:"replayed_timestamp"`
	Paused            bool    `json:"paused"`
}

// Sender is a node that receives WAL from this one.
type Sender struct {
	UserName        string `json:"usename"`
	ApplicationName string `json:"application_name"`
	ClientAddr      string `json:"client_addr,omitempty"`
	State           string `json:"state"`
	SyncState       string `json:"sync_state"`
	// SyncPriority is 1 for every member of a quorum, and 0 for the others.
	SyncPriority int `json:"sync_priority"`
}

// timeFormat is how Python, and therefore Patroni, prints a time.
const timeFormat = "2006-01-02 15:04:05.000000-07:00"

// DescribeNode describes the local node.
func (f Facts) DescribeNode() Node {
	r, rec := f.Report, f.record()
	n := Node{
		State: serverState(r), Role: roleReplica, Timeline: r.Server.Timeline, SystemID: rec.SystemID,
		Pause: rec.Pause != nil, ClusterUnlocked: rec.Primary == "", PendingRestart: len(r.Server.PendingRestart) > 0,
		Patroni: Identity{Version: Version, Scope: rec.Cluster, Name: f.Node},
	}
	if !f.LeaderSeen.IsZero() {
		n.DCSLastSeen = f.LeaderSeen.Unix()
	}
	if rec.Spec != nil {
		own, _ := rec.Spec.Node(f.Node)
		n.Tags = tagsOf(own)
	}
	if r.Server.State != pg.ServerRunning {
		// A server that is not running shows no role, so the cluster state determines it.
		if rec.Primary == f.Node && f.Node != "" {
			n.Role = rolePrimary
		}
		return n
	}
	n.PostmasterStartTime, n.ServerVersion = r.Server.StartedAt.UTC().Format(timeFormat), r.Server.Version
	n.Replication = f.senders()
	if !r.Server.Recovery {
		n.Role, n.XLog = rolePrimary, PrimaryXLog{Location: uint64(r.Server.LSN)}
		return n
	}
	x := ReplicaXLog{
		ReceivedLocation: uint64(r.Server.LSN), ReplayedLocation: uint64(r.Server.ReplayLSN),
		Paused: r.Server.ReplayPaused,
	}
	if at := r.Server.ReplayedAt; !at.IsZero() {
		text := at.UTC().Format(timeFormat)
		x.ReplayedTimestamp = &text
	}
	n.XLog = x
	n.QuorumStandby = replicaRole(rec, f.Node) == roleQuorumStandby
	n.ReplicationState = replicationState(r)
	return n
}

// senders returns the cluster's nodes that receive WAL from this one. Other replication clients are omitted.
func (f Facts) senders() []Sender {
	if f.record().Spec == nil {
		return nil
	}
	var senders []Sender
	for _, n := range f.record().Spec.Nodes {
		for _, s := range f.Report.Server.Senders {
			if s.Application != pg.ApplicationName(n.Name) {
				continue
			}
			sender := Sender{UserName: state.ReplicationRole, ApplicationName: n.Name, State: s.State, SyncState: s.SyncState}
			// The address comes from the spec. A host name is omitted, because the field holds an IP address.
			if _, err := netip.ParseAddr(n.Host); err == nil {
				sender.ClientAddr = n.Host
			}
			if s.SyncState == "quorum" || s.SyncState == "sync" {
				sender.SyncPriority = 1
			}
			senders = append(senders, sender)
		}
	}
	return senders
}

// serverState returns Patroni's name for the state of a node's server.
func serverState(r state.Report) string {
	if step := r.DataReplacement(); step == state.StepClone || step == state.StepRestore {
		return stateCreatingReplica
	}
	switch r.Server.State {
	case pg.ServerRunning:
		return stateRunning
	case pg.ServerStarting:
		return stateStarting
	case pg.ServerStopping:
		return stateStopping
	case pg.ServerUnresponsive, pg.ServerUnknown:
		return stateUnknown
	}
	return stateStopped
}

// archiveFetchLimit is how recently a standby must have fetched WAL from the repository to count as replicating from
// it.
const archiveFetchLimit = time.Minute

// replicationState returns a standby's source of WAL, or "" if it has none. Clients treat a standby without a state as
// not replicating.
func replicationState(r state.Report) string {
	switch {
	case r.Server.State != pg.ServerRunning || !r.Server.Recovery:
		return ""
	case r.Server.Receiver.Streaming():
		return stateStreaming
	case r.SinceArchiveFetch > 0 && r.SinceArchiveFetch < archiveFetchLimit:
		return stateInArchiveRecovery
	}
	return ""
}

// replicaRole returns the role of a node that is not the primary.
func replicaRole(rec *state.Record, node string) string {
	if set := rec.Sync.Current; set.K > 0 && slices.Contains(set.Members, node) {
		return roleQuorumStandby
	}
	return roleReplica
}

// tagsOf returns the tags of a node. Priority 0 is reported as Patroni's nofailover tag.
func tagsOf(n spec.Node) map[string]any {
	tags := map[string]any{}
	for name, value := range n.Tags {
		switch value {
		case "true", "false":
			tags[name] = value == "true"
		default:
			tags[name] = value
		}
	}
	if n.HasData() && n.Name != "" && !n.Promotable() {
		tags["nofailover"] = true
	}
	return tags
}
