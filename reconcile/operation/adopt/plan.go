package adopt

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// planAdoption adds the steps that remain, or the blocker that prevents them. Once the primary has its assignment, no
// further standby is adopted before it.
func (p *planner) planAdoption(existing state.Adoption) {
	if reason := p.blocker(existing); reason != "" {
		// Only the plan of a spec that awaits acceptance has host checks. It is rejected only if no missing report
		// could remove the reason.
		rejected := p.Observed.HostChecks != nil && p.unreported() == ""
		p.Blocked = append(p.Blocked, operation.Blocker{Node: p.Primary.Name, Reason: reason, Rejected: rejected})
		return
	}
	p.warnOfOtherStandbys()
	p.warnOfStandbysWithoutArchive()
	primaryAssigned := p.Record.Primary == p.Primary.Name
	var before []string // each step waits for the previous one
	for _, n := range p.nodes {
		if primaryAssigned || n.Name == p.Primary.Name {
			continue
		}
		if p.isExisting(n) && !p.isAdoptedStandby(n) {
			before = []string{p.planStandby(n, existing, before)}
		}
	}
	p.planPrimary(existing, before)
}

// blocker returns why the existing cluster cannot be adopted, or an empty string.
func (p *planner) blocker(existing state.Adoption) string {
	primary := p.Primary
	if _, stays := p.Spec.Node(p.Record.Primary); !stays && !p.isExistingPrimary(primary) {
		// No primary has been chosen, or it was removed from the spec, and no node has reported one.
		if missing := p.unreported(); missing != "" {
			return fmt.Sprintf("ramd on node %s has not yet reported whether it has the primary of the existing "+
				"cluster: check that it runs", missing)
		}
		if reason := Mismatch(primary, p.Observed.Nodes[primary.Name].Report.Data, existing); reason != "" {
			return reason
		}
		return "none of the nodes has the primary of the existing cluster: add its node to the spec"
	}
	for _, other := range p.nodes {
		if other.Name != primary.Name && p.isExistingPrimary(other) {
			return fmt.Sprintf("%s on node %s and %s on node %s both belong to a primary: decide which has the "+
				"right data, and move the other one away", state.DataDirName(primary), primary.Name, state.DataDirName(other),
				other.Name)
		}
	}
	to, wanted := p.Spec.Node(p.successor())
	switchoverPending := wanted && p.Record.Primary != primary.Name
	inspected := p.Observed.Nodes[to.Name].Report.Data.State != ""
	if switchoverPending && inspected && !p.isExisting(to) {
		return fmt.Sprintf("node %s has no data of the existing cluster, but switchover_to in bootstrap.existing "+
			"names it: name an existing standby, or remove switchover_to", to.Name)
	}
	if !primary.Promotable() {
		return fmt.Sprintf("node %s has the primary of the existing cluster, and priority 0 in the spec: raise its priority",
			primary.Name)
	}
	if p.Record.Assignments[primary.Name].Role() == "" {
		// These checks apply only until the adoption of the primary has begun.
		return cmp.Or(p.NoRoomForSlots(), p.delayedStandby())
	}
	return ""
}

// Mismatch returns how a node's data directory contradicts bootstrap.existing, or an empty string.
func Mismatch(n spec.Node, data pg.DataDirectory, existing state.Adoption) string {
	dir := fmt.Sprintf("%s on node %s", state.DataDirName(n), n.Name)
	switch {
	case data.State == "":
		return ""
	case data.State != pg.DirCluster:
		return dir + " holds no PostgreSQL cluster, but the spec expects one: " +
			"correct data_dir, or remove bootstrap.existing to begin with an empty cluster"
	case data.SystemID != existing.SystemID:
		return fmt.Sprintf("%s has the system identifier %s, but the spec expects %s: "+
			"correct data_dir, or bootstrap.existing", dir, data.SystemID, existing.SystemID)
	}
	return ""
}

// isManaged reports whether an adopted server runs as assigned, and its agent has recorded that the adoption can no
// longer be rolled back. The agent records that shortly after the server starts.
func isManaged(view state.NodeView, current state.Assignment) bool {
	return view.Report.Server.Guarded && view.HasApplied(current) && view.Report.HasFinished(current)
}

// isAdoptedStandby reports whether a standby was adopted and is replicating again. If its primary was lost meanwhile,
// the standby cannot replicate until the next primary is adopted, and counts as adopted without replicating.
func (p *planner) isAdoptedStandby(n spec.Node) bool {
	view := p.Observed.Nodes[n.Name]
	current := p.Record.Assignments[n.Name]
	s := view.Report.Server
	lostUpstream := current.Upstream() != nil && current.Upstream().Node != p.Primary.Name
	managedStandby := current.Role() == state.RoleStandby && isManaged(view, current) && s.Recovery
	return managedStandby && (s.Receiver.Streaming() || lostUpstream)
}

// planStandby plans to restart a standby in place. It returns the ID of the step.
func (p *planner) planStandby(n spec.Node, existing state.Adoption, before []string) string {
	view := p.Observed.Nodes[n.Name]
	current := p.Record.Assignments[n.Name]
	step := standbyStep(n.Name, "the spec has bootstrap.existing")
	step.After = append([]string{state.StepJoin.ID(n.Name)}, before...)
	if names := p.Observed.Nodes[p.Primary.Name].Report.Server.Settings[pgconf.SyncNamesSetting]; names != "" {
		step.Effect = operation.Effect{Kind: operation.AdoptsSyncStandby}
	}
	target := p.Planner.TargetAssignment(n)
	target.Settings = p.withPrimarysMinimums(n, target.Settings)
	existing.KeepUpstreamTerm = target.Term // ram's role and slots exist only on an adopted primary
	if current.Adoption() != nil {
		// The server may no longer show the slot that it used before its adoption.
		existing.PreviousSlot = current.Adoption().PreviousSlot
	} else {
		existing.PreviousSlot = slotOf(view.Report.Server)
	}
	target.Data.Origin = existing.Origin()
	step.Details, step.Settings = describe(p.Spec, p.Observed, target)
	// With PostgreSQL's default, commits would wait for 5 s after the restart of the primary.
	target.Settings["wal_retrieve_retry_interval"] = "100ms"
	switch {
	case !p.isMember(n.Name):
		// The step comes after the join.
	case !view.Reachable:
		step.WaitingFor = fmt.Sprintf("ramd on node %s to respond", n.Name)
	case current.Role() == "":
		target.Data.Generation = view.Report.Data.Generation + 1
		target.Serial = p.Planner.NextSerial(n.Name)
		step.Change = operation.Assign(target)
	case !current.Equal(target):
		step.Change = operation.Reissue(target)
	}
	p.Add(step)
	if problem := view.Report.Problem; view.Reachable && problem != nil {
		p.BlockOnProblem(n.Name, problem)
	}
	return step.ID
}

// withPrimarysMinimums raises a standby's settings to the HotStandbyMinimums of the primary, which still runs with its
// previous configuration.
func (p *planner) withPrimarysMinimums(n spec.Node, settings map[string]string) map[string]string {
	for _, name := range pgconf.HotStandbyMinimums {
		running, _ := strconv.ParseInt(p.Observed.Nodes[p.Primary.Name].Report.Server.Settings[name], 10, 64) // zero if unknown
		least := max(running, p.Observed.Nodes[n.Name].Report.Data.StandbyMinimum.Of(name))
		if p.Planner.SettingValue(settings[name], name) < least {
			settings[name] = strconv.FormatInt(least, 10)
		}
	}
	return settings
}

// successor returns the standby to promote when the primary is adopted. It is empty if the primary is restarted in
// place. That is the default, and also happens if an operator has already promoted the standby in switchover_to, or if
// the promotion of that standby failed.
func (p *planner) successor() string {
	current := p.Record.Assignments[p.Primary.Name]
	if to := p.Spec.Bootstrap.Existing.SwitchoverTo; to != p.Primary.Name && (current.Role() == "" || current.StepsDown()) {
		return to
	}
	return ""
}

// planPrimary plans to restart the primary in place, or to stop it so that a standby is promoted. Failover is enabled
// from then on.
func (p *planner) planPrimary(existing state.Adoption, before []string) {
	name := p.Primary.Name
	view := p.Observed.Nodes[name]
	current := p.Record.Assignments[name]
	step := operation.Step{
		ID: state.StepAdopt.ID(name), Kind: state.StepAdopt, Node: name,
		Summary: fmt.Sprintf("adopt PostgreSQL on node %s: restart it in place, as the primary", name),
		Reason:  "the spec has bootstrap.existing",
		Effect:  operation.Effect{Kind: operation.RestartsUnmanaged},
		After:   append([]string{state.StepJoin.ID(name)}, before...),
	}
	existing.SwitchoverTo = p.successor()
	if existing.SwitchoverTo != "" {
		step.Summary = fmt.Sprintf("adopt PostgreSQL on node %s: stop it, and make node %s the primary",
			name, existing.SwitchoverTo)
		step.Effect = operation.Effect{Kind: operation.ReplacesUnmanaged, Node: existing.SwitchoverTo}
	}
	target := p.Planner.TargetAssignment(p.Primary)
	existing.SyncStandbys = p.standbysToWaitFor(current)
	if existing.SyncStandbys > 0 {
		pgconf.KeepSynchronous(target.Settings, existing.SyncStandbys)
	}
	target.Data.Origin = existing.Origin()
	step.Details, step.Settings = describe(p.Spec, p.Observed, target)
	step.Details = append(p.explainMethod(existing.SwitchoverTo), step.Details...)
	switch {
	case !p.isMember(name):
		// The step comes after the join.
	case !view.Reachable:
		step.WaitingFor = fmt.Sprintf("ramd on node %s to respond", name)
	case current.Role() == state.RolePrimary:
		// Its adoption has begun, and no longer waits for other steps.
		step.After = nil
		step.Change = p.continueAdoption(view, current, target)
	case p.unreported() != "":
		step.WaitingFor = fmt.Sprintf("ramd on node %s to report whether it has a standby", p.unreported())
	default:
		target.Term = p.Record.Term + 1
		target.Data.Generation = view.Report.Data.Generation + 1
		target.Serial = p.Planner.NextSerial(name)
		if current.Role() == state.RoleStandby { // it was promoted manually, and may already be adopted
			target.Data.Generation = current.Data.Generation
		}
		if existing.SwitchoverTo == "" {
			// A primary that steps down gets no permit, and so stays stopped.
			target.PermitStart(view.Report)
		}
		step.Change = &state.StateChange{
			GrantPrimary: &state.GrantPrimary{
				Node: name, Term: p.Record.Term + 1,
				Grounds: state.ExistingPrimary, Evidence: state.DataEvidenceOf(p.Record, p.Observed, name),
			},
			Assignments: []state.Assignment{target},
		}
	}
	p.Add(step)
	if other, certain := OtherPrimary(p.Record, p.Observed, name); other != "" && !certain {
		p.Block(name, "PostgreSQL on node %s is not started, because node %[2]s may have a primary now and its ramd "+
			"is unreachable: start ramd on node %[2]s, or remove node %[2]s from the spec if its host is lost",
			name, other)
	}
	if problem := view.Report.Problem; view.Reachable && problem != nil {
		p.BlockOnProblem(name, problem)
	}
}

// explainMethod explains why the primary is restarted in place or replaced by a standby, and how to choose the
// alternative.
func (p *planner) explainMethod(successor string) []string {
	standby := slices.IndexFunc(p.nodes, func(n spec.Node) bool { return n.Name != p.Primary.Name && n.Promotable() && p.isExisting(n) })
	switch {
	case successor != "":
		reason := []string{fmt.Sprintf("node %s becomes the primary, because the spec sets switchover_to = %[1]q: "+
			"otherwise node %s is restarted in place, which is less disruptive for clients behind a load balancer",
			successor, p.Primary.Name)}
		if lost := p.logicalSlotsWithout(successor); len(lost) > 0 {
			reason = append(reason, fmt.Sprintf("node %s does not have the logical slots of node %s: "+
				"their consumers may miss changes (%s)", successor, p.Primary.Name, strings.Join(lost, ", ")))
		}
		return reason
	case standby >= 0:
		return []string{fmt.Sprintf("restarts in place, which is least disruptive for clients that use one address "+
			"or a load balancer: to promote a standby instead, set switchover_to = %q in bootstrap.existing",
			p.nodes[standby].Name)}
	}
	return nil
}

// logicalSlotsWithout returns the logical slots of the primary that a standby lacks.
func (p *planner) logicalSlotsWithout(standby string) (names []string) {
	onStandby := p.Observed.Nodes[standby].Report.Server.LogicalSlots
	for _, slot := range p.Observed.Nodes[p.Primary.Name].Report.Server.LogicalSlots {
		if !slices.ContainsFunc(onStandby, func(s pg.Slot) bool { return s.Name == slot.Name }) {
			names = append(names, slot.Name)
		}
	}
	return names
}

// standbysToWaitFor returns Adoption.SyncStandbys for the primary being adopted. Commits that were synchronous before
// stay synchronous if the spec has quorum mode. With on_standby_loss = "degrade", they do not wait for lost standbys.
func (p *planner) standbysToWaitFor(current state.Assignment) int {
	replication := p.Spec.Replication
	server := p.Observed.Nodes[p.Primary.Name].Report.Server
	// Once the adoption is assigned, the server's own setting is replaced, so only the recorded number shows it.
	assigned := current.Role() == state.RolePrimary && current.Adoption() != nil
	switch {
	case replication.Mode != spec.ModeQuorum:
		return 0
	case assigned && replication.OnStandbyLoss == spec.OnStandbyLossDegrade:
		return min(current.Adoption().SyncStandbys, replication.SyncStandbys, p.standbysLeft())
	case assigned:
		return min(current.Adoption().SyncStandbys, replication.SyncStandbys)
	case server.Settings[pgconf.SyncNamesSetting] == "":
		return 0
	}
	streaming := 0
	for _, s := range server.Senders {
		if s.State == "streaming" {
			streaming++
		}
	}
	following := 0 // the primary's last report may date from a standby's restart
	for _, n := range p.nodes {
		if p.isAdoptedStandby(n) && p.Observed.Nodes[n.Name].Report.Server.Receiver.Streaming() {
			following++
		}
	}
	return min(replication.SyncStandbys, max(streaming, following))
}

// standbysLeft returns the number of standbys that are streaming or are expected to reconnect soon.
func (p *planner) standbysLeft() (n int) {
	for name, a := range p.Record.Assignments {
		if a.Role() == state.RoleStandby && !p.Planner.StandbyLost(name) {
			n++
		}
	}
	return n
}

// unreported returns a node with data that has not reported to this leader, or an empty string.
func (p *planner) unreported() string {
	i := slices.IndexFunc(p.nodes, func(n spec.Node) bool { return n.HasData() && !p.Observed.Nodes[n.Name].Reported })
	if i < 0 {
		return ""
	}
	return p.nodes[i].Name
}

// continueAdoption returns the next change while the primary is being adopted: a new assignment if the spec has been
// corrected, or the system identifier once the server runs under its guard or has stepped down for a standby. It
// returns nil while the agent is working.
func (p *planner) continueAdoption(view state.NodeView, current, target state.Assignment) *state.StateChange {
	data := view.Report.Data
	dataAdopted := data.State == pg.DirCluster && data.Generation >= current.Data.Generation
	switch {
	case !current.Equal(target):
		return operation.Reissue(target)
	case dataAdopted && (isManaged(view, current) || failover.HasSteppedDown(p.Record, p.Observed)):
		return p.complete(data.SystemID)
	}
	return nil
}

// describe returns the effects of an adoption on a server: details for the step, and the changed settings. Both are nil
// without a host check.
func describe(c *spec.Cluster, obs state.Observed, a state.Assignment) ([]string, []pgconf.ChangedSetting) {
	found := obs.HostChecks[a.Node].Existing
	if found == nil {
		return nil, nil
	}
	lines := []string{"keeps all data, the WAL, the replication slots and the roles; nothing is copied"}
	if len(found.Files) > 0 {
		lines = append(lines, fmt.Sprintf("replaces in the data directory: %s; the originals are kept in %s",
			strings.Join(found.Files, ", "), found.SavedDir))
	}
	lines = append(lines, pgconf.AdoptionEffects(a, *found, c.ForwardsToCommand())...)
	if found.Unarchived > 0 {
		lines = append(lines, fmt.Sprintf("first waits until archive_command has archived %s",
			state.Count(found.Unarchived, "WAL segment")))
	}
	if a.Role() == state.RolePrimary {
		lines = append(lines, "adds the roles "+pg.OwnSuperuser+" and "+state.ReplicationRole)
	}
	return lines, pgconf.Adopted(a, found.Settings)
}

// warnOfOtherStandbys warns, before an adoption, of standbys that are not in the spec. Other WAL receivers, such as
// pg_receivewal, cannot be distinguished from them. Each standby of the spec whose application name is unknown is
// assumed to account for one unmatched receiver.
func (p *planner) warnOfOtherStandbys() {
	var standbys []string // by their names in pg_stat_replication
	unnamed := 0
	for _, n := range p.nodes {
		found := p.Observed.HostChecks[n.Name].Existing
		switch {
		case !n.HasData(), n.Name == p.Primary.Name, p.Observed.Nodes[n.Name].Report.Data.State == pg.DirAbsent:
		case found != nil && found.Application != "":
			standbys = append(standbys, found.Application)
		default:
			unnamed++
		}
	}
	var others, awaited []string
	for _, n := range p.nodes {
		for _, s := range p.Observed.Nodes[n.Name].Report.Server.Senders {
			if i := slices.Index(standbys, s.Application); i >= 0 {
				standbys = slices.Delete(standbys, i, i+1)
			} else if s.State == "streaming" {
				others = append(others, fmt.Sprintf("%s (from %s)", s.Application, n.Name))
				if s.SyncState == "sync" || s.SyncState == "quorum" {
					awaited = append(awaited, s.Application)
				}
			}
		}
	}
	if len(others) <= unnamed {
		return
	}
	p.Warnings = append(p.Warnings, fmt.Sprintf("the spec has no node for %s among %s: such a receiver is "+
		"left unchanged. ram never promotes it or points it to a new primary, and after a failover its replication "+
		"slot is gone unless the spec has a slot block for it. "+
		"Add the node of a standby now or later, and it is adopted without cloning",
		state.Count(len(others)-unnamed, "WAL receiver"), strings.Join(others, ", ")))
	if len(awaited) > 0 && unnamed == 0 {
		p.Warnings = append(p.Warnings, fmt.Sprintf("commits wait for %s now, and with ram only for nodes of the "+
			"spec: if a standby has to have every commit, add its node", strings.Join(awaited, ", ")))
	}
}

// warnOfStandbysWithoutArchive warns of standbys that would leave a gap in an external WAL archive if they were
// promoted.
func (p *planner) warnOfStandbysWithoutArchive() {
	if !hasExternalArchiver(p.Spec, p.Primary) {
		return
	}
	for _, n := range p.nodes {
		if n.Promotable() && !hasExternalArchiver(p.Spec, n) {
			p.Warnings = append(p.Warnings, fmt.Sprintf("node %s archives its WAL, but node %s would not after a "+
				"failover: give both the same archive_mode and archive_command in parameters", p.Primary.Name, n.Name))
		}
	}
}

// delayedStandby returns why a delayed standby would stall the adoption, or an empty string. After a restart,
// PostgreSQL replays its local WAL before it connects to the primary, however long the delay is.
func (p *planner) delayedStandby() string {
	const name = spec.DelayParameter
	known, _ := pg.LookupSetting(name, p.Spec.Postgres.Version)
	for _, n := range p.nodes {
		delay := p.Spec.Parameter(n, name)
		pending := n.Name != p.Primary.Name && p.isExisting(n) && p.Record.Assignments[n.Name].Role() == ""
		if pending && n.Delay != 0 {
			return fmt.Sprintf("node %s would not replicate for %s after its restart: add its delay after the adoption",
				n.Name, n.Delay)
		}
		if pending && delay != "" && !known.Equal(delay, "0") {
			return fmt.Sprintf("PostgreSQL on node %s replays WAL %s late, and would not replicate for that long "+
				"after its restart: remove its node from the spec, which leaves it unchanged; "+
				"or remove %s, which makes it catch up", n.Name, delay, name)
		}
	}
	return ""
}

// hasExternalArchiver reports whether the spec configures an external WAL archiver for a node.
func hasExternalArchiver(desired *spec.Cluster, n spec.Node) bool {
	return pgconf.HasExternalArchiver(state.Assignment{
		Config: state.Config{Server: state.ServerOf(desired, n), Settings: pgconf.SettingsFor(desired, n)},
	})
}

// EndsArchiving returns an error text if adopting a server with this spec would leave a gap in an external WAL archive,
// or an empty string.
func EndsArchiving(desired *spec.Cluster, rec *state.Record, obs state.Observed, n spec.Node) string {
	found := obs.HostChecks[n.Name].Existing
	if !Pending(rec, desired) || found == nil || !found.Archives() {
		return ""
	}
	if desired.Archive != nil {
		// ramd cannot run an archive_library.
		if found.Setting("archive_library") != "" || desired.ForwardsToCommand() || desired.DisablesArchiveCommand(n) {
			return ""
		}
		return "this spec would stop the current archive_command and leave a gap in the archive that it writes: add it " +
			"to parameters, and it receives the WAL after ram's repository; or set archive_command = \"\" to stop it"
	}
	// Without an archive block, the spec must either turn archiving off explicitly or have its own archiver.
	known, _ := pg.LookupSetting("archive_mode", desired.Postgres.Version)
	if known.Normalize(desired.Parameter(n, "archive_mode")) == "off" || hasExternalArchiver(desired, n) {
		return ""
	}
	return "this spec would stop WAL archiving and leave a gap in the archive: add the current archive_mode and " +
		"archive_command to parameters, or set archive_mode = \"off\" to stop archiving"
}
