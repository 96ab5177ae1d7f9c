package readiness

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Path is a port of a data node, which a node checks as a client would use it.
type Path struct {
	state.Link
	Host string
	Port int
	// CarriesCommits is set for the primary's PostgreSQL, and for the pooler that holds the endpoint.
	CarriesCommits bool
	// Virtual is set if Host is the endpoint's virtual address.
	Virtual bool
	// LogsIn is set between data nodes. The other paths get only a TCP handshake: pg_hba.conf admits no session of a
	// witness, and one with a pooler would be held, or delay a hold.
	LogsIn bool
}

// Paths returns the paths that a node measures, in the order of the spec: those to PostgreSQL on all data nodes and,
// with a pooled endpoint, to the other poolers. The holder's pooler has a second path, through the virtual address. Both
// ends are in the active site, because only those carry commits.
func Paths(rec *state.Record, node string) (paths []Path) {
	if rec.Spec == nil || rec.Passive(node) {
		return nil
	}
	primary := rec.Primary
	if rec.Failover != nil {
		primary = rec.Failover.OldPrimary // a switchover still needs its WAL
	}
	servers := mesh{rec: rec}
	for _, n := range rec.Spec.Nodes {
		isOwn := n.Name == node
		if isOwn && node == primary {
			continue // the agent's write probe checks the primary on its own host
		}
		// Only a server in the active site, with ram's roles and pg_hba.conf, is measured.
		if rec.Passive(n.Name) || !servers.hasManagedServer(n.Name) {
			continue
		}
		server := rec.Assignments[n.Name].Server
		paths = append(paths, Path{
			Link: state.Link{To: n.Name, Service: state.ServiceReplication},
			Host: server.Host, Port: server.Port, CarriesCommits: n.Name == primary,
			LogsIn: servers.hasManagedServer(node),
		})
		if isOwn || !rec.Spec.EndpointIsPooled() {
			continue
		}
		holds := n.Name == rec.Endpoint.Node
		pooler := Path{
			Link: state.Link{To: n.Name, Service: state.ServicePooler},
			Host: server.Host, Port: rec.Spec.Pooler.Port, CarriesCommits: holds,
		}
		paths = append(paths, pooler)
		if address := rec.Spec.Endpoint.AddressIn(n.Site); holds && address.IsValid() {
			pooler.Host = address.String()
			pooler.Virtual = true
			paths = append(paths, pooler)
		}
	}
	return paths
}

// minSaturatedRate is the least traffic, in bytes per second, that can saturate a network.
const minSaturatedRate = 1 << 20

// TrafficSample holds counters of a host that only grow, unless an interface is removed.
type TrafficSample struct {
	At time.Time // on the monotonic clock
	// Bytes were sent and received.
	Bytes uint64
	// Overflows is the number of connection requests that were dropped because a server's queue was full.
	Overflows uint64
}

// Traffic determines whether a load saturates the network of a host, or its servers' queues of new connections. A
// saturated link drops and delays packets like a faulty one, but carries about as much as it ever has, whereas TCP over a
// faulty one collapses. The zero Traffic has no samples. It is not safe for concurrent use.
type Traffic struct {
	last        TrafficSample
	peak        float64 // bytes per second
	saturatedAt time.Time
}

// Add records the next sample. The host counts as saturated at that time if its traffic since the previous sample is at
// least half of its highest rate so far and at least minSaturatedRate, or if a queue of new connections has overflowed.
func (t *Traffic) Add(s TrafficSample) {
	last := t.last
	t.last = s
	if last.At.IsZero() || !s.At.After(last.At) {
		return // a rate needs two samples at different times
	}
	if s.Bytes < last.Bytes {
		return // an interface has been removed
	}
	rate := float64(s.Bytes-last.Bytes) / s.At.Sub(last.At).Seconds()
	t.peak = max(t.peak, rate)
	isNearPeak := rate >= max(t.peak/2, minSaturatedRate)
	if isNearPeak || s.Overflows > last.Overflows {
		t.saturatedAt = s.At
	}
}

// Saturated returns state.Report.Saturated. The result stays true until the paths have had time to become good again.
func (t *Traffic) Saturated(now time.Time, detect time.Duration) bool {
	return !t.saturatedAt.IsZero() && now.Sub(t.saturatedAt) < (cleanPeriod+2)*detect
}
