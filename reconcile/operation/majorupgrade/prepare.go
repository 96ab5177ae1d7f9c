package majorupgrade

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// checkLifetime is how long the result of a check is valid. After that, a failed check is repeated. An expired
// successful check is repeated before the primary is stopped, because the schema may have changed during the wait for a
// maintenance window.
const checkLifetime = 10 * time.Minute

var checkStep = state.StepUpgrade.ID("check")

// StepSucceeded reports whether a step of the upgrade that has left the plan has reached its goal. A step also leaves
// the plan if the check fails, or if the upgrade or its rollback is abandoned. A step with a node upgrades that node.
// The only one without a case here updates the statistics.
func StepSucceeded(s state.RunStep, rec *state.Record) bool {
	op := rec.ActiveOperation(Name)
	switch {
	case s.Node != "":
		reverting := op != nil && op.Phase.Reverts
		return rec.Upgraded() && !rec.OnOldVersion(s.Node) && !reverting
	case s.ID == checkStep:
		return op != nil && op.Phase.Name != rehearse.Name
	case s.ID == rollbackStepID:
		return !rec.Upgraded()
	}
	return rec.Upgrade == nil || rec.Upgraded() && !PausesWrites(rec)
}

// Findings combines the checks of all nodes.
type Findings struct {
	// Running describes the activity of the first node whose check is incomplete. It is empty if all have finished.
	Running string `json:"running,omitempty"`
	// Problems prevent the upgrade, and Warnings do not. Each begins with the nodes that report it.
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// Pause is the write pause that the rehearsal predicts; zero unless it has succeeded.
	Pause time.Duration `json:"pause_ns,omitempty"`
	// Suspects are the objects that the rehearsal has found. Warnings describes them.
	Suspects []pg.Suspect `json:"suspects,omitempty"`
}

// Add adds the check result of a node to f. A nil check means that the node has not begun its check.
func (f *Findings) Add(node string, check *state.UpgradeCheck) {
	if check == nil {
		check = &state.UpgradeCheck{Running: "waiting for its ramd"}
	}
	if f.Running == "" && check.Running != "" {
		f.Running = fmt.Sprintf("node %s: %s", node, check.Running)
	}
	for _, text := range check.Problems {
		f.Problems = addFinding(f.Problems, node, text)
	}
	for _, text := range check.Warnings {
		f.Warnings = addFinding(f.Warnings, node, text)
	}
	f.Pause = max(f.Pause, check.Pause)
	// Two nodes have rehearsed if the primary has changed meanwhile.
	for _, s := range check.Suspects {
		isSame := func(other pg.Suspect) bool { return other.Kind == s.Kind && other.Path() == s.Path() }
		if !slices.ContainsFunc(f.Suspects, isSame) {
			f.Suspects = append(f.Suspects, s)
		}
	}
}

// addFinding adds "node a: text" to list. A text that several nodes report is listed once, as "nodes a, b: text".
func addFinding(list []string, node, text string) []string {
	for i, line := range list {
		if subject, same, _ := strings.Cut(line, ": "); same == text {
			_, nodes, _ := strings.Cut(subject, " ")
			list[i] = fmt.Sprintf("nodes %s, %s: %s", nodes, node, text)
			return list
		}
	}
	return append(list, fmt.Sprintf("node %s: %s", node, text))
}

// findings returns the results of the requested check. A preview uses any check for the version, such as the one that
// ramctrl plan has just requested.
func (p *planner) findings() (f Findings) {
	for _, n := range p.dataNodes() {
		check := p.Observed.Nodes[n.Name].Report.UpgradeCheck
		if check != nil {
			requested := p.Preview || check.ID == p.upgrade.Check
			if check.Version != p.Written.Postgres.Version || !requested {
				check = nil
			}
		}
		f.Add(n.Name, check)
	}
	return f
}

// ExpectedPause returns the rehearsed write pause of the upgrade that a spec implies. It is zero if there is no such
// upgrade, or no rehearsal. It is also zero once the pause has begun, and after a rollback.
func ExpectedPause(c *spec.Cluster, rec *state.Record, obs state.Observed) time.Duration {
	if u := rec.UpgradeFor(c); u == nil || u.Attempt != 0 || u.Halted != "" {
		return 0
	}
	if check := obs.Nodes[rec.Primary].Report.UpgradeCheck; check != nil && check.Version == c.Postgres.Version && check.Pause > 0 {
		return check.Pause
	}
	return rec.UpgradeFor(c).Pause
}

// planPreparation plans the phases before the write pause, in which the cluster runs as usual.
func (p *planner) planPreparation() {
	wanted := state.SystemOf(p.Written)
	previewsAnother := p.Preview && wanted.Version > p.upgrade.From.Version
	if wanted.Version != p.upgrade.To.Version && !previewsAnother {
		p.withdraw(wanted)
		return
	}
	p.upgrade.To = wanted
	findings := p.findings()
	outdated := p.upgrade.Check == "" || p.params.Checked != p.Record.Revision
	expired := p.Observed.Now.Sub(p.upgrade.CheckedAt) > checkLifetime
	if p.In(rehearse) || p.Preview {
		p.planCheck(findings)
	}
	stop := p.describeConversion()
	checkEnded := p.In(rehearse) && findings.Running == ""
	checkFailed := checkEnded && len(findings.Problems) > 0
	switch {
	case p.Preview:
		// A preview only shows the steps.
	case outdated, checkFailed && expired:
		p.Change = p.requestCheck()
	case checkEnded && !checkFailed:
		p.upgrade.Pause = findings.Pause
		p.upgrade.Suspects = findings.Suspects
		p.upgrade.CheckedAt = p.Observed.Now
		p.Change = p.enter(wait)
	case p.In(rehearse):
		// The check is running, or has failed recently.
	case p.awaited() != "":
		stop.WaitingFor = p.awaited()
	case expired:
		stop.Change = p.requestCheck() // the maintenance window delays this check too
	default:
		stop.Change = p.stopForUpgrade()
	}
	if checkFailed {
		return // without steps, ramctrl apply ends and shows the problems
	}
	if p.In(wait) && stop.Change == nil && stop.WaitingFor == "" {
		stop.WaitingFor = "a new rehearsal"
	}
	p.Add(stop)
	p.addLaterSteps(stop.ID)
}

// withdraw cancels an upgrade that has changed nothing yet, because the version in the spec has changed.
func (p *planner) withdraw(wanted state.System) {
	if p.Operation.ID == 0 { // an operation must begin before it can end
		p.Change = p.enter(rehearse)
		return
	}
	p.Change = &state.StateChange{
		Operation: p.Finish(state.OutcomeCanceled, fmt.Sprintf("the spec has PostgreSQL %d now", wanted.Version)),
		Upgrade:   &state.SetUpgrade{},
	}
	if wanted.Version > p.upgrade.From.Version {
		// The spec still requires an upgrade, to another version. Otherwise the empty SetUpgrade removes it.
		p.Change.Upgrade.Upgrade = &state.Upgrade{From: p.upgrade.From, To: wanted}
	}
}

// planCheck adds the step for the check or, once that has ended with problems, a blocker for each. In a preview, those
// reject the spec.
func (p *planner) planCheck(f Findings) {
	p.Warnings = f.Warnings
	if f.Running != "" || len(f.Problems) == 0 {
		p.Add(operation.Step{
			ID: checkStep, Kind: state.StepUpgrade, Reason: "problems are found before any downtime",
			Summary: fmt.Sprintf("check all hosts for PostgreSQL %d, and rehearse the upgrade on a copy of the schema",
				p.upgrade.To.Version),
		})
		return
	}
	for _, text := range f.Problems {
		if !p.Preview {
			text += "; then run ramctrl upgrade retry"
		}
		p.Blocked = append(p.Blocked, operation.Blocker{Reason: text, Rejected: p.Preview})
	}
}

// requestCheck returns the change that makes all nodes run a new check, by giving it a new ID.
func (p *planner) requestCheck() *state.StateChange {
	p.params.Checked = p.Record.Revision
	p.upgrade.CheckedAt = p.Observed.Now
	p.upgrade.Check = fmt.Sprint("state-", p.Record.LastEvent, "-", p.Observed.Now.UnixMilli())
	change := p.enter(rehearse)
	change.Operation.Interrupts = true // the wait continues after the new rehearsal
	return change
}

// describeConversion chooses the fallback, and returns the step that stops and converts the primary.
func (p *planner) describeConversion() operation.Step {
	p.upgrade.Fallback = p.chooseFallback()
	s := p.primaryStep()
	if p.In(rehearse) || p.Preview { // otherwise the plan has no check
		s.After = []string{checkStep}
	}
	if p.upgrade.Fallback != "" {
		s.Details = append(s.Details, fmt.Sprintf("standby %s stays on PostgreSQL %d to allow a rollback, for %s or until "+
			"ramctrl upgrade finalize", p.upgrade.Fallback, p.upgrade.From.Version,
			spec.Duration(p.Written.Postgres.RollbackLimit())))
	} else {
		p.Warnings = append(p.Warnings, fmt.Sprintf("no standby can be spared to stay on PostgreSQL %d: after the "+
			"first write on PostgreSQL %d, a rollback requires restoring a backup", p.upgrade.From.Version, p.upgrade.To.Version))
	}
	p.upgrade.Fallback = p.Record.UpgradeFor(p.Written).Fallback // only stopForUpgrade records the choice
	return s
}

func (p *planner) primaryStep() operation.Step {
	s := operation.Step{
		ID: state.StepUpgrade.ID(p.Record.Primary), Kind: state.StepUpgrade, Node: p.Record.Primary,
		Summary: fmt.Sprintf("upgrade primary %s to PostgreSQL %d with pg_upgrade --link", p.Record.Primary, p.upgrade.To.Version),
		Reason:  fmt.Sprintf("it runs PostgreSQL %d", p.upgrade.From.Version),
		Effect:  operation.Effect{Kind: operation.UpgradesPrimary},
	}
	if pause := max(ExpectedPause(p.Written, p.Record, p.Observed), p.upgrade.Pause); pause > 0 {
		s.Details = []string{fmt.Sprintf("the rehearsal predicts a write pause of %s",
			spec.Duration(pause.Round(100*time.Millisecond)))}
	}
	return s
}

func (p *planner) standbyStep(node string) operation.Step {
	return operation.Step{
		ID: state.StepUpgrade.ID(node), Kind: state.StepUpgrade, Node: node,
		Summary: fmt.Sprintf("upgrade standby %s to PostgreSQL %d by linking its own data files", node, p.upgrade.To.Version),
		Reason:  fmt.Sprintf("it runs PostgreSQL %d", p.upgrade.From.Version),
	}
}

var statisticsStepID = state.StepUpgrade.ID("statistics")

func (p *planner) statisticsStep(after ...string) operation.Step {
	return operation.Step{
		ID: statisticsStepID, Kind: state.StepUpgrade, After: after,
		Summary: "update the extensions and the planner statistics", Reason: "pg_upgrade does not carry all of them over",
	}
}

// addLaterSteps adds the steps that wait for the primary to stop.
func (p *planner) addLaterSteps(after string) {
	fallback := p.chooseFallback()
	for _, n := range p.standbys() {
		if s := p.standbyStep(n.Name); n.Name != fallback {
			s.After = []string{after}
			p.Add(s)
		}
	}
	p.Add(p.statisticsStep(after))
}

// awaited describes the condition that must be met before the write pause can begin, or returns an empty string. Every
// standby must be replicating, because a standby that misses the last checkpoint has to be cloned.
func (p *planner) awaited() string {
	rec := p.Record
	for _, n := range spec.NodesByID(p.Spec.Nodes) {
		a := rec.Assignments[n.Name]
		view := p.Observed.Nodes[n.Name]
		works := p.Serves(n.Name) && view.HasApplied(a) && view.Report.Problem == nil
		hasEarlierAttempt := view.Report.Upgrade.Progress != ""
		switch {
		case !n.HasData():
		case a.StopReceiver:
			return fmt.Sprintf("replication to node %s to be started again", n.Name)
		case !works, a.Data.State != state.DataComplete, hasEarlierAttempt:
			return fmt.Sprintf("node %s to be healthy", n.Name)
		case p.Observed.Lags(rec, n.Name): // it would catch up during the pause
			return fmt.Sprintf("node %s to catch up", n.Name)
		}
	}
	// The leader stops the verifications once the step waits for nothing else.
	lockErr := rec.WithoutVerifications().AdmitUpdate(*p.Enter(convert))
	switch conflict, locked := errors.AsType[*state.Conflict](lockErr); {
	case p.Busy, !rec.Sync.Settled(), p.hasRemovedNodes():
		return "the other changes to be complete"
	case rec.Reservation != nil: // the conversion needs every node
		return fmt.Sprintf("the reservation of node %s to end, because its host may go down", rec.ReservedNode())
	case locked: // a rehearsal could expire again before the locks are free
		return conflict.Awaited
	case p.Observed.Postponed.Waits(p.Observed.Now):
		return fmt.Sprintf("the retry at %s, because %s",
			p.Observed.Postponed.Until.UTC().Format(time.RFC3339), p.Observed.Postponed.Reason)
	}
	return ""
}

// hasRemovedNodes reports whether a node that is no longer in the spec still has an assignment.
func (p *planner) hasRemovedNodes() bool {
	for name := range p.Record.Assignments {
		if _, inSpec := p.Spec.Node(name); !inSpec {
			return true
		}
	}
	return false
}

// stopForUpgrade returns the change that begins the write pause.
func (p *planner) stopForUpgrade() *state.StateChange {
	u := &p.upgrade
	primary := p.Record.Primary
	u.Fallback = p.chooseFallback()
	u.Attempt = p.Operation.ID
	u.StoppedAt = p.Observed.Now
	u.Check = ""
	u.Timeline = max(p.Record.Timeline, p.Observed.Nodes[primary].Report.Server.Timeline)
	p.params.Sync = p.Record.Sync
	change := p.enter(convert)
	a := p.withTask(primary, state.UpgradeConvert)
	a.Task.Upgrade.Settings = p.settingsOn(u.To, p.Primary)
	assign(change, a)
	return change
}

// Retry returns the change that restarts the upgrade after a rollback or a failed check. It returns an error if no
// upgrade is pending, if one is in progress in a phase other than rehearse, or if operation.CheckStart rejects a new
// operation. The change must not be used if there is an error.
func Retry(rec *state.Record) (state.StateChange, error) {
	op := rec.ActiveOperation(Name)
	u := rec.Upgrade
	switch {
	case u == nil:
		return state.StateChange{}, errors.New("no major upgrade is pending: raise postgres.version in the spec")
	case op != nil && op.Phase.Name == rehearse.Name:
		again := *u
		// Without the ID of a check, planPreparation requests a new one.
		again.Check = ""
		update := &state.OperationUpdate{ID: op.ID, From: rehearse.Name}
		return state.StateChange{Operation: update, Upgrade: &state.SetUpgrade{Upgrade: &again}}, nil
	case op != nil:
		return state.StateChange{}, op.Conflict()
	}
	again := state.Upgrade{From: u.From, To: state.SystemOf(rec.Spec)}
	return state.StateChange{
		Operation: operation.Start(Name, rehearse, summary(again), nil), Upgrade: &state.SetUpgrade{Upgrade: &again},
	}, operation.CheckStart(rec)
}
