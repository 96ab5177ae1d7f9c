// Package patroni emulates the REST API and the metrics of Patroni
// (https://patroni.readthedocs.io/en/latest/rest_api.html), so that clients written for Patroni can monitor a ram
// cluster unchanged. Its functions are pure.
//
// As in Patroni, the responses need no authentication. They therefore contain only the data that health checks expose,
// and the settings in publicParameters.
package patroni

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Version is the emulated version of Patroni. Clients use it to determine which fields to expect.
const Version = "4.1.0"

// Facts is the input for all responses. The zero value describes a ramd that belongs to no cluster yet.
type Facts struct {
	// Node is the name of the local node, and Report its latest report.
	Node   string
	Report state.Report
	Record *state.Record
	// LeaderSeen is when this node last had a Raft leader; zero for never.
	LeaderSeen time.Time
}

func (f Facts) record() *state.Record {
	if f.Record == nil {
		return &state.Record{}
	}
	return f.Record
}

// Patroni's names for the roles and states that ram's nodes can have.
const (
	rolePrimary = "primary" // in a node's own description
	roleLeader  = "leader"  // the primary, in the description of the cluster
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
