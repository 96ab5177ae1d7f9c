// Package readiness lists what a node needs in order to vote, to confirm commits and to serve as the primary, and
// derives from the reports which of these needs are not met. Health, the survival table, the preview of a switchover and
// the ranking of candidates all use that result.
//
//	need                                                          vote  confirm  serve
//	the other nodes can connect to its Raft port                  x              x
//	it can connect to their Raft ports                            x
//	the other nodes can call its API, and it can call theirs      x              x
//	the other nodes can replicate from it                                        x
//	it can replicate from the other nodes                               x
//	its host name is not a loopback address on its own host       x              x
//	PostgreSQL listens on all of listen_addresses                                x
//	PostgreSQL accepts logins                                                    x
//	the other nodes accept its certificate                                       x
//	PostgreSQL's disks have space, and can be written                   x        x
//	its host can hold the endpoint (with poolers, only to hold it)               x
//	a witness can store WAL                                             x
//
// These needs are in addition to a node that reports, and to a server that runs and has the WAL. The result is no
// evidence for the safety of a promotion, and never prevents an automatic failover: it only breaks ties.
package readiness

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Ability is something that the cluster may require of a node after a failure.
type Ability string

const (
	Vote    Ability = "vote"
	Confirm Ability = "confirm_commits"
	Serve   Ability = "serve_as_primary"
	Hold    Ability = "hold_endpoint"
)

// Need is the stable code of a requirement. A connection has the code of its state.Service.
type Need string

const (
	NeedAddress     Need = "address"
	NeedLogin       Need = Need(state.ServiceLogin)
	NeedCertificate Need = "certificate"
	NeedDisk        Need = "disk"
	NeedEndpoint    Need = "endpoint"
	NeedWALStore    Need = "wal_store"
)

// Unmet is a need of a node that is not known to be met.
type Unmet struct {
	Need Need `json:"need"`
	// Lacks are the abilities that depend on it.
	Lacks []Ability `json:"lacks"`
	// Peer is the other end of a connection; empty for other needs.
	Peer string `json:"peer,omitempty"`
	// Unknown is set if the check has no result yet. Otherwise it has failed.
	Unknown bool `json:"unknown,omitempty"`
	// Message describes the cause and the remedy. Its subject is the node.
	Message string `json:"message"`
}

// Result holds the unmet needs of each reachable node: its own faults, then failed connections, then unchecked ones. The
// nil Result has none.
type Result map[string][]Unmet

// Of returns the unmet needs that the reports show. It omits nodes that do not report, and the connections to them.
func Of(rec *state.Record, obs state.Observed) Result {
	r := Result{}
	for name, view := range obs.Nodes {
		if unmet := ownFaults(rec.Spec, rec.Assignments[name], view); len(unmet) > 0 {
			r[name] = unmet
		}
	}
	r.addLinks(rec, obs)
	return r
}

// During is like Of, for the choice of a primary. The connections of the old primary count only in a switchover, after
// which it is expected to follow.
func During(rec *state.Record, obs state.Observed, kind state.FailoverKind, oldPrimary string) Result {
	if kind == state.KindSwitchover {
		return Of(rec, obs)
	}
	return Of(rec, obs).Without(oldPrimary)
}

// Lacks returns the first unmet need on which an ability of a node depends, or the zero Unmet and false.
func (r Result) Lacks(node string, a Ability) (Unmet, bool) {
	for _, u := range r[node] {
		if slices.Contains(u.Lacks, a) {
			return u, true
		}
	}
	return Unmet{}, false
}

// Can reports whether a node has no unmet need on which an ability depends.
func (r Result) Can(node string, a Ability) bool {
	_, lacks := r.Lacks(node, a)
	return !lacks
}

// Without returns the needs that remain unmet after the loss of some nodes, whose connections no longer matter.
func (r Result) Without(lost ...string) Result {
	rest := Result{}
	for node, unmet := range r {
		rest[node] = slices.DeleteFunc(slices.Clone(unmet), func(u Unmet) bool { return u.Peer != "" && slices.Contains(lost, u.Peer) })
	}
	return rest
}

// ownFaults returns the unmet needs that follow from a node's own report, each with the abilities that the node lacks
// as a result: to vote, to confirm commits, to serve as the primary, or to hold the endpoint. It returns nil for a node
// that does not report.
func ownFaults(c *spec.Cluster, a state.Assignment, view state.NodeView) (unmet []Unmet) {
	if !view.Reachable {
		return nil
	}
	r := view.Report
	add := func(need Need, message string, lacks ...Ability) {
		unmet = append(unmet, Unmet{Need: need, Lacks: lacks, Message: message})
	}
	if r.ListenProblem != "" {
		add(NeedAddress, r.ListenProblem, Vote, Serve)
	}
	for _, u := range r.Unbound {
		add(NeedAddress, describeUnbound(r.Node, u), Serve)
	}
	if f := r.LoginFailure; f != nil {
		add(NeedLogin, describeLogin(r.Node, f.Error), Serve)
	}
	// TLS is turned on in phases. Certificates are verified only from this one on.
	if a.TLS >= state.TLSVerified && r.TLSProblem != "" {
		add(NeedCertificate, "other nodes do not accept its certificate: "+r.TLSProblem, Serve)
	}
	if full, is := r.FullDisk(); is {
		add(NeedDisk, "only "+full.String(), Confirm, Serve)
	} else if fault := r.UnwritableDisk(); fault != "" {
		add(NeedDisk, fault, Confirm, Serve)
	}
	if e := r.Endpoint; c != nil && e != nil && e.Problem != "" {
		lacks := []Ability{Hold}
		// Without poolers, only the primary can hold the endpoint.
		if !c.EndpointIsPooled() {
			lacks = append(lacks, Serve)
		}
		add(NeedEndpoint, "it cannot serve the endpoint: "+e.Problem, lacks...)
	}
	if a.HasWALStore() && view.WALStoreState() == state.StoreFailed {
		add(NeedWALStore, r.WALStore.Problem, Confirm)
	}
	return unmet
}

func describeUnbound(node string, u state.UnboundAddress) string {
	text := fmt.Sprintf("PostgreSQL does not listen on %s, which it could not bind when it started: ", u.Address)
	if u.Available {
		return text + "wait for the planned restart, or run ramctrl nodes restart " + node
	}
	return text + "add the address to the host and free its port (with an endpoint or a wildcard, on all addresses), " +
		"or remove it from listen_addresses"
}

func describeLogin(node, failure string) string {
	return fmt.Sprintf("PostgreSQL rejects every login: %s; remove the cause, and run ramctrl nodes restart %s", failure, node)
}

// check is the result of one link.
type check struct {
	from string
	state.LinkResult
}

// end is one node's part in the links of one service.
type end struct {
	node    string
	service state.Service
}

// linkChecks is the results of all links that can be checked now.
type linkChecks struct {
	failed, unknown []check
	// connects has the nodes that have reached some node over a good path, and isReached those that some node has reached.
	connects, isReached map[end]bool
}

// collectChecks sorts the links that can be checked now into failed ones and those without a result. For each link that
// works, it records that its two ends are sound. addFailed uses those records to blame the other end of a failed link.
func collectChecks(rec *state.Record, obs state.Observed) linkChecks {
	all := linkChecks{connects: map[end]bool{}, isReached: map[end]bool{}}
	checkable := Checkable(rec, obs)
	for _, from := range slices.Sorted(maps.Keys(checkable)) {
		report := obs.Nodes[from].Report
		results := resultsOf(report)
		for _, l := range checkable[from] {
			result, known := results[l]
			if !known {
				all.unknown = append(all.unknown, check{from, state.LinkResult{Link: l}})
				continue
			}
			if result.Error != "" {
				all.failed = append(all.failed, check{from, result})
				continue
			}
			all.isReached[end{l.To, l.Service}] = true
			// A path that has begun to lose packets does not show that the connecting node is sound.
			if report.PathTo(l.To, l.Service) == state.PathGood {
				all.connects[end{from, l.Service}] = true
			}
		}
	}
	return all
}

// addLinks adds the links that have failed or have no result.
func (r Result) addLinks(rec *state.Record, obs state.Observed) {
	all := collectChecks(rec, obs)
	for _, c := range all.failed {
		r.addFailed(c, obs.Nodes[c.from].Report, all)
	}
	for _, c := range all.unknown {
		r.addUnknown(c, all.isReached[end{c.To, c.Service}])
	}
}

// addFailed adds a failed link to the node at the end that is at fault. report is that of the connecting node.
func (r Result) addFailed(c check, report state.Report, all linkChecks) {
	// port has the abilities that a node loses if it cannot accept (incoming) or make (outgoing) such connections.
	port := ports[c.Service]
	need := Need(c.Service)
	path := report.Path(c.Link)
	othersConnect := all.isReached[end{c.To, c.Service}]
	remedy := remedyFor(c.LinkResult, othersConnect)
	switch {
	case c.Service == state.ServiceLogin:
		// This link is a node's login to its own server. If the server rejects all logins, ownFaults has reported that.
		if report.LoginFailure == nil {
			r.add(c.from, Unmet{Need: need, Lacks: port.incoming, Message: "its ramd cannot open a new session: " + c.Error})
		}
	case path.Rejected(), c.Error == pg.CannotFork:
		// The server's error applies to every client.
		r.add(c.To, Unmet{Need: NeedLogin, Lacks: port.incoming, Message: describeLogin(c.To, cmp.Or(path.Error, c.Error))})
	case path.Error != "":
		// The server accepts connections, but does not respond.
		r.add(c.To, Unmet{Need: need, Lacks: port.incoming, Peer: c.from, Message: fmt.Sprintf(
			"node %s reaches its %s, but %s; %s", c.from, port.name, path.Error, hangRemedy)})
	case othersConnect && !all.connects[end{c.from, c.Service}]:
		// Other nodes reach the port, and the connecting node reaches no node. The fault is at the connecting node.
		lacks := port.outgoing
		if path.Quality == state.PathLossy {
			// Unlike a firewall's rule, a loss of packets affects the connections that the node accepts too.
			lacks = slices.Concat(lacks, port.incoming)
		}
		r.add(c.from, Unmet{Need: need, Lacks: lacks, Peer: c.To, Message: fmt.Sprintf(
			"it cannot connect to the %s of node %s: %s; %s", port.name, c.To, c.Error, remedy)})
	default:
		// Nothing points to the connecting node, so the fault counts against the node with the port.
		r.add(c.To, Unmet{Need: need, Lacks: port.incoming, Peer: c.from, Message: fmt.Sprintf(
			"node %s cannot connect to its %s: %s; %s", c.from, port.name, c.Error, remedy)})
	}
}

// remedyFor returns the next action for a failed connection. othersConnect is set if another node reaches the same port.
func remedyFor(failed state.LinkResult, othersConnect bool) string {
	if failed.Rejected {
		return rejectedRemedy
	}
	// A port that accepts another node has a listener, so only a firewall can have refused the connection.
	if isRefused(failed) && !othersConnect {
		return refusedRemedy
	}
	return blockedRemedy
}

// addUnknown adds a link without a result. The link counts against the node that has yet to check it. It also counts
// against the node at the other end, unless reached is set because some node has reached that port.
func (r Result) addUnknown(c check, reached bool) {
	port := ports[c.Service]
	u := Unmet{Need: Need(c.Service), Lacks: port.incoming, Unknown: true, Message: "its logins have not been checked yet"}
	if c.Service == state.ServiceLogin {
		r.add(c.from, u)
		return
	}
	if !reached {
		u.Peer = c.from
		u.Message = fmt.Sprintf("no node has checked its %s yet", port.name)
		r.add(c.To, u)
	}
	u.Lacks = port.outgoing
	u.Peer = c.To
	u.Message = fmt.Sprintf("it has not checked its connection to the %s of node %s yet", port.name, c.To)
	r.add(c.from, u)
}

func (r Result) add(node string, u Unmet) { r[node] = append(r[node], u) }

// One of these ends the message about a failed connection, after a semicolon.
const (
	blockedRemedy  = "check the firewalls, and host and ports in the spec"
	hangRemedy     = "check the load and the log of the server, and the MTU of the network"
	refusedRemedy  = "check that the node is running, and listens on the host and ports in the spec"
	rejectedRemedy = "the server has responded, so correct that error; its log may have details"
)

// CauseAndRemedy returns the two parts of the message about a failed connection. The remedy is empty for other messages.
func (u Unmet) CauseAndRemedy() (cause, remedy string) {
	for _, remedy := range []string{blockedRemedy, hangRemedy, refusedRemedy, rejectedRemedy} {
		if cause, found := strings.CutSuffix(u.Message, "; "+remedy); found {
			return cause, remedy
		}
	}
	return u.Message, ""
}

// ports has, for each service, the abilities that depend on accepting its connections and on making them.
var ports = map[state.Service]struct {
	name               string
	incoming, outgoing []Ability
}{
	// A node that receives no Raft log also keeps outdated passwords, and its pooler an outdated primary.
	state.ServiceRaft: {"Raft port", []Ability{Vote, Serve}, []Ability{Vote}},
	// A voter renews leases through its API, a primary requests them, and load balancers find the primary there.
	state.ServiceAPI:         {"API port", []Ability{Vote, Serve}, []Ability{Vote, Serve}},
	state.ServiceReplication: {"PostgreSQL port", []Ability{Serve}, []Ability{Confirm}},
	state.ServiceLogin:       {incoming: []Ability{Serve}},
}

// Obstacles returns why a node is a worse choice for the next primary: the message of a failed check, and that of a check
// without a result. Either may be empty.
func (r Result) Obstacles(node string) (failed, unknown string) {
	for _, u := range r[node] {
		switch {
		case !slices.Contains(u.Lacks, Serve):
		case u.Unknown:
			unknown = cmp.Or(unknown, u.Message)
		default:
			failed = cmp.Or(failed, u.Message)
		}
	}
	return failed, unknown
}
