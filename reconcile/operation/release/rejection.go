package release

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Rejection returns why in.Spec cannot be accepted: the servers cannot be released now, or a release cannot be rolled
// back. It is empty otherwise. The function remaining returns the reason of the first blocker and the summary of the
// first step in the plan for a spec, if that spec were the current one. Each is empty if there is none. A release ends
// ram's management of the servers. Once any node has been assigned its release, every new spec is rejected.
func Rejection(in operation.Input, remaining func(*spec.Cluster) (blocker, step string)) string {
	if releasing := in.Record.ToRelease(); len(releasing) > 0 {
		released := slices.DeleteFunc(slices.Clone(releasing), func(name string) bool {
			return in.Observed.Nodes[name].Report.ReleasedTo == ""
		})
		if len(released) == 0 {
			return fmt.Sprintf("ram has begun to release PostgreSQL on %s, which cannot be rolled back: "+
				"fix any blocker that ramctrl status shows, and run ramctrl spec release again", strings.Join(releasing, ", "))
		}
		return fmt.Sprintf("PostgreSQL on %s is no longer managed by ram, so the spec has no effect: to adopt the "+
			"servers again, stop ramd on all nodes, and start over with ramctrl spec import and new directories for "+
			"ramd. KEEP the old ones as long as they contain a PostgreSQL data directory, as they do by default",
			strings.Join(released, ", "))
	}
	if in.Spec.ReleaseTo == "" {
		return ""
	}
	if in.Spec.Endpoint.HasHolder() {
		return "only ram moves the endpoint: give applications another way to the primary, and first apply a spec " +
			"without the endpoint's address and command"
	}
	if in.Record.SystemID == 0 && state.ExistingData(in.Spec) != nil {
		return "ram has not adopted the primary yet: " +
			"complete the adoption with ramctrl apply (ramctrl status shows any blocker), and then release the servers"
	}
	if in.Record.SystemID == 0 || in.Record.Primary == "" || in.Record.Failover != nil {
		return "the cluster has no primary: see ramctrl status"
	}
	unchanged := *in.Spec
	unchanged.ReleaseTo = ""
	current := *in.Record.Spec
	current.ReleaseTo = ""
	if unchanged.Digest() != current.Digest() {
		return "release_to cannot be combined with other changes to the spec: apply those first"
	}
	switch blocker, step := remaining(&current); {
	case blocker != "":
		return "the cluster must be healthy first: " + blocker
	case step != "":
		return fmt.Sprintf("the cluster must match its spec first, and this step remains: %s. "+
			"Retry when ramctrl status shows converged", step)
	}
	for _, n := range in.Spec.Nodes {
		if a := in.Record.Assignments[n.Name]; a.Cascaded() || a.Delay != 0 {
			return fmt.Sprintf("node %s is a cascading or delayed standby, which cannot be released: first apply a spec "+
				"without upstream, delay and site", n.Name)
		}
	}
	if a, b, found := sharedSocket(in.Spec); found {
		return fmt.Sprintf("without ram, PostgreSQL on node %s and on node %s would need the same Unix socket, since "+
			"they share a machine and a port: "+
			"first apply a spec in which each node has its own ports.postgres, or its own unix_socket_directories in parameters", a, b)
	}
	if in.Record.Spec.ReleaseTo == "" {
		// Once the release has been accepted, the primary may already have the additional slots.
		return in.NoRoomForSlots()
	}
	return ""
}

// sharedSocket returns two nodes that would need the same Unix socket after a release. Such nodes run on one machine,
// as in ramctrl dev up, and differ only in their loopback address. Adopted servers are exempt, because they ran side by
// side before.
func sharedSocket(c *spec.Cluster) (a, b string, found bool) {
	if state.ExistingData(c) != nil {
		return "", "", false
	}
	owners := map[string]string{}
	for _, n := range c.Nodes {
		if address, err := netip.ParseAddr(n.Host); !n.HasData() || err != nil || !address.IsLoopback() {
			continue
		}
		socket := fmt.Sprint(n.Ports.Postgres, " ", c.Parameter(n, pgconf.SocketDirsSetting))
		if owner, taken := owners[socket]; taken {
			return owner, n.Name, true
		}
		owners[socket] = n.Name
	}
	return "", "", false
}
