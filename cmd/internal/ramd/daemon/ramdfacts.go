package daemon

import (
	"time"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
)

// ramdFacts adds the state of ramd itself to reports. It does no I/O.
type ramdFacts struct {
	bootID     string
	identity   *peer.IdentityFile
	raft       *raftstore.Store
	lastLeader *lastLeader
	balancers  *clients.Balancers
	warnings   *logs.Warnings
}

func (f ramdFacts) addToReport(r *state.Report) {
	now := time.Now()
	r.BootID = f.bootID
	r.SecretsVersion = f.identity.Get().SecretsVersion
	leader, _, _ := f.raft.Leader()
	f.lastLeader.update(leader, now)
	r.SincePreviousLeader = f.lastLeader.sincePrevious(now)
	r.SlowBalancers = f.balancers.Slow(now)
	r.Conditions = f.warnings.Lasting()
}
