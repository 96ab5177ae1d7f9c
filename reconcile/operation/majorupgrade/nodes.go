package majorupgrade

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// dataNodes returns the nodes in the spec that are assigned the primary or standby role, sorted by ID.
func (p *planner) dataNodes() []spec.Node {
	return slices.DeleteFunc(spec.NodesByID(p.Spec.Nodes), func(n spec.Node) bool {
		return !p.Record.Assignments[n.Name].HoldsData()
	})
}

// standbys returns the data nodes other than the primary and the fallback.
func (p *planner) standbys() []spec.Node {
	return slices.DeleteFunc(p.dataNodes(), func(n spec.Node) bool {
		return n.Name == p.Record.Primary || n.Name == p.upgrade.Fallback
	})
}

// neededStandbys returns the number of promotable standbys that must be upgraded before writes resume. That is the
// number of synchronous standbys, but at least one, so that the primary is not the only node with the new catalogs. It
// is zero if there is no promotable standby.
func (p *planner) neededStandbys() int {
	if !slices.ContainsFunc(p.standbys(), p.mayConfirm) {
		return 0
	}
	return max(1, failover.AllSyncCandidates(p.Topology(), p.Record.Primary).K)
}

func (p *planner) mayConfirm(n spec.Node) bool { return p.Topology().MayConfirm(n, p.Record.Primary) }

// chooseFallback returns the standby that stays on the old version: the promotable standby that is least likely to be
// promoted. It is empty if no promotable standby can be spared.
func (p *planner) chooseFallback() string {
	p.upgrade.Fallback = "" // standbys would omit an earlier choice
	candidates := slices.DeleteFunc(p.standbys(), func(n spec.Node) bool { return !p.mayConfirm(n) })
	if len(candidates) <= p.neededStandbys() {
		return ""
	}
	// In a cluster that survives the loss of a zone, each commit must reach a zone other than the primary's.
	if t := p.Topology(); t.SurvivesZone() {
		local := t.InZoneOf(p.Record.Primary)
		inZone := slices.DeleteFunc(slices.Clone(candidates), func(n spec.Node) bool { return !local[n.Name] })
		if len(candidates)-len(inZone) == 1 {
			candidates = inZone // commits need the only standby of another zone
		}
	}
	slices.Reverse(candidates) // a tie goes to the highest ID
	return slices.MinFunc(candidates, func(a, b spec.Node) int { return a.Priority - b.Priority }).Name
}

// lost reports whether a node is unreachable and has not reported for two lease periods, so that its lease has expired.
func (p *planner) lost(node string) bool {
	view := p.Observed.Nodes[node]
	return !view.Reachable && view.SinceReport > 2*p.Record.LongestLease()
}

// idle returns the report of a node, and whether its agent has received the current assignment and is not executing an
// action. If so, no action for an earlier assignment can run after the report.
func (p *planner) idle(node string) (state.Report, bool) {
	view := p.Observed.Nodes[node]
	return view.Report, view.Idle(p.Record.Assignments[node])
}

// local returns a node's state for the current upgrade attempt, or the zero value if its report concerns another
// attempt.
func (p *planner) local(node string) pg.LocalUpgrade {
	if local := p.Observed.Nodes[node].Report.Upgrade; local.Attempt == p.upgrade.Attempt {
		return local
	}
	return pg.LocalUpgrade{}
}

// converted reports whether a node has a complete data directory of the new system.
func (p *planner) converted(node string) bool {
	data := p.Observed.Nodes[node].Report.Data
	return p.local(node).Progress == pg.UpgradeConverted && data.State == pg.DirCluster &&
		data.SystemID == p.upgrade.To.ID
}

// conversionFailure returns the reason why a node cannot complete the assigned conversion of its data directory, or an
// empty string.
func (p *planner) conversionFailure(node string) string {
	report, idle := p.idle(node)
	switch local := p.local(node); {
	case !idle:
		// An action in progress may still change the result.
	case report.Data.Standing == pg.WALUnproven:
		// Such a standby does not start (S11). It would neither reach the last checkpoint, nor follow the new primary.
		return state.UnprovenWAL
	case local.Progress == pg.UpgradeConverted && report.Data.State != pg.DirAbsent:
		// It has succeeded.
	case local.Progress == pg.UpgradeIncomplete && local.Failure != "":
		return local.Failure
	case local.Progress == pg.UpgradeIncomplete:
		return "the conversion was interrupted"
	case report.Problem != nil:
		return report.Problem.Text
	case report.Data.State == pg.DirAbsent:
		return "its data directory is missing"
	case local.Progress != pg.UpgradeStopped:
		// Its checkpoint is known only once it has stopped.
	case local.Checkpoint == 0:
		return "PostgreSQL did not shut down cleanly"
	case p.upgrade.Checkpoint != 0 && local.Checkpoint != p.upgrade.Checkpoint:
		return "it stopped at checkpoint " + local.Checkpoint.String() + ", and the primary at " + p.upgrade.Checkpoint.String()
	}
	return ""
}

// withTask returns the next assignment of a node, with the task of a stage and no other change.
func (p *planner) withTask(node string, stage state.UpgradeStage) state.Assignment {
	a := p.Record.Assignments[node]
	a.Serial++
	a.Task = p.upgrade.Task(stage)
	return a
}

// detached returns the assignment of a standby that replays the old system up to its last checkpoint, and no further.
func (p *planner) detached(node string, stage state.UpgradeStage) state.Assignment {
	a := p.withTask(node, stage)
	a.Duty = state.Detach(state.Replay{CatchUpTo: p.upgrade.Checkpoint, Finish: true})
	if stage == state.UpgradeLink {
		a.Task.Upgrade.Source = p.Record.Primary
	}
	return a
}

// settingsOn returns the settings of a node for a system. The port and the listen addresses keep their current values,
// because the other nodes connect to them.
func (p *planner) settingsOn(system state.System, n spec.Node) map[string]string {
	settings := p.Planner.Settings(system.Spec(p.Written), n)
	current := p.Record.Assignments[n.Name].Settings
	for _, name := range []string{pgconf.PortSetting, pgconf.ListenSetting} {
		settings[name] = current[name]
	}
	return settings
}

// assignmentOn returns the next assignment of a node for a system, with the task of the current upgrade stage. The
// caller sets the duty, which is DutyNone if the system changes.
func (p *planner) assignmentOn(system state.System, n spec.Node, term uint64) state.Assignment {
	a := p.withTask(n.Name, p.upgrade.Stage)
	a.Settings = maps.Clone(a.Settings)
	if a.SystemID != system.ID {
		// WAL positions, timelines and the history of the data directory do not carry over to another system.
		a.SystemID = system.ID
		a.Server.Version = system.Version
		a.Server.BinDir = system.BinDir
		a.Settings = p.settingsOn(system, n)
		a.HBA = pgconf.HBAFor(p.Record.WithPreviousNames(system.Spec(p.Written)), a.TLS, p.Record.PoolerAdmission)
		if p.Record.PlainDefaults {
			a.HBA = append(a.HBA, pgconf.PlainHBA()...)
		}
		a.Duty = state.Duty{}
		a.Grant.Timeline = 0
		a.Grant.PromoteLSN = 0
		a.Data.Source = state.DataSource{}
		a.Data.KeepOldCopy = false
		a.Data.Origin = state.Provenance{}
	}
	a.Term = term
	return a
}

// primaryOn returns the assignment that permits a node to start as the primary of a system, with a sync set.
func (p *planner) primaryOn(system state.System, node string, term uint64, set state.SyncSet) state.Assignment {
	n, _ := p.Spec.Node(node)
	a := p.assignmentOn(system, n, term)
	a.Duty = state.Primary{Branched: a.KeepsOwnHistory()}.Duty()
	a.PermitStart(p.Observed.Nodes[node].Report)
	pgconf.SetSyncSet(a.Settings, set)
	return a
}

// standbyOf returns the assignment of a standby of a primary. Its HotStandbyMinimums are raised to the primary's. If it
// can be promoted, it gets the sync set that it would need as the primary in advance.
func (p *planner) standbyOf(primary state.Assignment, n spec.Node) state.Assignment {
	system := state.System{Version: primary.Server.Version, BinDir: primary.Server.BinDir, ID: primary.SystemID}
	a := p.assignmentOn(system, n, primary.Term)
	a.Duty = state.Follow{
		Upstream: state.UpstreamOf(n.Name, primary.Node, primary.Server.Host, primary.Server.Port),
		Rewind:   a.Duty.Follow.Rewind,
	}.Duty()
	for _, name := range pgconf.HotStandbyMinimums {
		least := primary.Settings[name]
		switch {
		case p.Planner.SettingValue(a.Settings[name], name) >= p.Planner.SettingValue(least, name):
		case least == "":
			delete(a.Settings, name) // the primary has PostgreSQL's default
		default:
			a.Settings[name] = least
		}
	}
	var set state.SyncSet
	if n.Promotable() {
		set = failover.AllSyncCandidates(p.Topology(), n.Name)
	}
	pgconf.SetSyncSet(a.Settings, set)
	return a
}

// assign adds an assignment to a change.
func assign(change *state.StateChange, a state.Assignment) {
	change.Assignments = append(change.Assignments, a)
}

// allServe reports whether every data node has received its assignment for the current upgrade stage, and is running in
// the assigned role.
func (p *planner) allServe() bool {
	for _, n := range p.dataNodes() {
		a := p.Record.Assignments[n.Name]
		inStage := a.Upgrade() != nil && a.Upgrade().Stage == p.upgrade.Stage
		current := p.Observed.Nodes[n.Name].Freshness(a) == state.Current
		if !inStage || !p.Serves(n.Name) || !current {
			return false
		}
	}
	return true
}

// hasLeftovers reports whether a node may still have files of the upgrade. A node that is being removed counts too:
// after the upgrade, its server would be treated as part of another cluster, and would not be stopped (S6).
func (p *planner) hasLeftovers() bool {
	return p.hasRemovedNodes() || slices.ContainsFunc(p.dataNodes(), func(n spec.Node) bool {
		return p.Observed.Nodes[n.Name].Report.Upgrade.Progress != ""
	})
}
