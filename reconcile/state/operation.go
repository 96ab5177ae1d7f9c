package state

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// OperationKind names a kind of operation. It is a JobKind, or is implemented by a package below reconcile/operation.
type OperationKind string

// Outcome is the result of an operation. It is empty while the operation is in progress.
type Outcome string

const (
	OutcomeDone       Outcome = "done"
	OutcomeFailed     Outcome = "failed"
	OutcomeCanceled   Outcome = "canceled"
	OutcomeSuperseded Outcome = "superseded" // a later operation or a failover replaced it
)

// Operation is a workflow with several phases, such as a restore or an upgrade. The leader carries it out, so it
// continues when the client disconnects and when the leader changes.
type Operation struct {
	// ID numbers the operations of a cluster, from 1.
	ID   uint64        `json:"id"`
	Kind OperationKind `json:"kind"`
	// Summary describes the goal, such as "restore the cluster on b to LSN 0/5000060".
	Summary string `json:"summary"`
	// Params is a JSON object whose form depends on Kind. It contains no secrets.
	Params json.RawMessage `json:"params,omitempty"`
	// Job is set instead of Params for a backup, verify, prune, point, keep or extract operation.
	Job *Job `json:"job,omitempty"`
	// By is the author. Revision is the revision of the spec when the operation started.
	By       string `json:"by"`
	Revision uint64 `json:"revision"`
	// Immediate is set if an operator has exempted the operation from maintenance windows.
	Immediate bool `json:"immediate,omitempty"`
	// Phase is the current phase, or the last one of a finished operation.
	Phase Phase `json:"phase"`
	// Scope limits the locks of the phases to one repository or node.
	Scope Scope `json:"scope,omitzero"`
	// History lists the phases that the operation has entered, in order. The last one is Phase.
	History  []PhaseEntry `json:"history"`
	Started  time.Time    `json:"started"`
	Finished time.Time    `json:"finished,omitzero"`
	Outcome  Outcome      `json:"outcome,omitempty"`
	// Message describes the outcome. It may be set earlier, in a phase that determines the outcome.
	Message string `json:"message,omitempty"`
	// Warning is a side effect that the author must be aware of, such as possible data loss.
	Warning string `json:"warning,omitempty"`
}

// Phase is one row of the phase table of an operation kind. The cluster state holds a copy of the current row, so that
// any package can check permissions without importing the kind.
type Phase struct {
	Name string `json:"name"`
	// Summary describes the activity, such as "restarting the standbys".
	Summary string `json:"summary"`
	// Locks are held during the phase, which is entered only when they are available.
	Locks Locks `json:"locks,omitzero"`
	// Cancel permits canceling the operation.
	Cancel     bool       `json:"cancel"`
	Disruption Disruption `json:"disruption,omitempty"`
	// Elective makes the disruptive steps of the phase, and the restarts that it requests, wait for a maintenance window.
	Elective bool `json:"elective,omitempty"`
	// Settled is set in a phase in which the operation has taken effect and waits for an operator or a deadline.
	// Commands that follow the operation's progress exit when it reaches this phase.
	Settled bool `json:"settled,omitempty"`
	// Reverts is set in a phase that stops or rolls back the operation.
	Reverts bool `json:"reverts,omitempty"`
	// Outcome is set in a final phase, which only waits for standbys to catch up. The operation has taken effect, and
	// has this outcome even if it is superseded.
	Outcome Outcome `json:"outcome,omitempty"`
}

// PhaseEntry records when an operation entered a phase.
type PhaseEntry struct {
	Name    string    `json:"name"`
	Summary string    `json:"summary"`
	At      time.Time `json:"at"`
	// Reverts is Phase.Reverts.
	Reverts bool `json:"reverts,omitempty"`
	// Interrupted is set if the operation has left the phase before its work was complete.
	Interrupted bool `json:"interrupted,omitempty"`
}

// OperationUpdate starts, advances or finishes an operation. Zero fields leave the operation unchanged.
type OperationUpdate struct {
	// ID is the operation to update, which must be in the phase named From. Zero starts an operation, which
	// supersedes one of the same kind.
	ID   uint64 `json:"id,omitempty"`
	From string `json:"from,omitempty"`
	// Kind and Scope are used only to start an operation.
	Kind    OperationKind `json:"kind,omitempty"`
	Summary string        `json:"summary,omitempty"`
	Scope   Scope         `json:"scope,omitzero"`

	Phase   Phase           `json:"phase,omitzero"`
	Params  json.RawMessage `json:"params,omitempty"`
	Outcome Outcome         `json:"outcome,omitempty"`
	Message string          `json:"message,omitempty"`
	Warning string          `json:"warning,omitempty"`
	// Interrupts is set if the work of the phase From is incomplete. It applies only if the update leaves that phase.
	Interrupts bool `json:"interrupts,omitempty"`
	// Immediate sets Operation.Immediate.
	Immediate bool `json:"immediate,omitempty"`
	// Event replaces the generic event that reports the start or the outcome.
	Event *Event `json:"event,omitempty"`
}

// maxFinishedOperations is the length of the history in Record.Operations. It applies to each kind, so that frequent
// backups do not displace a restore.
const maxFinishedOperations = 50

// InProgress reports whether the operation has no outcome yet.
func (o Operation) InProgress() bool { return o.Outcome == "" }

// PhaseAborted reports whether the phase History[i] has ended before it was complete. That is the case if it was
// interrupted, if a rollback began or was abandoned during it, or if the operation ended in it with an outcome that it
// does not lead to.
func (o Operation) PhaseAborted(i int) bool {
	if o.History[i].Interrupted {
		return true
	}
	if i+1 < len(o.History) {
		return o.History[i].Reverts != o.History[i+1].Reverts
	}
	rolledBack := o.Phase.Reverts && o.Outcome != OutcomeSuperseded
	reachedGoal := o.Outcome == OutcomeDone || o.Outcome == o.Phase.Outcome
	return !o.InProgress() && !reachedGoal && !rolledBack
}

// Elective reports whether maintenance windows apply to the operation now.
func (o Operation) Elective() bool { return o.InProgress() && o.Phase.Elective && !o.Immediate }

// Expedite returns the update that exempts the operation from maintenance windows.
func (o Operation) Expedite() *OperationUpdate {
	return &OperationUpdate{ID: o.ID, From: o.Phase.Name, Immediate: true}
}

// Title names the operation in a sentence: "operation 3 (restore)".
func (o Operation) Title() string { return fmt.Sprintf("operation %d (%s)", o.ID, o.Kind) }

// Conflict returns the *Conflict for a request that the operation prevents.
func (o Operation) Conflict() error {
	next := fmt.Sprintf("follow it with ramctrl operation follow %d", o.ID)
	if o.Phase.Cancel {
		next += fmt.Sprintf(", or cancel it with ramctrl operation cancel %d", o.ID)
	}
	message := fmt.Sprintf("%s is in progress, %s: %s", o.Title(), o.Phase.Summary, next)
	return &Conflict{Reason{CodeOperationInProgress, message}, o.Title() + " to end"}
}

// ActiveOperations returns the operations in progress, oldest first. Only jobs can be of the same kind.
func (r *Record) ActiveOperations() (active []Operation) {
	for i := range r.Operations {
		if r.Operations[i].InProgress() {
			active = append(active, r.Operations[i])
		}
	}
	return active
}

// ActiveOperation returns the operation of a kind that is in progress, or nil. The caller must not modify it.
func (r *Record) ActiveOperation(kind OperationKind) *Operation {
	return r.findActive(func(o *Operation) bool { return o.Kind == kind })
}

func (r *Record) findActive(match func(*Operation) bool) *Operation {
	for i := range r.Operations {
		if o := &r.Operations[i]; o.Outcome == "" && match(o) {
			return o
		}
	}
	return nil
}

// updateOperation applies an update. It fails with ErrStale if the operation has left the phase for which the update
// was decided, or if its locks are not available.
func (r *Record) updateOperation(at time.Time, by string, u OperationUpdate) error {
	if err := r.AdmitUpdate(u); err != nil {
		return err
	}
	if u.ID == 0 {
		r.startOperation(at, by, u)
		return nil
	}
	i := slices.IndexFunc(r.Operations, func(o Operation) bool { return o.ID == u.ID })
	if i < 0 || !r.Operations[i].InProgress() || r.Operations[i].Phase.Name != u.From {
		return fmt.Errorf("%w: operation %d is no longer in phase %s", ErrStale, u.ID, u.From)
	}
	r.Operations = slices.Clone(r.Operations) // the previous Record shares the list
	o := &r.Operations[i]
	o.apply(at, u)
	if !o.InProgress() {
		r.withdrawRestarts(o.ID)
	}
	switch {
	case u.Event != nil:
		r.addEvent(at, *u.Event)
	case u.Outcome != "":
		e := Event{Kind: EventOperation, Severity: Info, Message: o.Title() + " " + string(o.Outcome), Reason: o.Message}
		if u.Outcome == OutcomeFailed {
			e.Severity = Warning
		}
		r.addEvent(at, e)
	}
	return nil
}

// startOperation adds an operation. One of the same kind that is in progress ends as superseded, or with the outcome of
// its phase if it has already taken effect.
func (r *Record) startOperation(at time.Time, by string, u OperationUpdate) {
	o := r.newOperation(at, by, u)
	r.Operations = slices.Clone(r.Operations)
	if old := r.ActiveOperation(u.Kind); old != nil {
		old.apply(at, OperationUpdate{
			Outcome:    cmp.Or(old.Phase.Outcome, OutcomeSuperseded),
			Message:    cmp.Or(old.Message, o.Title()+" replaced it"),
			Interrupts: true,
		})
		r.withdrawRestarts(old.ID)
	}
	r.addOperation(o)
	started := &Event{
		Kind: EventOperation, Severity: Info, Message: o.Title() + " started", Reason: o.Summary + "; requested by " + by,
	}
	r.addEvent(at, *cmp.Or(u.Event, started))
}

// newOperation returns the operation that an update starts, with the next ID.
func (r *Record) newOperation(at time.Time, by string, u OperationUpdate) Operation {
	r.LastOperation++
	o := Operation{
		ID: r.LastOperation, Kind: u.Kind, Summary: u.Summary, Scope: u.Scope, By: by, Revision: r.Revision, Started: at,
	}
	o.apply(at, u)
	return o
}

// addOperation appends an operation, and trims the history of its kind.
func (r *Record) addOperation(o Operation) {
	kept := []Operation{o}
	finished := 0
	for _, old := range slices.Backward(r.Operations) {
		if old.Kind == o.Kind && !old.InProgress() {
			finished++
			if finished > maxFinishedOperations {
				continue
			}
		}
		kept = append(kept, old)
	}
	slices.Reverse(kept)
	r.Operations = kept
}

// withdrawRestarts removes the restarts that an operation has requested and that have not begun. If they outlived the
// operation, they would no longer wait for a maintenance window.
func (r *Record) withdrawRestarts(id uint64) {
	for node, request := range r.Requests {
		if request.RestartFor == id {
			request.Restart = false
			request.RestartFor = 0
			r.setRequest(node, request)
		}
	}
}

// apply changes the operation as an update specifies, without any check.
func (o *Operation) apply(at time.Time, u OperationUpdate) {
	entersPhase := u.Phase.Name != "" && u.Phase.Name != o.Phase.Name
	leavesPhase := entersPhase || u.Outcome != ""
	if leavesPhase && u.Interrupts && len(o.History) > 0 {
		o.History = slices.Clone(o.History) // the previous Record shares the list
		o.History[len(o.History)-1].Interrupted = true
	}
	if entersPhase {
		o.Phase = u.Phase
		entry := PhaseEntry{Name: u.Phase.Name, Summary: u.Phase.Summary, At: at, Reverts: u.Phase.Reverts}
		o.History = append(slices.Clip(o.History), entry)
	}
	if u.Params != nil {
		o.Params = u.Params
	}
	o.Summary = cmp.Or(u.Summary, o.Summary)
	o.Immediate = o.Immediate || u.Immediate
	o.Message = cmp.Or(u.Message, o.Message)
	o.Warning = cmp.Or(u.Warning, o.Warning)
	if u.Outcome != "" {
		o.Outcome = u.Outcome
		o.Finished = at
	}
}
