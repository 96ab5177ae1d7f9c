package planner

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// fingerprint returns Base.Observed. This digest is used to reject a plan if the cluster has changed since it was
// computed (S10). It covers the planner's output instead of its input, so a new report field needs no code here: if the
// field changes the plan, it changes the digest. It also covers the identity and condition of each node, which matter
// to an operator even if the steps are the same.
//
// Explanations and sizes are omitted because they change continuously. Spec values are omitted because they may be
// sensitive; Plan.Spec identifies them.
func fingerprint(p Plan, rec *state.Record, obs state.Observed) string {
	hash := sha256.New()
	for _, c := range p.Changes {
		fmt.Fprintf(hash, "change %q %q %t %q\n", c.Action, c.Object, c.Drift, c.Destroys)
		for _, a := range c.Attributes {
			fmt.Fprintf(hash, "attribute %q %q %q\n", a.Action, a.Name, a.Forces)
		}
	}
	for _, s := range p.Steps {
		fmt.Fprintf(hash, "step %q %q %q %q %t\n", s.ID, s.After, s.From, s.Destroys, s.interruptsWrites())
		for _, c := range s.SQL {
			fmt.Fprintf(hash, "sql %q %q\n", c.Database, c.SQL)
		}
	}
	for _, e := range p.Effects {
		if !e.Kind.ConcernsLogin() { // see lockoutDigests
			fmt.Fprintf(hash, "effect %q %q %q\n", e.Impact, e.Object, e.Text)
		}
	}
	for _, b := range p.Blocked {
		fmt.Fprintf(hash, "blocked %q %t %t\n", b.Node, b.Rejected, b.AwaitsApply)
	}
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		v := obs.Nodes[name]
		r := &v.Report
		fmt.Fprintf(hash, "node %q %q %t %t %t\n", name, rec.Members[name].Incarnation, v.Reported, v.Reachable, r.Retired)
		fmt.Fprintf(hash, "data %q %d %d\n", r.Data.State, r.Data.SystemID, r.Data.Generation)
		fmt.Fprintf(hash, "server %q %t %t %q\n", r.Server.State, r.Server.Recovery, r.Problem != nil, r.Drift)
		for _, setting := range pgconf.HotStandbyMinimums { // they decide the order of restarts
			fmt.Fprintf(hash, "setting %q\n", r.Server.Settings[setting])
		}
	}
	byName := func(a, b state.RaftMember) int { return strings.Compare(a.Name, b.Name) }
	fmt.Fprintf(hash, "raft %v\n", slices.SortedFunc(slices.Values(obs.Raft), byName))
	return "sha256:" + hex.EncodeToString(hash.Sum(nil))
}

// lockoutDigests returns Base.Lockouts: a digest of each effect that may keep clients from logging in. Those effects
// depend on the recent clients, so they are kept out of the fingerprint.
func lockoutDigests(p Plan) string {
	var digests []string
	for _, e := range p.Effects {
		if e.Kind.ConcernsLogin() && !e.Cleared {
			sum := sha256.Sum256([]byte(e.Text))
			digests = append(digests, hex.EncodeToString(sum[:8]))
		}
	}
	return strings.Join(digests, " ")
}
