// Package release hands the servers over to their hosts or to Patroni, once the spec sets release_to.
//
// The primary first gets a role and slots that do not depend on ram. Each server is then restarted in place, the
// standbys first. Failover is disabled as soon as the spec is accepted, but a primary that exits is restarted.
package release

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Name is the kind of a release.
const Name = state.ReleaseOperation

// Until the first server is released, a rollback of the spec cancels the operation.
var (
	prepare = state.Phase{
		Name: "prepare", Summary: "preparing the primary for standbys without ram", Locks: state.Released.Locks,
	}
	releaseStandbys = state.Phase{
		Name: "release-standbys", Summary: "releasing the standbys", Locks: state.Released.Locks,
		Disruption: state.DisruptsStandby,
	}
	releasePrimary = state.Phase{
		Name: "release-primary", Summary: "releasing the primary", Locks: state.Released.Locks,
		Disruption: state.DisruptsWrites,
	}
)

// Kind defines the release.
var Kind = operation.Kind{
	Name: Name, Phases: []state.Phase{prepare, releaseStandbys, releasePrimary}, Next: next, Implied: implied,
}

func implied(in operation.Input) string {
	if in.Spec.ReleaseTo == "" {
		return ""
	}
	return "release the servers to " + in.Spec.ReleaseTo
}

// planner holds the input and the result of one call of next.
type planner struct {
	operation.Input
	operation.Result
}

// next plans the release. Its phase follows from the nodes that have been assigned their release (ToRelease).
func next(in operation.Input) operation.Result {
	p := planner{Input: in}
	if implied(in) == "" {
		p.Update(in.Finish(state.OutcomeCanceled, "the spec no longer releases the servers"))
		return p.Result
	}
	p.planRelease()
	switch {
	case len(p.Steps) == 0 && len(p.Blocked) == 0:
		p.Update(in.Finish(state.OutcomeDone, "ram no longer manages the servers"))
	case len(p.Record.ToRelease()) == 0:
		p.Update(in.Observe(prepare))
	case p.Record.Assignments[p.Primary.Name].Release() == nil:
		p.Update(in.Observe(releaseStandbys))
	default:
		p.Update(in.Observe(releasePrimary))
	}
	return p.Result
}

// planRelease plans to release all servers.
func (p *planner) planRelease() {
	if p.Record.Assignments[p.Record.Primary].Role() != state.RolePrimary {
		p.Block("", "the cluster has no primary: see ramctrl status")
		return
	}
	if p.Preview && p.Spec.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade && p.Record.Sync.Target().K > 0 {
		p.Warnings = append(p.Warnings, `replication.on_standby_loss = "degrade" ends with the release: `+
			`if too few standbys replicate afterwards, commits wait until synchronous_standby_names is changed manually`)
	}
	var standbys []spec.Node
	for _, n := range spec.NodesByID(p.Spec.Nodes) {
		if kept := p.Observed.Nodes[n.Name].Report.KeptDrift; len(kept) > 0 && p.Preview {
			p.Warnings = append(p.Warnings, fmt.Sprintf("the release discards the manual changes that node %s keeps: %s; "+
				"add them to the spec first", n.Name, state.DescribeDrift(kept)))
		}
		if p.Record.Assignments[n.Name].Role() == state.RoleStandby {
			standbys = append(standbys, n)
		}
	}
	promoted := failover.PromotedDuringRelease(p.Record, p.Observed)
	// Each step waits for the previous one, unless that is for a lost standby.
	var before []string
	if len(standbys) > 0 && promoted == "" {
		before = p.planPermanentReplication(standbys)
	}
	for _, n := range standbys {
		if n.Name == promoted || p.streamsReleased(n.Name) {
			continue
		}
		if id := p.planReleaseOf(n, before); !p.lostDuringRelease(n.Name) {
			before = []string{id}
		}
	}
	switch {
	case p.Observed.Nodes[p.Primary.Name].Report.ReleasedTo != "":
	case promoted != "":
		p.Block(p.Primary.Name, "PostgreSQL on node %s is a primary now, so node %s is left unchanged: "+
			"make one of them a standby of the other", promoted, p.Primary.Name)
	default:
		p.planReleaseOf(p.Primary, before)
	}
}

// lostDuringRelease reports whether a standby has been unreachable for so long that the others are released without it.
func (p *planner) lostDuringRelease(name string) bool {
	v := p.Observed.Nodes[name]
	return !v.Reachable && v.SinceReport >= lostStandbyLimit
}

// lostStandbyLimit is long enough for a host to reboot. A longer limit would prolong the time without failover.
const lostStandbyLimit = 10 * time.Minute

// streamsReleased reports whether a standby was released and is replicating. Once the primary has been assigned its own
// release, the standby need not be replicating, because that release restarts the primary.
func (p *planner) streamsReleased(name string) bool {
	v := p.Observed.Nodes[name]
	streams := v.Reachable && v.Report.Server.Receiver.Streaming()
	primaryIsReleased := p.Record.Assignments[p.Primary.Name].Release() != nil
	return v.Report.ReleasedTo != "" && (streams || primaryIsReleased)
}

// planPermanentReplication plans to give the primary the role and slots that released standbys need. It returns a list
// with the ID of the step, or nil if the primary already has them.
func (p *planner) planPermanentReplication(standbys []spec.Node) []string {
	name := p.Primary.Name
	view, current := p.Observed.Nodes[name], p.Record.Assignments[name]
	a := current
	a.HBA = pgconf.HBAWithStandbyRole(current.HBA)
	a.Settings = maps.Clone(current.Settings)
	a.Settings[pgconf.SyncNamesSetting] = p.syncNames(name, true)
	a.Slots = slices.Clone(current.Slots)
	for _, n := range standbys {
		_, slot := pgconf.ReleasedNames(p.Spec, n.Name)
		a.Slots = append(a.Slots, slot)
	}
	slices.Sort(a.Slots)
	// Drop the previous slot of a released standby, which would retain WAL until the other standbys are released.
	a.Slots = slices.DeleteFunc(slices.Compact(a.Slots), func(slot string) bool {
		return slices.ContainsFunc(standbys, func(n spec.Node) bool { return slot == pg.SlotName(n.Name) && p.streamsReleased(n.Name) })
	})
	if current.Release() != nil || current.Equal(a) && view.HasApplied(current) {
		// The primary's own release has begun, or it runs with this configuration.
		return nil
	}
	_, first := pgconf.ReleasedNames(p.Spec, standbys[0].Name)
	s := operation.Step{
		ID: state.StepConfigure.ID(name), Kind: state.StepConfigure, Node: name,
		Summary: fmt.Sprintf("prepare primary %s for standbys that ram does not manage", name),
		Reason:  "they need a role and slots that outlast the release",
		Details: []string{"adds the role " + state.StandbyRole + ", and a replication slot for each standby: " + first + " and so on"},
	}
	if !current.Equal(a) {
		s.Change = operation.Reissue(a)
	}
	p.Add(s)
	return []string{s.ID}
}

// syncNames returns synchronous_standby_names for the released server of a node. If both is set, the value lists the
// old and the new application name of each standby, for the period in which the standbys change their names. Each
// standby matches only one name, so commits wait for as many standbys as before.
func (p *planner) syncNames(node string, both bool) string {
	set := p.Record.Sync.Target()
	names := pg.SyncNames{K: set.K}
	members := slices.Clone(set.Members)
	switch {
	case node == p.Primary.Name && p.Spec.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade:
		names.K = min(set.K, len(slices.DeleteFunc(slices.Clone(members), p.cannotConfirm)))
	case node != p.Primary.Name: // the value applies if the standby is promoted later
		members = slices.DeleteFunc(members, func(name string) bool { return name == node })
		members = append(members, p.Primary.Name)
	}
	for _, member := range members {
		application, _ := pgconf.ReleasedNames(p.Spec, member)
		names.Members = append(names.Members, application)
		if both {
			names.Members = append(names.Members, pg.ApplicationName(member))
		}
	}
	return names.String()
}

// cannotConfirm reports whether a standby is unreachable or not replicating. A standby that has yet to report to a new
// leader does not count as unreachable, because it may be replicating.
func (p *planner) cannotConfirm(name string) bool {
	return p.Observed.Nodes[name].KnownUnreachable() || p.Planner.StreamLost(name)
}

// planReleaseOf plans to restart a server in place, outside ram's management. It returns the ID of the step.
func (p *planner) planReleaseOf(n spec.Node, before []string) string {
	view, current := p.Observed.Nodes[n.Name], p.Record.Assignments[n.Name]
	s := operation.Step{
		ID: state.StepRelease.ID(n.Name), Kind: state.StepRelease, Node: n.Name,
		Effect:  operation.Effect{Kind: operation.StopsStandby},
		Summary: fmt.Sprintf("release PostgreSQL on node %s: restart it in place, as a %s without ram", n.Name, current.Role()),
		Reason:  "the spec sets release_to",
		After:   before,
	}
	if current.Role() == state.RolePrimary {
		s.Effect = operation.Effect{Kind: operation.RestartsUnmanaged}
		s.Details = append(s.Details, "drops the roles "+pg.OwnSuperuser+" and "+state.ReplicationRole+", and the replication slots of ram")
	}
	switch {
	case p.Spec.ReleaseTo == spec.ReleaseToPatroni:
		s.Details = append(s.Details, "writes a configuration for Patroni, whose path ramctrl prints at the end")
	case state.ExistingData(p.Spec) != nil:
		s.Details = append(s.Details,
			"restores the original postgresql.conf, or writes a complete new one if the node has none or it is "+
				"obsolete, as it may be after a major upgrade or a change of data_dir",
			"if it replaces an original pg_hba.conf or pg_ident.conf that differs from the spec, keeps that file "+
				"as NAME.before-ram")
	}
	next := current
	next.AbandonSpool()
	next.Task = state.Release{Superuser: superuserOf(p.Spec), Run: operation.LastApplied(p.Record)}.Task()
	next.Settings = maps.Clone(current.Settings)
	next.Settings[pgconf.SyncNamesSetting] = p.syncNames(n.Name, false)
	// Each ramctrl spec release begins a new run, and so retries a release that has failed.
	assignedByEarlierRun := current.Release() != nil && current.Release().Run < next.Release().Run
	retries := assignedByEarlierRun && view.Report.ReleasedTo == ""
	// The agent of a lost standby releases the server when it reconnects.
	lost := current.Role() == state.RoleStandby && p.lostDuringRelease(n.Name)
	laggard := p.Observed.LaggardWithout(p.Record, n.Name)
	switch {
	case current.Release() == nil && laggard != "":
		// Commits would wait for that standby during the restart.
		s.WaitingFor = state.StandbyToCatchUp(laggard)
	case current.Data.Spooled() && view.Reachable:
		// Since a failover, its ramd holds WAL that PostgreSQL has yet to replay.
		s.WaitingFor = fmt.Sprintf("node %s to replay its spool", n.Name)
	case current.Release() == nil && (view.Reachable || lost), retries:
		s.Change = operation.Reissue(next)
	case !view.Reachable:
		s.WaitingFor = fmt.Sprintf("ramd on node %s to respond; the release continues without a standby that is "+
			"unreachable for %d minutes", n.Name, lostStandbyLimit/time.Minute)
	case view.Report.ReleasedTo != "":
		s.WaitingFor = fmt.Sprintf("PostgreSQL on node %s to replicate", n.Name)
		if promoted := failover.PromotedDuringRelease(p.Record, p.Observed); promoted != "" {
			s.WaitingFor += " from node " + promoted
		}
	}
	p.Add(s)
	switch r := view.Report; {
	case !view.Reachable:
	case r.Problem != nil:
		p.BlockOnProblem(n.Name, r.Problem)
	case r.ReleasedTo != "" && r.Server.State == pg.ServerStopped:
		p.Block(n.Name, "PostgreSQL on node %s has stopped, and is no longer managed by ram: start it on its host", n.Name)
	}
	return s.ID
}

// superuserOf returns the superuser that administrators use.
func superuserOf(c *spec.Cluster) string {
	if existing := state.ExistingData(c); existing != nil {
		return existing.Superuser
	}
	return pg.Superuser
}

// Event returns the event for a released server. Its reason names the remaining work on the host. to is the systemd
// service, the configuration file of Patroni, or the command to which the server was handed.
func Event(node, to string) state.Event {
	e := state.Event{
		Kind: state.EventMember, Severity: state.Info, Node: node, Planned: true,
		Message: fmt.Sprintf("PostgreSQL on node %s is no longer managed by ram", node),
	}
	switch {
	case strings.HasSuffix(to, ".service"):
		e.Reason = fmt.Sprintf("it runs as %s, which starts it at boot unless start.conf disables that", to)
	case strings.HasSuffix(to, ".yml"):
		e.Reason = fmt.Sprintf("Patroni can adopt it with %s; until then nothing starts it at boot", to)
	default:
		e.Reason = fmt.Sprintf("it was started with %s, and does not start at boot: set up a service for it", to)
	}
	return e
}
