// Package lockout determines which of a cluster's recent clients could not log in again under another spec.
//
// Each node stores the kinds of session that it samples in a [Memory], and returns them with a host check. [Check] then
// follows each kind through the steps of a login, once for each spec: the address and the port, the pooler, TLS,
// pg_hba.conf, the rights of the role, and the connection limits. A kind that the current spec already rejects is not
// locked out, but may be admitted again.
//
// The server does not show how a client is configured, for example whether it requires TLS or which address it has
// connected to. If the result depends on that, the client is reported as possibly locked out, never as unaffected.
package lockout

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Result is the outcome of Check. A spec has passed only if both Findings and Unchecked are empty.
type Result struct {
	// Findings are sorted, with the certain ones first.
	Findings []Finding
	// Admitted has the clients whose lockout ends, in the same order. Reason is why they are locked out now.
	Admitted []Finding
	// Unchecked has the reasons why clients may be missing from Findings.
	Unchecked []string
	// Period is how far back the samples of all checked nodes reach.
	Period time.Duration
}

// Finding is a kind of client that cannot log in again, or possibly cannot.
type Finding struct {
	// Client is, for example, "app from 10.0.3.7 on orders".
	Client string
	// Certain is false if the result is unknown.
	Certain bool
	// Object is the changed object that is responsible, as named in plans.
	Object string
	// Reason contains no text of pg_hba.conf, which may be sensitive.
	Reason string
	// Sessions is the number of sessions now, on all nodes. Ago is the time since one was last seen.
	Sessions int
	Ago      time.Duration
}

// Check returns the clients in obs.HostChecks that are affected if the spec changes from rec.Spec to after. It covers
// the data nodes that are in both specs.
func Check(rec *state.Record, after *spec.Cluster, obs state.Observed) Result {
	before, primary := rec.Spec, rec.Primary
	nodes := changesOf(rec, after, obs)
	result := Result{Period: Retention, Unchecked: describeGaps(nodes, obs.HostChecks)}
	if obs.HostChecks[primary].Logins == nil && len(spec.PendingObjects(before, after, nil)) > 0 {
		result.Unchecked = append(result.Unchecked, "the roles and databases of the primary were not read")
	}
	if closesExternalPooler(before, after) {
		result.Unchecked = append(result.Unchecked, "the clients of external poolers are unknown")
	}
	relayed := relayedKinds(obs.HostChecks)
	altered := slices.DeleteFunc(slices.Clone(nodes), func(c change) bool { return !c.altersNode() })
	found, admitted := findings{}, findings{}
	for _, node := range nodes {
		recent := obs.HostChecks[node.after.node.Name].Clients
		if recent == nil {
			continue
		}
		result.Period = min(result.Period, recent.Period)
		for _, seen := range recent.Clients {
			if relayed[withoutEncryption(seen.Kind)] && seen.Kind.Client.Encryption == node.before.poolerEncryption() {
				// This is a pooler's connection to the server, which is checked with the pooled client.
				continue
			}
			o := worst(node.login(seen.Kind), loginElsewhere(altered, seen.Kind))
			found.add(seen, o)
			if o.verdict != lockedOut {
				admitted.add(seen, node.readmission(seen))
			}
		}
	}
	result.Findings = slices.SortedFunc(maps.Values(found), compareFindings)
	result.Admitted = slices.SortedFunc(maps.Values(admitted), compareFindings)
	return result
}

// changesOf returns the change of each data node that is in both specs.
func changesOf(rec *state.Record, after *spec.Cluster, obs state.Observed) (nodes []change) {
	before, primary := rec.Spec, rec.Primary
	peaks := peaksOf(obs.HostChecks)
	for _, next := range spec.NodesByID(after.Nodes) {
		current, stays := before.Node(next.Name)
		if !stays || !current.HasData() || !next.HasData() {
			continue
		}
		kept := obs.Nodes[next.Name].Report.KeptDrift
		node := change{
			before:        newServer(before, rec.PoolerAdmission, current, kept),
			after:         newServer(after, state.PoolerAdmissionFor(after), next, kept),
			poolerAddress: next.Host, now: obs.Now, peaks: peaks,
		}
		if recent := obs.HostChecks[next.Name].Clients; recent != nil && recent.PoolerAddress != "" {
			node.poolerAddress = recent.PoolerAddress
		}
		if rights := obs.HostChecks[primary].Logins; rights != nil {
			node.before.rights = &rights.Before
			node.after.rights = cmp.Or(rights.After, &rights.Before)
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// loginElsewhere returns the outcome for a client on nodes on which it may not have been seen. It may need one of them
// after a switchover, so their changes would otherwise show only then.
func loginElsewhere(nodes []change, kind state.ClientKind) outcome {
	for _, node := range nodes {
		if o := node.login(kind); o.verdict != unaffected {
			return outcome{unknown, o.object, fmt.Sprintf("on node %s, %s", node.after.node.Name, o.reason)}
		}
	}
	return outcome{}
}

// closesExternalPooler reports whether a port that the spec declares for an external pooler is changed or removed. A
// pooler block with a hook stands for external poolers.
func closesExternalPooler(before, after *spec.Cluster) bool {
	was, is := before.Pooler, after.Pooler
	if was == nil || was.Hook == nil {
		return false
	}
	return is == nil || is.Port != was.Port || is.ReadPort != was.ReadPort
}

// findings combines the sessions of all nodes. Kinds with different verdicts stay apart, so that a kind that ages out
// can only remove a finding, and never changes one.
type findings map[findingKey]Finding

type findingKey struct {
	client  string
	certain bool
}

func (all findings) add(seen state.SeenClient, o outcome) {
	if o.verdict == unaffected {
		return
	}
	key := findingKey{describe(seen.Kind), o.verdict == lockedOut}
	f, known := all[key]
	if !known {
		f = Finding{Client: key.client, Certain: key.certain, Object: o.object, Reason: o.reason, Ago: seen.Ago}
	}
	f.Sessions += seen.Sessions
	f.Ago = min(f.Ago, seen.Ago)
	all[key] = f
}

func compareFindings(a, b Finding) int {
	switch {
	case a.Certain == b.Certain:
		return cmp.Compare(a.Client, b.Client)
	case a.Certain:
		return -1
	}
	return 1
}

// describeGaps returns the reasons why the clients of nodes are unknown or incomplete, each with its nodes.
func describeGaps(nodes []change, checks map[string]state.HostCheck) (gaps []string) {
	names := map[string][]string{} // by reason
	for _, node := range nodes {
		name := node.after.node.Name
		if reason := describeGap(checks[name]); reason != "" {
			names[reason] = append(names[reason], name)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(names)) {
		noun := "node"
		if len(names[reason]) > 1 {
			noun = "nodes"
		}
		gaps = append(gaps, fmt.Sprintf("%s %s: %s", noun, strings.Join(names[reason], ", "), reason))
	}
	return gaps
}

// describeGap returns why a node's clients are unknown or incomplete, or "".
func describeGap(check state.HostCheck) string {
	if check.Clients != nil {
		return check.Clients.Problem
	}
	// The leader sends no check to an unreachable node.
	return cmp.Or(check.Unchecked, check.Unfinished, "its ramd does not respond")
}

// relayedKinds returns the connections that poolers make for their clients, without their encryption. A server cannot
// distinguish them from direct clients. They are checked as a part of the pooled client's login.
func relayedKinds(checks map[string]state.HostCheck) map[state.ClientKind]bool {
	relayed := map[state.ClientKind]bool{}
	for _, check := range checks {
		if check.Clients == nil || check.Clients.PoolerAddress == "" {
			continue
		}
		for _, seen := range check.Clients.Clients {
			if kind := withoutEncryption(seen.Kind); kind.Route != "" {
				kind.Route = ""
				kind.Client.Address = check.Clients.PoolerAddress
				relayed[kind] = true
			}
		}
	}
	return relayed
}

func withoutEncryption(kind state.ClientKind) state.ClientKind {
	kind.Client.Encryption = ""
	return kind
}

// describe returns Finding.Client.
func describe(kind state.ClientKind) string {
	c := kind.Client
	text := quoteName(c.Role) + " from " + quoteName(c.Address)
	if c.Address == "" {
		text = quoteName(c.Role) + " from the Unix socket"
	}
	if c.Database != "" {
		text += " on " + quoteName(c.Database)
	}
	if c.Replication {
		text += " for replication"
	}
	switch kind.Route {
	case state.ViaPooler:
		text += " through the pooler"
	case state.ViaReadPooler:
		text += " through the read pooler"
	}
	return text
}

var plainName = regexp.MustCompile(`^[\w.:@$-]+$`)

// quoteName quotes an unusual name. Users who can create roles or databases choose these names, and could otherwise
// forge lines of a plan.
func quoteName(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	return strconv.Quote(name)
}
