package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// Errors returned by Transition. A rejected command leaves the cluster state unchanged.
var (
	// ErrStale indicates that a command was computed from an outdated cluster state.
	ErrStale = errors.New("the cluster state has changed")
	// ErrNotFormed indicates that the cluster has not been bootstrapped.
	ErrNotFormed = errors.New("the cluster has not been formed yet")
)

// ErrLeadershipLost is returned by a store that rejects a command because its node is no longer the leader. The
// command had no effect, so it is safe to retry.
var ErrLeadershipLost = errors.New("nothing was changed, try again: the cluster is electing a new Raft leader")

// Transition applies a command to the cluster state and returns the new state. It never modifies rec, and returns rec
// itself with any error. It is deterministic: the same commands in the same order produce the same state.
//
// It returns ErrNotFormed for any command but Bootstrap before the cluster is formed, an error that wraps ErrStale if
// the command's preconditions no longer hold, and other errors if the command is invalid.
func Transition(rec *Record, cmd Command) (*Record, error) {
	if !rec.Formed() && cmd.Bootstrap == nil {
		return rec, ErrNotFormed
	}
	// The copy is shallow, so each of the following methods clones a map or slice before it changes it.
	next := *rec
	var err error
	switch {
	case cmd.Bootstrap != nil:
		err = next.bootstrap(cmd.At, *cmd.Bootstrap)
	case cmd.AcceptSpec != nil:
		err = next.acceptSpec(cmd.At, cmd.By, *cmd.AcceptSpec)
	case cmd.DeferSpec != nil:
		next.PendingSpec = cmd.DeferSpec.Proposal
	case cmd.UpdateSource != nil:
		err = next.updateSource(cmd.At, cmd.By, *cmd.UpdateSource)
	case cmd.AddMember != nil:
		err = next.addMember(cmd.At, *cmd.AddMember)
	case cmd.RaiseFormat != nil:
		err = next.raiseFormat(cmd.At, *cmd.RaiseFormat)
	case cmd.BeginStep != nil:
		err = next.beginStep(cmd.At, *cmd.BeginStep)
	case cmd.Progress != nil:
		err = next.recordProgress(cmd.At, *cmd.Progress)
	case cmd.Pause != nil:
		err = next.setPause(cmd.At, cmd.By, *cmd.Pause)
		if begin := cmd.Pause.Failover; err == nil && begin != nil {
			// The command that ends a pause may begin a failover in the same Raft entry.
			err = next.beginFailover(cmd.At, cmd.By, *begin)
		}
	case cmd.SetReplication != nil:
		err = next.setReplication(cmd.At, cmd.By, *cmd.SetReplication)
	case cmd.ResetSlot != nil:
		err = next.resetSlot(cmd.At, cmd.By, *cmd.ResetSlot)
	case cmd.Reserve != nil:
		err = next.reserve(cmd.At, *cmd.Reserve)
	case cmd.EndReservation != nil:
		err = next.endReservation(cmd.At, *cmd.EndReservation)
	case cmd.RequestAction != nil:
		err = next.requestAction(cmd.At, cmd.By, *cmd.RequestAction)
	case cmd.BeginFailover != nil:
		err = next.beginFailover(cmd.At, cmd.By, *cmd.BeginFailover)
	case cmd.CompleteFailover != nil:
		err = next.completeFailover(cmd.At, *cmd.CompleteFailover)
	case cmd.ConfirmLease != nil:
		err = next.confirmLease(*cmd.ConfirmLease)
	case cmd.MoveEndpoint != nil:
		err = next.moveEndpoint(cmd.At, *cmd.MoveEndpoint)
	case cmd.Watermark != nil:
		err = next.setWatermark(*cmd.Watermark)
	case cmd.BeginJob != nil:
		err = next.beginJob(cmd.At, *cmd.BeginJob)
	case cmd.EndJob != nil:
		err = next.endJob(cmd.At, *cmd.EndJob)
	case cmd.RecordSurvey != nil:
		err = next.recordSurvey(cmd.At, *cmd.RecordSurvey)
	case cmd.EndIsolation:
		next.endIsolation(cmd.At, cmd.By)
	case len(cmd.AcknowledgeRepairs) > 0:
		next.endRepairs(cmd.At, cmd.AcknowledgeRepairs, "acknowledged", "requested by "+cmd.By)
	case cmd.Operate != nil:
		err = next.applyChange(cmd.At, cmd.By, *cmd.Operate)
	case cmd.ChangeTokens != nil:
		err = next.changeTokens(cmd.At, cmd.By, *cmd.ChangeTokens)
	case cmd.Notified != nil:
		next.setNotified(*cmd.Notified)
	default:
		err = errors.New("empty command")
	}
	if err != nil {
		return rec, err
	}
	if err := next.derive(rec, cmd.At); err != nil {
		return rec, err
	}
	return &next, nil
}

// derive updates the fields that follow from the others. before is the state that preceded the command. derive returns
// an error if the result has a field that the cluster's format lacks, because a member with an older ramd could not
// read that field.
func (r *Record) derive(before *Record, at time.Time) error {
	r.StoppedReplication = withoutEntry(r.StoppedReplication, r.Primary) // a primary has no upstream
	r.ActiveSite = r.activeSiteIn(r.Spec)
	// The endpoint, the cluster's address for applications, follows the primary unless a pooler may keep it.
	r.placeEndpoint(at)
	if r.SystemID != before.SystemID {
		r.EndedArchives = nil // a major upgrade abandons every backlog
	}
	if r.SystemID != before.SystemID || r.Upgraded() != before.Upgraded() {
		// CatalogBackup.RelativeTo depends on the system identifier, and on whether the cluster has been upgraded.
		for repository, c := range r.Catalogs {
			r.setCatalog(repository, c)
		}
	}
	// Newer fields of events and other mere descriptions are dropped, so that they cannot make a command fail.
	r.dropNewerDiagnostics()
	return r.checkFields()
}

// bootstrap implements Bootstrap: it forms the cluster with its first members, in the newest format that this ramd
// supports. The cluster has no spec and no primary yet.
func (r *Record) bootstrap(at time.Time, cmd Bootstrap) error {
	if r.Formed() {
		return fmt.Errorf("%w: cluster %q has already been formed", ErrStale, r.Cluster)
	}
	r.Format = RecordFormat
	r.Cluster = cmd.Cluster
	r.ClusterID = cmd.ClusterID
	r.Secrets = cmd.Secrets
	r.Members = make(map[string]Member, len(cmd.Members))
	r.Assignments = map[string]Assignment{}
	names := make([]string, 0, len(cmd.Members))
	for _, m := range cmd.Members {
		r.Members[m.Name] = m
		names = append(names, m.Name)
	}
	r.addEvent(at, Event{
		Kind: EventBootstrap, Severity: Info,
		Message: fmt.Sprintf("cluster %q formed by %s", cmd.Cluster, strings.Join(names, ", ")),
	})
	return nil
}

// acceptSpec implements AcceptSpec. A spec that differs from the current one becomes the next revision. Any accepted
// spec, even an unchanged one, ends the waits for an operator's apply, and begins a run (one execution of a plan) if
// its plan has steps. The error wraps ErrStale if another revision was accepted since the spec was planned.
func (r *Record) acceptSpec(at time.Time, by string, cmd AcceptSpec) error {
	if cmd.Spec == nil {
		return errors.New("the command contains no spec")
	}
	if cmd.Base != r.Revision {
		return fmt.Errorf("%w: the spec was made from revision %d, but the current revision is %d", ErrStale, cmd.Base, r.Revision)
	}
	if cmd.Spec.Name != r.Cluster {
		return fmt.Errorf("the spec is for cluster %q, this is %q", cmd.Spec.Name, r.Cluster)
	}
	if err := r.checkRelease(cmd.Spec); err != nil {
		return err
	}
	if err := r.acceptVersion(cmd.Spec); err != nil {
		return err
	}
	// Rollout has the maintenance windows that apply until this spec is fully applied.
	r.Rollout = r.RolloutOf(cmd.Spec, cmd.Immediate)
	digest := cmd.Spec.Digest()
	isNewRevision := r.Spec == nil || r.Spec.Digest() != digest
	if isNewRevision {
		r.Revision++
		// r.Spec is still the previous spec here. Each notify block skips the events to which the previous spec did not
		// subscribe it. A block therefore receives no old events of the kinds that the new spec adds.
		r.skipUnsubscribed()
		r.forgetRepositories(cmd.Spec)
		r.acceptLease(cmd.Spec.Failover.Lease.Std())
		before := r.Spec
		// The library of an extension stays preloaded after its block is removed, because that does not drop the
		// extension.
		r.Libraries = spec.ExtensionLibraries(before, cmd.Spec, r.Libraries, r.PendingObjects)
		// A rename or drop that the primary holds back keeps waiting only if the new spec leaves its block unchanged.
		r.WaitingObjects = r.stillWaiting(cmd.Spec)
		r.PoolerAdmission = PoolerAdmissionFor(cmd.Spec)
		r.Spec = cmd.Spec
		// The primary has yet to apply the SQL objects whose declarations have changed.
		r.PendingObjects = spec.PendingObjects(before, cmd.Spec, r.PendingObjects)
		r.History = appendRevision(r.History, Revision{
			Number: r.Revision, Digest: digest, Spec: cmd.Spec, Source: cmd.Source,
			By: by, At: at, Message: cmd.Message, Origin: cmd.Origin, Inputs: cmd.Inputs,
		})
		r.addEvent(at, Event{
			Kind: EventSpec, Severity: Info,
			Message: fmt.Sprintf("revision %d accepted", r.Revision),
			Reason:  cmd.Trigger.describe(by),
		})
		r.beginNotified()
		r.updateEndedArchives(at)
		if cmd.Origin == nil {
			// The spec did not come from a commit, so it takes precedence over a Git source, if there is one.
			r.overrideSource(at, by, before)
		}
	}
	// Two things wait for an apply: a destructive edit of a watched spec file, and the nodes whose data directory
	// location had unexpected contents.
	r.PendingSpec = nil
	r.AwaitingApply = nil
	r.updateSchedules(at)
	if len(cmd.Steps) > 0 {
		r.beginRun(at, by, cmd.Trigger, cmd.Steps)
		if cmd.Trigger == TriggerApply && !isNewRevision {
			// The operator has applied the same spec again, so the primary attempts the held SQL statements once more.
			// Those statements must not run as a side effect of another change.
			r.LastApply = r.LastRun
			r.WaitingObjects = nil
		}
	}
	return nil
}

// addMember implements AddMember. An incarnation identifies a ramd's data directory, so a known name with another
// incarnation is a node that has lost that directory. Such a node replaces its earlier entry. A ramd that does not
// support the cluster's format is rejected.
func (r *Record) addMember(at time.Time, cmd AddMember) error {
	m := cmd.Member
	if m.Name == "" || m.Incarnation == "" {
		return errors.New("a member needs a name and an incarnation")
	}
	if cmd.Format < r.Format {
		return fmt.Errorf("%w: the cluster has version %d, which node %s does not support: upgrade ramd on that node",
			ErrStale, r.Format, m.Name)
	}
	before, known := r.Members[m.Name]
	if known && before == m {
		return nil // the command is a repetition
	}
	r.Members = withEntry(r.Members, m.Name, m)
	// Absent lists the nodes that were removed while they were unreachable.
	r.Absent = slices.DeleteFunc(slices.Clone(r.Absent), func(a AbsentMember) bool { return a.Name == m.Name })
	message := fmt.Sprintf("node %s joined the cluster", m.Name)
	if known && before.Incarnation != m.Incarnation {
		message = fmt.Sprintf("node %s rejoined with an empty ramd data directory", m.Name)
	}
	r.addEvent(at, Event{Kind: EventMember, Severity: Info, Node: m.Name, Message: message})
	return nil
}

// raiseFormat implements RaiseFormat: it raises the cluster version, which determines the fields that the nodes may
// write and exchange. The members must be those whose support of the format was checked.
func (r *Record) raiseFormat(at time.Time, cmd RaiseFormat) error {
	if cmd.Format <= r.Format || !maps.Equal(cmd.Members, r.Members) {
		return fmt.Errorf("%w: the cluster has version %d, or other members", ErrStale, r.Format)
	}
	// A higher format cannot be undone, so a pause blocks it like any other change.
	if err := r.Admit(ToChange); err != nil {
		return err
	}
	r.addEvent(at, Event{
		Kind: EventMember, Severity: Info, Message: fmt.Sprintf("the cluster version has risen from %d to %d", r.Format, cmd.Format),
		Reason: "every node supports it; no node can return to a ramd that does not",
	})
	r.Format = cmd.Format
	return CheckFormat(r.Format)
}

// beginStep marks a step as started in the run, if there is one, and applies its change. It rejects a step of an
// outdated plan, and any step while the cluster is paused.
func (r *Record) beginStep(at time.Time, cmd BeginStep) error {
	change := cmd.Change
	if change.Revision != r.Revision {
		return fmt.Errorf("%w: step %s was planned for revision %d, but the current revision is %d", ErrStale, cmd.Step,
			change.Revision, r.Revision)
	}
	if err := r.Admit(ToChange); err != nil {
		return err
	}
	if r.Run != nil {
		p := Progress{Started: []string{cmd.Step}}
		if u := change.Operation; u != nil && u.Outcome == OutcomeDone {
			p.Done = p.Started // the last step of an operation must not outlast it
		}
		r.updateRun(at, p)
	}
	return r.applyChange(at, "ramd", change)
}

// applyOperationChange applies the parts of a change that only operations make. An operation is a multi-step workflow,
// such as a restore or a major upgrade. Each part is skipped if it is not set. After an error, Transition discards the
// partly changed state.
func (r *Record) applyOperationChange(at time.Time, by string, change StateChange) error {
	// A reset begins the term of a primary with other data, without a failover. Its grounds, the evidence that permits
	// this, are checked against the state in which the change was planned, before the operation leaves its phase.
	if reset := change.Reset; reset != nil {
		if err := admitOnGrounds(reset.Primary, reset.Grounds, r.resetRequirements(change)); err != nil {
			return err
		}
	}
	// If the operation enters a phase that forbids failovers, its own failover must begin first, while failovers are
	// still permitted.
	forbidsFailovers := change.Operation != nil && change.Operation.Phase.Locks.Excludes(ToFailOver)
	if change.BeginFailover != nil && forbidsFailovers {
		if err := r.beginFailover(at, by, *change.BeginFailover); err != nil {
			return err
		}
		change.BeginFailover = nil // so that the failover is not begun again below
	}
	if change.Operation != nil {
		if err := r.updateOperation(at, by, *change.Operation); err != nil {
			return err
		}
	}
	if change.BeginRun != "" && r.Run == nil {
		r.beginRun(at, by, change.BeginRun, nil)
	}
	// RestartFor ties a restart to the operation, whose end withdraws the restart. A restart that was requested earlier
	// keeps its owner.
	for _, node := range change.RequestRestart {
		if request := r.Requests[node]; !request.Restart {
			request.Restart = true
			request.RestartFor = change.Operation.ID
			r.setRequest(node, request)
		}
	}
	if change.BeginFailover != nil {
		if err := r.beginFailover(at, cmp.Or(change.BeginFailover.Failover.By, by), *change.BeginFailover); err != nil {
			return err
		}
	}
	if err := r.setUpgrade(change.Upgrade); err != nil {
		return err
	}
	if err := r.reserveTimeline(change.ReserveTimeline); err != nil {
		return err
	}
	if change.Restored != nil {
		r.recordRestore(at, *change.Restored)
	}
	return errors.Join(r.reset(at, change.Reset), r.beginRotation(change.NextSecrets), r.advanceRotation(change.SecretsVersion))
}

// applyChange applies each part of a change that is set. The assignments follow the parts that choose a primary,
// because assign accepts DutyPrimary only for Record.Primary.
func (r *Record) applyChange(at time.Time, by string, change StateChange) error {
	if err := r.applyOperationChange(at, by, change); err != nil {
		return err
	}
	if err := r.grantPrimary(at, change); err != nil {
		return err
	}
	// The change records the system identifier of a new cluster. It cannot replace one that is already known.
	if change.SystemID != 0 {
		if r.SystemID != 0 && r.SystemID != change.SystemID {
			return fmt.Errorf("the system identifier of the cluster is %s, not %s", r.SystemID, change.SystemID)
		}
		if r.SystemID == 0 {
			// A cluster that was created from a backup stays isolated from the original's archive_command, endpoint and
			// notifications until an operator confirms the copy.
			r.UnconfirmedCopy = r.Isolated() && change.SourceRepository != ""
			// Whether the servers have the settings of a plain initdb is decided now, and never changes.
			r.PlainDefaults = r.Assignments[r.Primary].HasPlainDefaults()
		}
		r.setSystemID(change.SystemID)
		r.SourceRepository = change.SourceRepository
	}
	for _, a := range change.Assignments {
		if err := r.assign(a); err != nil {
			return err
		}
		r.addReverted(at, a.Node, change.Reverts) // logs the manual changes that the assignment reverts
	}
	if err := r.changeSync(at, change); err != nil {
		return err
	}
	if change.RemoveMember != "" {
		if change.Unreachable {
			// The node has not learned of its removal, so its site could still take over, that is, form a second Raft
			// group.
			r.addAbsent(change.RemoveMember)
		}
		r.removeMember(at, change.RemoveMember, change.Leftovers)
	}
	if change.ReaddressMember != nil {
		r.readdressMember(at, *change.ReaddressMember)
	}
	for _, e := range change.Events {
		r.addEvent(at, e)
	}
	if change.BeginJob != nil {
		return r.beginJob(at, *change.BeginJob)
	}
	return nil
}

// grantPrimary implements StateChange.GrantPrimary, which may be nil: it names the primary of a cluster that has no
// data yet. All later primaries come from completeFailover or reset.
func (r *Record) grantPrimary(at time.Time, change StateChange) error {
	g := change.GrantPrimary
	if g == nil {
		return nil
	}
	if r.Failover != nil {
		return fmt.Errorf("%w: a failover is in progress in term %d, and chooses the primary", ErrStale, r.Term)
	}
	if g.Term != r.Term+1 {
		return fmt.Errorf("%w: term %d does not follow term %d", ErrStale, g.Term, r.Term)
	}
	// The command must name its grounds, the reason why the node may become the primary, and meet their requirements.
	if err := admitOnGrounds(g.Node, g.Grounds, r.grantRequirements(change)); err != nil {
		return err
	}
	r.Primary = g.Node
	r.Term = g.Term
	r.addEvent(at, Event{
		Kind: EventPrimary, Severity: Info, Node: g.Node, Planned: true,
		Message: fmt.Sprintf("node %s is the primary of term %d", g.Node, g.Term),
	})
	return nil
}

// setSystemID records the system identifier of the cluster, and adds it to the assignments that were issued before the
// identifier was known. The serials of those assignments do not change.
func (r *Record) setSystemID(id pg.SystemID) {
	r.SystemID = id
	r.Assignments = maps.Clone(r.Assignments)
	for node, a := range r.Assignments {
		if a.SystemID == 0 {
			a.SystemID = id
			r.Assignments[node] = a
		}
	}
}

// assign replaces the assignment (the desired state) of a node. The serial must be the next one, except that a node's
// first assignment may have any. Only Record.Primary may be assigned to accept writes (S1). An assignment that would
// make standbys stream from each other in a cycle is rejected.
func (r *Record) assign(a Assignment) error {
	before := r.Assignments[a.Node]
	first := before.Serial == 0 && a.Serial > 0
	if a.Serial != before.Serial+1 && !first {
		// If two decisions were made from the same cluster state, this check rejects the second.
		return fmt.Errorf("%w: assignment %d of node %s does not follow %d", ErrStale, a.Serial, a.Node, before.Serial)
	}
	if _, known := r.Members[a.Node]; !known {
		return fmt.Errorf("%w: node %s is not a member", ErrStale, a.Node)
	}
	if err := a.Validate(); err != nil {
		return fmt.Errorf("assignment %d of node %s is invalid: %w", a.Serial, a.Node, err)
	}
	if a.Duty.Kind == DutyPrimary && a.Node != r.Primary {
		return fmt.Errorf("%w: node %s is not the primary", ErrStale, a.Node)
	}
	if r.closesCycle(a) {
		return fmt.Errorf("%w: node %s receives its WAL through node %s", ErrStale, a.Upstream().Node, a.Node)
	}
	// If the node has the same pg_hba.conf rules as the primary, both assignments share one list in memory.
	a.HBA = Intern(a.HBA, r.Assignments[r.Primary].HBA)
	r.Assignments = withEntry(r.Assignments, a.Node, a)

	// Drop the requests that the new assignment fulfills: a new Restart fulfills a restart, a new generation of the data
	// directory a reinit, and any assignment a reload.
	request := r.Requests[a.Node]
	unfulfilled := Request{
		Restart: request.Restart && a.Restart == before.Restart,
		Reinit:  request.Reinit && a.Data.Generation == before.Data.Generation,
	}
	if unfulfilled.Restart {
		unfulfilled.RestartFor = request.RestartFor
	}
	if unfulfilled.Reinit {
		unfulfilled.Restore = request.Restore
		unfulfilled.FullCopy = request.FullCopy
	}
	r.setRequest(a.Node, unfulfilled)
	return nil
}

// setRequest replaces the pending requests for a node. The zero Request removes the node's entry.
func (r *Record) setRequest(node string, request Request) {
	if r.Requests[node] == request {
		return
	}
	if request == (Request{}) {
		r.Requests = withoutEntry(r.Requests, node)
		return
	}
	r.Requests = withEntry(r.Requests, node, request)
}

// changeSync activates the newest sync set, or adds a next one, or does nothing if the change has neither. A sync set
// is a value of synchronous_standby_names. The earlier sets continue to constrain a failover until the newest is
// activated.
func (r *Record) changeSync(at time.Time, change StateChange) error {
	if change.ActivateSync != nil {
		return r.activateSync(at, *change.ActivateSync)
	}
	if change.Sync != nil {
		// The primary may have acknowledged commits under the pending set that is replaced. A failover must therefore
		// still take the members of that set into account (S2).
		if before := r.Sync.Next; before != nil && !containsSyncSet(r.Sync.Superseded, *before) {
			r.Sync.Superseded = append(slices.Clip(r.Sync.Superseded), *before)
		}
		r.Sync.Next = change.Sync
	}
	return nil
}

// activateSync makes the newest sync set the only one, if the evidence shows that enough of its members have every
// acknowledged write (S2).
func (r *Record) activateSync(at time.Time, cmd ActivateSync) error {
	// If the state is settled, only one set applies, and there is nothing to activate.
	if r.Sync.Settled() || !EqualSyncSets(cmd.Set, r.Sync.Target()) {
		return fmt.Errorf("%w: this is not the next sync set", ErrStale)
	}
	// The evidence must be about the current primary. A later primary may have the same set, but has inherited writes
	// about which the evidence shows nothing.
	if r.Primary == "" || cmd.Evidence.Term != r.Term {
		return fmt.Errorf("%w: the sync set was observed in term %d, and the cluster is in term %d", ErrStale,
			cmd.Evidence.Term, r.Term)
	}
	if !cmd.Evidence.Proves(promotion.SyncSet(cmd.Set)) {
		return errors.New("acknowledged writes may depend on an earlier sync set")
	}
	r.Sync = SyncState{Current: r.Sync.Target()}
	r.addEvent(at, r.syncEvent())
	return nil
}

// syncEvent returns the event that reports the current sync set: how many standbys a commit waits for, and which. The
// message points out fewer standbys than the spec requires, and standbys that are all in one zone. The severity is
// always Info, because package health decides whether the set is a problem.
func (r *Record) syncEvent() Event {
	current := r.Sync.Current
	e := Event{Kind: EventSync, Severity: Info, Message: "commits wait for " + DescribeStandbys(current)}
	requiresQuorum := r.Spec != nil && r.Spec.Replication.Mode == spec.ModeQuorum
	degraded := requiresQuorum && current.K < r.Spec.Replication.SyncStandbys
	if !degraded {
		// Commits wait for as many standbys as the spec requires, but those standbys may all be in the primary's zone.
		if zone := r.SingleZone(); zone != "" {
			e.Reason = e.Message
			e.Message = DescribeSingleZone(zone)
		}
		return e
	}
	state := "OFF"
	if current.K > 0 {
		state = "REDUCED"
	}
	e.Message = fmt.Sprintf("SYNCHRONOUS REPLICATION IS %s: %s, but sync_standbys is %d", state, e.Message, r.Spec.Replication.SyncStandbys)
	return e
}

// removeMember deletes a node from the cluster state, with its assignment, its requests and its reservation for
// maintenance. It does nothing for an unknown node. leftovers describes the files that remain on the host, for the
// event.
func (r *Record) removeMember(at time.Time, node, leftovers string) {
	if _, known := r.Members[node]; !known {
		return
	}
	r.Members = withoutEntry(r.Members, node)
	r.Assignments = withoutEntry(r.Assignments, node)
	r.StoppedReplication = withoutEntry(r.StoppedReplication, node)
	if r.ReservedNode() == node {
		r.Reservation = nil
	}
	r.setRequest(node, Request{})
	r.addEvent(at, Event{
		Kind: EventMember, Severity: Info, Node: node,
		Message: fmt.Sprintf("node %s left the cluster", node), Reason: leftovers,
	})
}

// setPause implements SetPause: it pauses or resumes the cluster. During a pause, ram changes no server and begins no
// failover. A command for the state that the cluster already has does nothing, so the first pause keeps its author and
// reason. Resuming is never refused.
func (r *Record) setPause(at time.Time, by string, cmd SetPause) error {
	if cmd.Paused == (r.Pause != nil) {
		return nil
	}
	message := "the cluster is resumed"
	r.Pause = nil
	if cmd.Paused {
		// A pause is refused only while a major upgrade has stopped all writes, because it would prolong that outage.
		if err := r.Admit(ToPause); err != nil {
			return err
		}
		message = "the cluster is paused: nothing is changed and no failover happens until ramctrl resume"
		r.Pause = &Pause{By: by, At: at, Reason: cmd.Reason}
	}
	r.addEvent(at, Event{Kind: EventPause, Severity: Warning, Message: message, Reason: cmd.Reason})
	return nil
}

// requestAction stores an operator's request to restart, reload or re-clone (reinit) each of the named nodes, and
// begins a run. The planner turns the requests into steps, and assign removes those that are fulfilled. The whole
// command is rejected if it names a node without PostgreSQL, or a reinit of the primary.
func (r *Record) requestAction(at time.Time, by string, cmd RequestAction) error {
	// A reinit from a backup conflicts with a job that deletes backups.
	if err := r.AdmitRebuild(cmd.Restore); err != nil {
		return err
	}
	for _, node := range cmd.Nodes {
		if _, known := r.Members[node]; !known {
			return fmt.Errorf("node %s is not a member", node)
		}
		if cmd.Trigger == TriggerReinit && node == r.Primary {
			return fmt.Errorf("node %s is the primary, from which the other nodes are cloned: name a standby, or run "+
				"ramctrl switchover first", node)
		}
		if r.Spec != nil {
			if n, inSpec := r.Spec.Node(node); !inSpec || !n.HasData() {
				return fmt.Errorf("node %s holds no data", node)
			}
		}
		request := r.Requests[node]
		switch cmd.Trigger {
		case TriggerRestart:
			request.Restart = true
			// The restart is now the operator's, so the end of an operation that has also requested one does not
			// withdraw it.
			request.RestartFor = 0
		case TriggerReload:
			request.Reload = true
		case TriggerReinit:
			request.Reinit = true
			request.Restore = cmd.Restore
			request.FullCopy = cmd.FullCopy
		default:
			return fmt.Errorf("unknown request %q", cmd.Trigger)
		}
		r.setRequest(node, request)
	}
	r.beginRun(at, by, cmd.Trigger, cmd.Steps)
	return nil
}

// appendBounded returns a new slice with v appended and the oldest elements removed, so that at most
// limit remain.
func appendBounded[T any](s []T, limit int, v T) []T {
	from := max(0, len(s)+1-limit)
	return append(slices.Clone(s[from:]), v)
}

// withEntry returns a copy of m in which key has the value v.
func withEntry[V any](m map[string]V, key string, v V) map[string]V {
	next := make(map[string]V, len(m)+1)
	maps.Copy(next, m)
	next[key] = v
	return next
}

// withoutEntry returns a copy of m without key, or m itself if it has no such key.
func withoutEntry[V any](m map[string]V, key string) map[string]V {
	if _, ok := m[key]; ok {
		m = maps.Clone(m)
		delete(m, key)
	}
	return m
}

// findLast returns the last element of s that matches.
func findLast[T any](s []T, match func(T) bool) (found T, ok bool) {
	for _, v := range slices.Backward(s) {
		if match(v) {
			return v, true
		}
	}
	return found, false
}
