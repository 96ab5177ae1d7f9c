package reconcile

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ram releases servers as it takes them over: standbys first, one after the other, and the primary last, each by a restart in
// place. Before that the primary gets a role and slots that stay. From the moment that the spec says so there is no failover, but
// the primary is started again if it ends.

// refusedRelease returns why the servers cannot be released now, or be ram's again.
func (d *planner) refusedRelease() []Obstacle {
	if d.plan.Revision == d.rec.Revision || d.rec.Spec == nil && d.desired.ReleaseTo == "" {
		return nil
	}
	refuse := func(format string, args ...any) []Obstacle {
		return []Obstacle{{Refused: true, Reason: fmt.Sprintf(format, args...)}}
	}
	if given := d.rec.ToRelease(); len(given) > 0 {
		released := slices.DeleteFunc(slices.Clone(given), func(name string) bool { return d.obs.Nodes[name].Report.ReleasedTo == "" })
		if len(released) == 0 {
			return refuse("ram has begun to release PostgreSQL on %s, and cannot go back from there: if ramctrl status shows what prevents it, correct that, and run ramctrl release again", strings.Join(given, ", "))
		}
		return refuse("PostgreSQL on %s is no longer ram's, so the spec has no effect any more: to have ram take the servers over again, stop ramd on all nodes, and begin with ramctrl import and new directories for ramd. KEEP the old ones as long as a data directory of PostgreSQL is in them, as it is by default", strings.Join(released, ", "))
	}
	if d.desired.ReleaseTo == "" {
		return nil
	}
	if hasNoPrimaryYet(d.rec, d.desired) {
		return refuse("ram has not taken over the primary yet, which runs as before: complete that with ramctrl apply (ramctrl status says what prevents it), and then release the servers")
	}
	if d.rec.SystemID == 0 || d.rec.Primary == "" || d.rec.Failover != nil {
		return refuse("the cluster has no primary: see ramctrl status")
	}
	unchanged := *d.desired
	unchanged.ReleaseTo = ""
	inForce := *d.rec.Spec
	inForce.ReleaseTo = ""
	if unchanged.Digest() != inForce.Digest() {
		return refuse("release_to cannot come with other changes of the spec: apply those first")
	}
	before := d.obs
	before.HostChecks = nil
	now := Diff(&inForce, withSpec(d.rec, &inForce), before)
	switch {
	case len(now.Blocked) > 0:
		return refuse("the cluster has to be in order first: %s", now.Blocked[0].Reason)
	case len(now.Steps) > 0:
		return refuse("the cluster has to match its spec first, and this is left to do: %s. Try again when ramctrl status says converged", now.Steps[0].Summary)
	}
	if a, b, found := sharedSocket(d.desired); found {
		return refuse("without ram, PostgreSQL on %s and on %s would need the same Unix socket, since they share a machine and a port: "+
			"first apply a spec in which each node has its own ports.postgres, or its own unix_socket_directories in parameters", a, b)
	}
	if primary, _ := d.desired.Node(d.rec.Primary); d.rec.Spec.ReleaseTo == "" && d.noRoomForSlots(primary) != "" {
		return refuse("%s", d.noRoomForSlots(primary))
	}
	return nil
}

// sharedSocket returns two nodes on one machine, as in ramctrl dev up, that differ only in their loopback address. Servers that ram
// took over have run side by side before.
func sharedSocket(c *spec.Cluster) (a, b string, found bool) {
	if state.ExistingData(c) != nil {
		return "", "", false
	}
	owners := map[string]string{}
	for _, n := range c.Nodes {
		if address, err := netip.ParseAddr(n.Host); n.Witness || err != nil || !address.IsLoopback() {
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

func withSpec(rec *state.Record, c *spec.Cluster) *state.Record {
	next := *rec
	next.Spec = c
	return &next
}

// planRelease plans to release all servers.
func (d *planner) planRelease() {
	if d.rec.Failover != nil {
		d.planFailover()
		return
	}
	if d.rec.Assignments[d.rec.Primary].Role != state.RolePrimary {
		d.block("", "the cluster has no primary: see ramctrl status")
		return
	}
	d.primary, _ = d.desired.Node(d.rec.Primary)
	if d.plan.Revision > d.rec.Revision && d.desired.Replication.WhenShort == spec.WhenShortDegrade && d.rec.Sync.Target().K > 0 {
		d.plan.Warnings = append(d.plan.Warnings, `replication.when_short = "degrade" ends with the release: if too few standbys replicate afterwards, commits wait until somebody changes synchronous_standby_names`)
	}
	var standbys []spec.Node
	for _, n := range d.nodes {
		if kept := d.obs.Nodes[n.Name].Report.KeptDrift; len(kept) > 0 && d.plan.Revision > d.rec.Revision {
			d.plan.Warnings = append(d.plan.Warnings, fmt.Sprintf("the release discards the manual changes that node %s keeps: %s; "+
				"add them to the spec first", n.Name, state.DescribeDrift(kept)))
		}
		if d.rec.Assignments[n.Name].Role == state.RoleStandby {
			standbys = append(standbys, n)
		}
	}
	promoted := failover.PromotedDuringRelease(d.rec, d.obs)
	var before []string
	if len(standbys) > 0 && promoted == "" {
		before = d.planPermanentReplication(standbys)
	}
	for _, n := range standbys {
		if n.Name == promoted || d.streamsReleased(n.Name) {
			continue
		}
		if id := d.planReleaseOf(n, before, standbys); !d.lostDuringRelease(n.Name) {
			before = []string{id}
		}
	}
	switch {
	case d.obs.Nodes[d.primary.Name].Report.ReleasedTo != "":
	case promoted != "":
		d.block(d.primary.Name, "PostgreSQL on %s is a primary now, so that on %s stays as it is: make one of them a standby of the other", promoted, d.primary.Name)
	default:
		d.planReleaseOf(d.primary, before, standbys)
	}
}

// lostDuringRelease reports whether a standby has been away for so long that the others are released without it.
func (d *planner) lostDuringRelease(name string) bool {
	v := d.obs.Nodes[name]
	return !v.Reachable && v.SinceReport >= lostStandbyLimit
}

// lostStandbyLimit is long enough for a host to be booted. While the others wait, there is no failover.
const lostStandbyLimit = 10 * time.Minute

// streamsReleased reports whether a standby was released, and replicates. That counts until the primary is restarted.
func (d *planner) streamsReleased(name string) bool {
	v := d.obs.Nodes[name]
	return v.Report.ReleasedTo != "" && (v.Reachable && v.Report.Server.Receiver.Streaming() || d.rec.Assignments[d.primary.Name].Release != nil)
}

// planPermanentReplication plans to give the primary what the standbys need when they are no longer ram's. It returns the ID of
// the step, if that is not done.
func (d *planner) planPermanentReplication(standbys []spec.Node) []string {
	name := d.primary.Name
	view, current := d.obs.Nodes[name], d.rec.Assignments[name]
	a := current
	a.HBA = pgconf.HBAWithStandbyRole(current.HBA)
	a.Settings = maps.Clone(current.Settings)
	a.Settings[pgconf.SyncNamesSetting] = d.syncNames(name, standbys, true)
	a.Slots = slices.Clone(current.Slots)
	for _, n := range standbys {
		_, slot := pgconf.ReleasedNames(d.desired, n.Name)
		a.Slots = append(a.Slots, slot)
	}
	slices.Sort(a.Slots)
	a.Slots = slices.DeleteFunc(slices.Compact(a.Slots), func(slot string) bool { // it would hold WAL for as long as another standby takes
		return slices.ContainsFunc(standbys, func(n spec.Node) bool { return slot == pg.SlotName(n.Name) && d.streamsReleased(n.Name) })
	})
	if current.Release != nil || current.Equal(a) && view.HasApplied(current) {
		return nil
	}
	_, first := pgconf.ReleasedNames(d.desired, standbys[0].Name)
	s := Step{
		ID: state.StepConfigure.ID(name), Kind: state.StepConfigure, Node: name,
		Summary: fmt.Sprintf("prepare %s for standbys that are not ram's", name),
		Reason:  "they need a role and slots that stay",
		Details: []string{"adds the role " + state.StandbyRole + ", and a replication slot for each standby: " + first + " and so on"},
	}
	if !current.Equal(a) {
		s.change = reissue(name, a)
	}
	d.addStep(s)
	return []string{s.ID}
}

// syncNames returns the value of synchronous_standby_names for a server that is no longer ram's. While standbys change their names,
// the primary has both: each standby has one of them, so that commits wait for as many standbys as before.
func (d *planner) syncNames(of string, standbys []spec.Node, both bool) string {
	set := d.rec.Sync.Target()
	names := pg.SyncNames{K: set.K}
	members := slices.Clone(set.Members)
	switch {
	case of == d.primary.Name && d.desired.Replication.WhenShort == spec.WhenShortDegrade:
		names.K = min(set.K, len(slices.DeleteFunc(slices.Clone(members), d.confirmsNothing)))
	case of != d.primary.Name: // for the time after its promotion
		members = slices.DeleteFunc(members, func(name string) bool { return name == of })
		members = append(members, d.primary.Name)
	}
	for _, member := range members {
		application, _ := pgconf.ReleasedNames(d.desired, member)
		names.Members = append(names.Members, application)
		if both {
			names.Members = append(names.Members, pg.ApplicationName(member))
		}
	}
	return names.String()
}

// confirmsNothing reports whether a standby is away, or replicates nothing. One that has yet to report to a new leader may replicate.
func (d *planner) confirmsNothing(name string) bool {
	v := d.obs.Nodes[name]
	return !v.Reachable && (v.Reported || v.SinceReport >= state.FirstReportLimit) || d.streamLost(name)
}

// planReleaseOf plans to restart a server in place, as one that is not ram's. It returns the ID of the step.
func (d *planner) planReleaseOf(n spec.Node, before []string, standbys []spec.Node) string {
	view, current := d.obs.Nodes[n.Name], d.rec.Assignments[n.Name]
	s := Step{
		ID: state.StepRelease.ID(n.Name), Kind: state.StepRelease, Node: n.Name,
		Summary: fmt.Sprintf("release PostgreSQL on %s: restart it in place, as a %s without ram", n.Name, current.Role),
		Reason:  "the spec says that ram does not run it any more",
		After:   before,
	}
	if current.Role == state.RolePrimary {
		s.Interrupts = "writes, for as long as PostgreSQL takes to stop and start: about a second"
		s.Details = append(s.Details, "drops the roles "+pg.OwnSuperuser+" and "+state.ReplicationRole+", and the replication slots of ram")
	}
	switch {
	case d.desired.ReleaseTo == spec.ReleaseToPatroni:
		s.Details = append(s.Details, "writes a configuration for Patroni, which ramctrl names at the end")
	case state.ExistingData(d.desired) != nil:
		s.Details = append(s.Details, "gives back the former postgresql.conf; if the former pg_hba.conf or pg_ident.conf had other rules than the spec, it is kept beside the new one as NAME.before-ram")
	}
	a := current
	a.Release = &state.Release{Superuser: superuserOf(d.desired), Run: lastApplied(d.rec)}
	a.Settings = maps.Clone(current.Settings)
	a.Settings[pgconf.SyncNamesSetting] = d.syncNames(n.Name, standbys, false)
	again := current.Release != nil && current.Release.Run < a.Release.Run && view.Report.ReleasedTo == ""
	lost := current.Role == state.RoleStandby && d.lostDuringRelease(n.Name) // it releases its server when it is back
	switch {
	case current.Release == nil && (view.Reachable || lost), again:
		s.change = reissue(n.Name, a)
	case !view.Reachable:
		s.WaitingFor = fmt.Sprintf("ramd on %s to answer; the others go on without a standby that is away for %d minutes", n.Name, lostStandbyLimit/time.Minute)
	case view.Report.ReleasedTo != "":
		s.WaitingFor = fmt.Sprintf("PostgreSQL on %s to replicate", n.Name)
		if promoted := failover.PromotedDuringRelease(d.rec, d.obs); promoted != "" {
			s.WaitingFor += " from " + promoted
		}
	}
	d.addStep(s)
	switch r := view.Report; {
	case !view.Reachable:
	case r.Problem != nil:
		d.block(n.Name, "node %s: %s", n.Name, r.Problem.Text)
	case r.ReleasedTo != "" && r.Server.State == pg.ServerStopped:
		d.block(n.Name, "PostgreSQL on %s has stopped, and is no longer ram's: start it on its host", n.Name)
	}
	return s.ID
}

// superuserOf returns the superuser with which people log in.
func superuserOf(c *spec.Cluster) string {
	if existing := state.ExistingData(c); existing != nil {
		return existing.Superuser
	}
	return pg.Superuser
}

// releasedEvent returns the event that a server is no longer ram's. Its reason says what is left to do on the host.
func releasedEvent(node, to string) state.Event {
	e := state.Event{Kind: state.EventMember, Severity: state.Info, Node: node, Planned: true, Message: fmt.Sprintf("PostgreSQL on node %s is no longer ram's", node)}
	switch {
	case strings.HasSuffix(to, ".service"):
		e.Reason = fmt.Sprintf("it runs as %s, which starts it at boot if start.conf does not say otherwise", to)
	case strings.HasSuffix(to, ".yml"):
		e.Reason = fmt.Sprintf("Patroni takes it over with %s; until then nothing starts it at boot", to)
	default:
		e.Reason = fmt.Sprintf("it was started with %s, and nothing does so at boot: set up a service", to)
	}
	return e
}
