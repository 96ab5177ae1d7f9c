package planner

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// startRejections returns the reasons why PostgreSQL would not start with a new spec, as far as the nodes' reports show.
func startRejections(before, desired *spec.Cluster, obs state.Observed) []Blocker {
	var rejected []Blocker
	for _, n := range spec.NodesByID(desired.Nodes) {
		view := obs.Nodes[n.Name]
		if !n.HasData() || !view.Reachable {
			continue
		}
		server := view.Report.Server
		if before != nil {
			server = withDeclaredSlots(server, before, desired)
		}
		for _, reason := range pgconf.StartBlockers(pgconf.SettingsFor(desired, n), server, desired.Postgres.Version) {
			rejected = append(rejected, Blocker{
				Code: state.CodeSettingsRejected, Node: n.Name, Rejected: true,
				Reason: fmt.Sprintf("node %s: %s", n.Name, reason),
			})
		}
	}
	return rejected
}

// withDeclaredSlots returns a server with the slots that it has when it is restarted for the desired spec. By then, the
// slots that the spec no longer declares have been dropped, and the primary has created the new ones.
func withDeclaredSlots(server pg.Server, before, desired *spec.Cluster) pg.Server {
	adjust := func(slots []pg.Slot, logical bool) []pg.Slot {
		declares := func(c *spec.Cluster, name string) bool {
			return slices.ContainsFunc(c.Slots, func(s spec.Slot) bool { return s.Name == name && s.Logical() == logical })
		}
		slots = slices.DeleteFunc(slices.Clone(slots), func(have pg.Slot) bool {
			return declares(before, have.Name) && !declares(desired, have.Name)
		})
		for _, s := range desired.Slots {
			exists := slices.ContainsFunc(slots, func(have pg.Slot) bool { return have.Name == s.Name })
			if s.Logical() == logical && !exists && !server.Recovery {
				slots = append(slots, pg.Slot{Name: s.Name})
			}
		}
		return slots
	}
	server.Slots = adjust(server.Slots, false)
	server.LogicalSlots = adjust(server.LogicalSlots, true)
	return server
}

// StartDryRuns returns, by node, the assignments whose settings should be tested in a dry run before a new spec is
// accepted. There is one for each running server that would have to restart, or that would get a value which only
// PostgreSQL can validate.
func StartDryRuns(desired *spec.Cluster, rec *state.Record, obs state.Observed) map[string]state.Assignment {
	desired = rec.RunningSpec(desired)
	d := &cluster{desired: desired, rec: rec, obs: obs}
	d.libraries = spec.ExtensionLibraries(rec.Spec, desired, rec.Libraries, rec.PendingObjects)
	dryRuns := map[string]state.Assignment{}
	for _, n := range desired.Nodes {
		a := rec.Assignments[n.Name]
		settings := d.settingsFor(n)
		needed := len(d.settingsNeedingRestart(a.Settings, settings)) > 0 || d.changesStringParameter(n)
		if n.HasData() && obs.Nodes[n.Name].Running() && needed {
			if a.Role() == "" { // it has yet to be adopted
				a.Node = n.Name
				a.Server = state.ServerOf(d.desired, n)
			}
			a.Settings = settings
			a.Server.Port = n.Ports.Postgres
			dryRuns[n.Name] = a
		}
	}
	return dryRuns
}

// changesStringParameter reports whether the desired spec gives a node a new value for a parameter of type string, such
// as a time zone. A reload ignores an invalid value, and the next start then fails. The result is false for a node that
// has rejected its settings, because its dry run would fail for the earlier reason.
func (d *cluster) changesStringParameter(n spec.Node) bool {
	was, existed := nodesByName(d.rec.Spec)[n.Name]
	if !existed || d.obs.Nodes[n.Name].Report.Rejected != nil {
		return false
	}
	return slices.ContainsFunc(pgconf.ParameterNames(d.desired), func(name string) bool {
		setting, known := pg.LookupSetting(name, d.major())
		isString := known && setting.Type == pg.SettingString
		value := d.desired.Parameter(n, name)
		return isString && value != "" && value != d.rec.Spec.Parameter(was, name)
	})
}

// Reject returns p as the plan of a spec that is rejected because PostgreSQL does not start with it. reasons is keyed
// by node.
func Reject(p Plan, reasons map[string]string) Plan {
	for _, node := range slices.Sorted(maps.Keys(reasons)) {
		p.Reject(Blocker{
			Code: state.CodeSettingsRejected, Node: node,
			StartFails: true, Reason: fmt.Sprintf("node %s: %s: change the spec, or repair the host",
				node, reasons[node]),
		})
	}
	return p
}

// Reject adds a reason why the spec is rejected, and removes the steps. The reason precedes the blockers that only
// delay a rollout, because an error reports the first blocker.
func (p *Plan) Reject(b Blocker) {
	b.Rejected = true
	p.Steps = []Step{}
	at := slices.IndexFunc(p.Blocked, func(other Blocker) bool { return !other.Rejected })
	if at < 0 {
		at = len(p.Blocked)
	}
	p.Blocked = slices.Concat(p.Blocked[:at], []Blocker{b}, p.Blocked[at:])
	p.Summary = Summary{Create: p.Summary.Create, Update: p.Summary.Update, Destroy: p.Summary.Destroy}
}
