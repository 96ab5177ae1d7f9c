package operation

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// EffectKind is a way in which a step affects clients.
type EffectKind int

const (
	NoEffect          EffectKind = iota
	StopsStandby                 // commits do not need the standby
	StopsSyncStandby             // commits wait for Effect.Node
	AdoptsSyncStandby            // commits of an external primary may wait for the standby
	RestartsPrimary              // poolers hold their clients
	RestartsUnmanaged            // the primary restarts in an adoption or a release
	ReplacesPrimary              // a failover or a switchover
	ReplacesUnmanaged            // Effect.Node replaces the primary in an adoption
	RestoresPrimary              // the data is replaced from a backup
	UpgradesPrimary              // the pause of a major upgrade
	PromotesFallback             // Effect.Node replaces an upgraded primary
)

// Effect is the effect of a step on clients. Maintenance windows and approvals depend on its Disruption, and never on
// its description. Clients do not notice the zero Effect.
type Effect struct {
	Kind EffectKind
	// Node is the node for which writes wait, if the kind has one.
	Node string
}

// Disruption returns the class of the effect.
func (e Effect) Disruption() state.Disruption {
	switch e.Kind {
	case NoEffect:
		return state.DisruptsNothing
	case StopsStandby:
		return state.DisruptsStandby
	}
	return state.DisruptsWrites
}

// Describe describes how writes are interrupted in a cluster whose current spec is c, which may be nil. It returns an
// empty string if writes continue.
func (e Effect) Describe(c *spec.Cluster) string {
	switch e.Kind {
	case StopsSyncStandby:
		return fmt.Sprintf("commits wait until standby %s is back", e.Node)
	case AdoptsSyncStandby:
		return "commits that wait for this standby, for less than a second"
	case RestartsPrimary:
		const others = "clients of the primary are disconnected, writes stop until it is back"
		if notice := pooling.ClientsNotice(c); notice != "" {
			return notice + "; other " + others
		}
		return others
	case RestartsUnmanaged:
		return "writes, for as long as PostgreSQL takes to stop and start: about a second"
	case ReplacesPrimary:
		return "writes stop until there is a new primary"
	case ReplacesUnmanaged:
		return fmt.Sprintf("writes, until node %s is the primary: "+
			"about a second, and up to ten behind a load balancer with health checks", e.Node)
	case RestoresPrimary:
		return "writes stop until the restored server accepts them"
	case UpgradesPrimary:
		return "writes pause until the new version runs"
	case PromotesFallback:
		return fmt.Sprintf("writes stop until node %s is promoted", e.Node)
	}
	return ""
}
