// Package patroni describes a cluster as the REST API and the metrics of Patroni describe one
// (https://patroni.readthedocs.io/en/latest/rest_api.html), so that programs written for Patroni read a cluster of ram
// without a change. Its functions decide by their arguments alone.
//
// Anybody who reaches the port gets these answers, as with Patroni. So they contain what health checks tell too, and of the
// settings only those in publicParameters.
package patroni

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Version is the version of Patroni whose answers these are. Programs decide by it which fields they expect.
const Version = "4.1.0"

// Facts are what the answers are made from. The zero Facts are those of a ramd that belongs to no cluster yet.
type Facts struct {
	// Node is the name of the node that answers, and Report its latest one.
	Node   string
	Report state.Report
	Record *state.Record
	// LeaderSeen is when this node last knew a Raft leader; zero for never.
	LeaderSeen time.Time
}

func (f Facts) record() *state.Record {
	if f.Record == nil {
		return &state.Record{}
	}
	return f.Record
}

// The roles and states that ram's nodes can have in Patroni's words.
const (
	rolePrimary = "primary" // of a node that describes itself
	roleLeader  = "leader"  // of the same node in the description of the cluster
	roleReplica = "replica"
	// roleQuorumStandby is a replica that commits may wait for: synchronous_standby_names is "ANY k (...)", as in
	// Patroni's quorum mode.
	roleQuorumStandby = "quorum_standby"

	stateRunning         = "running"
	stateStarting        = "starting"
	stateStopping        = "stopping"
	stateStopped         = "stopped"
	stateCreatingReplica = "creating replica"
	stateUnknown         = "unknown"

	stateStreaming         = "streaming"
	stateInArchiveRecovery = "in archive recovery"
)
