package pooler

import (
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/ramhq/ram/reconcile/review/lockout"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// hbaOf returns the rules that enforce the hba of a spec on this host.
func hbaOf(c *spec.Cluster) (pooling.HBA, error) {
	rules := pooling.NewHBA(c)
	if !rules.UsesInterfaces() {
		return rules, nil
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list the addresses for samehost and samenet in hba: %w", err)
	}
	var interfaces []netip.Prefix
	for _, address := range addresses {
		network, err := netip.ParsePrefix(address.String())
		if err != nil {
			return nil, fmt.Errorf("list the addresses for samehost and samenet in hba: %w", err)
		}
		interfaces = append(interfaces, network)
	}
	return rules.OnHost(interfaces), nil
}

// unenforcedHBA returns the condition state.PoolerIgnoresHBA if it applies to this node.
func (n *Node) unenforcedHBA(rec *state.Record) []state.Condition {
	if rec.Spec == nil {
		return nil
	}
	awaitsRevision := rec.PoolerAdmission != state.PoolerAdmissionFor(rec.Spec)
	pools := n.pools.Load()
	awaitsSupervisor := rec.PoolerAdmission == state.AdmitByHBA && pools != nil && pools.State == state.PoolsUnsupported
	if !awaitsRevision && !awaitsSupervisor {
		return nil
	}
	rules, err := hbaOf(rec.Spec)
	if err != nil {
		// The clients that depend on the host's addresses are then listed too.
		rules = pooling.NewHBA(rec.Spec)
	}
	n.clients.mu.Lock()
	seen := n.clients.memory.Recall(nil, time.Now())
	n.clients.mu.Unlock()
	if awaitsSupervisor {
		return lockout.IgnoredHBA(rules, rec.Spec.Postgres.Version, seen.Clients)
	}
	return []state.Condition{lockout.UnenforcedHBA(rules, rec.Spec.Postgres.Version, seen.Clients)}
}
