// Package operator answers what operators ask of the cluster, through ramctrl or the HTTP API.
// Backend implements api.Backend but for what is about a single ramd (Info, Stop and Health).
//
// Each request that changes something becomes one command for the replicated record; the
// leader's loop and the agents do the rest. Requests that cannot succeed are refused before
// anything is changed.
package operator

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/notify"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/spec"
)

// Leader is the loop of the leading ramd. On other nodes it has observed nothing.
type Leader interface {
	Leads() bool
	// ReadyToDecide reports whether every node has reported to this leader, or has had the time to.
	ReadyToDecide() bool
	Observed() state.Observed
	Plan(want *spec.Cluster) reconcile.Plan
	// PrepareChange prepares the primary for a planned change, which may take most of a minute if there are poolers. Until done is
	// called, this node gives the leadership to no other. HoldClients then has the clients of the poolers wait, or says why the
	// change has to be given up. ResumeClients lets them go on, because the change does not take place.
	PrepareChange(ctx context.Context) (done func())
	HoldClients(ctx context.Context) (whyNot string)
	ResumeClients(ctx context.Context)
}

// Notifier tells the receivers of the spec's notify blocks what happens.
type Notifier interface {
	// Status says how the receivers are, if this node leads.
	Status(rec *state.Record) []status.Receiver
	// Try sends a message to a receiver, and returns its answer.
	Try(ctx context.Context, n spec.Notify, m notify.Message) (answer string, err error)
}

// Backend answers requests in the name of one membership. All fields are set.
type Backend struct {
	Store        statestore.Store
	Leader       Leader
	Repositories repositories.Set
	Notifier     Notifier
	GitSource    GitSource

	// StartSpec and StartSource are the spec that ramd was started with, and its text. They
	// count until a first spec is applied.
	StartSpec   *spec.Cluster
	StartSource string

	// Raft describes the Raft group as this node sees it.
	Raft func() status.RaftStatus
	// LastReport is the latest report of this node's agent.
	LastReport func() state.Report
	// Push sends a new assignment to a node at once. It does not block.
	Push func(node string, a state.Assignment)
	// TryStart returns the reason why PostgreSQL on the node of an assignment would not start with
	// its settings, or an empty string.
	TryStart func(ctx context.Context, a state.Assignment) (whyNot string, err error)
	// CheckRestore returns the reason why the node of an assignment could not restore the backup that it names, or an
	// empty string, also if the node cannot say.
	CheckRestore func(ctx context.Context, a state.Assignment) (whyNot string)
	// PushPause tells all agents whether the cluster is paused, and waits until they know.
	PushPause func(ctx context.Context)
	// RemoveKept has a member delete some of what it keeps. It returns false if that takes longer.
	RemoveKept func(ctx context.Context, node string, paths []string) (done bool, err error)
	// CheckHosts has the nodes try on their hosts what a spec asks for. The result is never nil.
	CheckHosts func(ctx context.Context, c *spec.Cluster) map[string]state.HostCheck
	// AskPrimary asks the node that is the primary what its standbys have not.
	AskPrimary func(ctx context.Context, primary string) pg.PrimaryOnly

	untried     sync.Mutex // held by planUntried
	replication sync.Mutex // held by SetReplication
}

// refuseUnknownNode returns an error if the spec has no node with this name. An empty name stands for no node.
func refuseUnknownNode(rec *state.Record, name string) error {
	if name == "" || rec.Spec == nil {
		return nil
	}
	if _, known := rec.Spec.Node(name); known {
		return nil
	}
	return api.Errorf(http.StatusNotFound, "there is no node %q: see ramctrl nodes", name)
}

// await polls the leader's observations until done returns true, the timeout expires, or ctx ends.
func (b *Backend) await(ctx context.Context, timeout time.Duration, done func(state.Observed) bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !done(b.Leader.Observed()) && clock.Sleep(ctx, 20*time.Millisecond) {
	}
}
