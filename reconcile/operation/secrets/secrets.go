// Package secrets rotates the tokens and passwords that ramd has generated.
//
// No member ever receives a secret that it rejects: all members first accept the new secrets, then use them, and only
// then reject the old ones. The secrets themselves are in state.Rotation, because operations are public.
package secrets

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// Name is the kind of a rotation.
const Name state.OperationKind = "rotate-secrets"

// A rotation cannot be canceled, because the operator who started it may already use the new admin token.
var (
	locks      = state.Locks{Exclusive: state.LockSecrets}
	distribute = state.Phase{Name: "distribute", Summary: "distributing the new secrets", Locks: locks}
	activate   = state.Phase{Name: "activate", Summary: "switching to the new secrets", Locks: locks}
)

// Kind defines the rotation.
var Kind = operation.Kind{Name: Name, Phases: []state.Phase{distribute, activate}, Next: next}

// Start returns the change that starts a rotation to new secrets. It returns an error if operation.CheckStart fails, if
// a rotation is in progress, or if a standby could not receive the new passwords by replication.
func Start(rec *state.Record, to state.Secrets) (state.StateChange, error) {
	if err := operation.CheckStart(rec); err != nil {
		return state.StateChange{}, err
	}
	if active := rec.ActiveOperation(Name); active != nil {
		return state.StateChange{}, active.Conflict()
	}
	if u := rec.Upgrade; u != nil && u.Fallback != "" {
		return state.StateChange{}, fmt.Errorf("the new passwords would not reach node %s, which is kept on "+
			"PostgreSQL %d: run ramctrl upgrade finalize first", u.Fallback, u.From.Version)
	}
	if stopped := slices.Sorted(maps.Keys(rec.StoppedReplication)); len(stopped) > 0 {
		return state.StateChange{}, fmt.Errorf("the tokens and passwords cannot be replaced without %s",
			rec.AwaitedReplication(stopped[0]))
	}
	return state.StateChange{
		Operation:   operation.Start(Name, distribute, "replace the tokens and passwords of the cluster", nil),
		NextSecrets: &to, BeginRun: state.TriggerRotate,
	}, nil
}

// passwordKeyFormat is the first format with state.Secrets.RetiredPasswordKeys.
const passwordKeyFormat = 9

// ErrKeyFilesDiffer is wrapped by an error of WithPasswordKeys that may end with the next reports of the nodes.
var ErrKeyFilesDiffer = errors.New("the hosts have different cluster key files")

// checkSameKeyFile returns an error if a reachable member has another key file than the leader, which has keyID. A wrong
// file on one host must neither change a key or the CA, nor keep a key unnoticed.
func checkSameKeyFile(rec *state.Record, obs state.Observed, keyID string, hasNewPasswordKey bool) error {
	changesCA := keyID != rec.Secrets.CA.KeyID
	for _, name := range slices.Sorted(maps.Keys(rec.Members)) {
		view := obs.Nodes[name]
		if !view.Reachable || view.Report.KeyID == keyID {
			continue
		}
		passwordKeyIsDisputed := hasNewPasswordKey || view.Report.LacksPasswordKey
		// A member without a key file implies no other CA.
		caIsDisputed := changesCA && view.Report.KeyID != ""
		if passwordKeyIsDisputed || caIsDisputed {
			return fmt.Errorf("%w, such as the Raft leader and node %s: copy the latest file to every host, and repeat the "+
				"command", ErrKeyFilesDiffer, name)
		}
	}
	return nil
}

// WithPasswordKeys returns to with the password keys that the cluster has after the rotation. inFile has the password keys
// in the leader's key file, of which the last is the current one; it may be empty. to.CA must be derived from that file.
//
// If the cluster has never had that key, it becomes the password key, and all others are retired. WithPasswordKeys returns an
// error if the key is retired, if the hosts' files disagree about it or about a new CA, or if the cluster's format is too old
// for a new key.
func WithPasswordKeys(rec *state.Record, obs state.Observed, to state.Secrets, inFile []string) (state.Secrets, error) {
	to.PasswordKey = rec.Secrets.PasswordKey
	to.RetiredPasswordKeys = rec.Secrets.RetiredPasswordKeys
	known, current := rec.Secrets.PasswordKeys(), rec.Secrets.PasswordKey
	if len(inFile) > 0 {
		current = inFile[len(inFile)-1]
	}
	isNew := !slices.Contains(known, current)
	if !isNew && current != rec.Secrets.PasswordKey {
		// The file may be exposed, and the CA would be derived from it.
		return state.Secrets{}, errors.New("the Raft leader has an outdated cluster key file, whose key for passwords is " +
			"retired: copy the latest file to every host, and repeat the command")
	}
	if err := checkSameKeyFile(rec, obs, to.CA.KeyID, isNew); err != nil {
		return state.Secrets{}, err
	}
	if !isNew {
		return to, nil
	}
	if rec.Format < passwordKeyFormat {
		return state.Secrets{}, fmt.Errorf("the cluster key file has a new key for passwords, which needs cluster version %d, "+
			"but the cluster has version %d: upgrade ramd on every node", passwordKeyFormat, rec.Format)
	}
	// The file may have retired keys that the cluster has never used.
	for _, key := range inFile[:len(inFile)-1] {
		if !slices.Contains(known, key) {
			known = append(known, key)
		}
	}
	to.PasswordKey = current
	to.RetiredPasswordKeys = strings.Join(known, " ")
	return to, nil
}

// Lags reports whether a node has yet to apply the latest change of a rotation.
func Lags(rec *state.Record, r state.Report) bool {
	return rec.Rotation.InProgress() && r.SecretsVersion != rec.Rotation.Version
}

// next plans the remaining changes of the secrets: the members use the new ones at the end of the phase distribute, and
// reject the old ones at the end of the phase activate.
func next(in operation.Input) (r operation.Result) {
	if !in.Record.Rotation.InProgress() {
		r.Update(in.Finish(state.OutcomeFailed, "ramd recover ended the rotation: run ramctrl secrets rotate again"))
		return r
	}
	const reason = "an operator requested a rotation"
	steps := []operation.Step{
		{
			ID: state.StepSecrets.ID("use"), Kind: state.StepSecrets, Summary: "use the new tokens and passwords", Reason: reason,
		},
		{
			ID: state.StepSecrets.ID("forget"), Kind: state.StepSecrets, Summary: "reject the old tokens and passwords", Reason: reason,
		},
	}
	update := in.Enter(activate)
	if in.In(distribute) {
		steps[1].After = []string{steps[0].ID}
	} else {
		steps = steps[1:]
		update = finish(in)
	}
	steps[0].WaitingFor = awaited(in)
	if steps[0].WaitingFor == "" {
		steps[0].Change = &state.StateChange{Operation: update, SecretsVersion: in.Record.Rotation.Version}
	}
	return operation.Result{Steps: steps}
}

// finish returns the update that ends a rotation successfully.
func finish(in operation.Input) *state.OperationUpdate {
	outcome := "the cluster has new tokens and passwords"
	event := state.Event{Kind: state.EventSecrets, Severity: state.Info, Message: outcome + ", and rejects the old ones"}
	if previous := in.Record.Rotation.Previous; previous != nil && previous.PasswordKey != in.Record.Secrets.PasswordKey {
		outcome += ", and a new key for the passwords in the spec"
		event.Reason = "the key for the passwords in the spec is new too"
	}
	update := in.Finish(state.OutcomeDone, outcome)
	update.Event = &event
	return update
}

// awaited returns the condition that the next change waits for, or an empty string. Every member must have applied the
// previous change: a member that missed a change could no longer authenticate to the others.
func awaited(in operation.Input) string {
	for _, name := range slices.Sorted(maps.Keys(in.Record.Members)) {
		view := in.Observed.Nodes[name]
		stopped := in.Record.AwaitedReplication(name)
		switch {
		case !Lags(in.Record, view.Report):
		case view.Reported && !view.Reachable:
			return fmt.Sprintf("ramd on node %s to respond, or the node to be removed from the spec", name)
		case stopped != "" && in.In(activate): // a standby receives the new passwords by replication
			return stopped
		default:
			return fmt.Sprintf("node %s to receive the new tokens and passwords", name)
		}
	}
	return ""
}
