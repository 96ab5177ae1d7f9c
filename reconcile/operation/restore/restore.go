// Package restore restores the whole cluster to an earlier point in time.
//
// Every data node stages a copy of the restored data beside its data directory, while the cluster keeps serving. The
// primary then stops, and one Raft entry makes the copies the cluster's data. Before that entry, a cancellation or a
// failure only discards them. After it, the restore only moves forward. DESIGN.md has the state diagram.
//
// The goals of a staged copy are, in order: to fetch the backup; to promote the copy of the future primary; and to have
// the other copies follow the WAL of that promotion, its branch. The restore is offline once it has stopped writes, for
// which it assigns the primary to stop its server and keep it stopped. After the commit, each node swaps its copy and
// its data directory. A directory with a generation below Record.MinGeneration predates the restore, and is never used
// again.
package restore

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// Name is the kind of a restore.
const Name = state.RestoreOperation

var (
	staging = state.Locks{Shared: state.LockManagement | state.LockData | state.LockBackups}
	offline = state.WholeCluster.With(state.Locks{Exclusive: state.LockData, Shared: state.LockBackups})
)

var (
	stage = state.Phase{
		Name: "stage", Summary: "staging the restored data beside the present data", Locks: staging, Cancel: true,
	}
	stopWrites = state.Phase{
		Name: "stop-writes", Summary: "stopping the primary",
		Locks: offline, Cancel: true, Disruption: state.DisruptsWrites,
	}
	stageOffline = state.Phase{
		Name: "stage-offline", Summary: "staging the restored data, with writes stopped",
		Locks: offline, Cancel: true, Disruption: state.DisruptsWrites,
	}
	activate = state.Phase{
		Name: "activate", Summary: "replacing the data directories", Locks: offline, Disruption: state.DisruptsWrites,
	}
	startPrimary = state.Phase{
		Name: "start-primary", Summary: "starting the restored primary", Locks: staging, Disruption: state.DisruptsWrites,
	}
	rejoin = state.Phase{
		Name: "rejoin", Summary: "waiting for the standbys to follow the restored primary",
		Disruption: state.DisruptsStandby, Outcome: state.OutcomeDone,
	}
)

// Kind defines the restore. It is never suspended, because it is the remedy for a failover that cannot complete.
var Kind = operation.Kind{
	Name: Name, Next: next, Cancel: cancel, NeverSuspended: true, CheckParams: checkParams,
	Phases:        []state.Phase{stage, stopWrites, stageOffline, activate, startPrimary, rejoin},
	RemovedPhases: []string{"hold", "hold-offline"},
}

// Params are the parameters of a restore.
type Params struct {
	Source state.RestoreSource `json:"source"`
	// Node is the node that becomes the primary.
	Node string `json:"node"`
	// Hold is set only by ram 0.2 and earlier, until an operator has approved the restore. Such a restore fails.
	Hold bool `json:"hold,omitempty"`

	// Goal is the current stage. It applies to Node, except that StageFollow applies to the other nodes; see TaskOf.
	Goal state.StagingGoal `json:"goal"`
	// Version is state.StagingID.Version.
	Version uint64 `json:"version"`
	// Timeline is reserved for the restored data from StagePromote on, and Branch is set for StageFollow.
	Timeline pg.Timeline        `json:"timeline,omitempty"`
	Branch   state.StagedBranch `json:"branch,omitzero"`
	// SecretsVersion is the version of the cluster's secrets when Timeline was reserved.
	SecretsVersion uint64 `json:"secrets_version,omitempty"`

	// Staged lists the nodes whose copies were committed. It is empty before the commit.
	Staged []string `json:"staged,omitempty"`
	// Unfenced is the previous primary if it was not seen to stop before the commit, and otherwise empty.
	Unfenced string `json:"unfenced,omitempty"`
}

// checkParams implements operation.Kind.CheckParams.
func checkParams(op state.Operation) error {
	if err := operation.CheckParams[Params](op); err != nil {
		return err
	}
	p := operation.Params[Params](op)
	if p.Hold {
		// Its stage does not matter, because it is only ended.
		return nil
	}
	switch p.Goal {
	case state.StageFetch, state.StagePromote, state.StageFollow:
		return nil
	default:
		return operation.Unsupported(op, fmt.Sprintf("its stage %q is unknown", p.Goal))
	}
}

const holdRemoved = "--hold was removed after ram 0.2 in favor of ramctrl backup open"

// CheckNotHeld returns an error if an earlier version holds a restore, or is staging one in order to hold it. ramd must
// not start then, because it would discard data that an operator is inspecting.
func CheckNotHeld(rec *state.Record) error {
	if p, found := Uncommitted(rec); !found || !p.Hold {
		return nil
	}
	return fmt.Errorf("%s is held, but %s: install the previous version on this host again, commit or cancel the "+
		"restore, and then upgrade", rec.ActiveOperation(Name).Title(), holdRemoved)
}

// withGoal returns the parameters for the next stage.
func (p Params) withGoal(goal state.StagingGoal) Params {
	p.Goal, p.Version = goal, p.Version+1
	return p
}

// Uncommitted returns the parameters of the restore that can still be canceled. It reports false if there is none.
func Uncommitted(rec *state.Record) (Params, bool) {
	return find(rec, func(p state.Phase) bool { return p.Cancel })
}

// StopsWrites returns the parameters of the restore for which writes have stopped. It reports false if there is none.
func StopsWrites(rec *state.Record) (Params, bool) {
	return find(rec, func(p state.Phase) bool { return p.Disruption == state.DisruptsWrites })
}

// SuspendsPlanning reports whether a restore suspends ordinary planning. Plans then have only the restore's steps, and
// show nothing about the other steps of the current run.
func SuspendsPlanning(rec *state.Record) bool {
	_, found := find(rec, func(p state.Phase) bool { return p.Locks.Excludes(state.ToPlan) })
	return found
}

func find(rec *state.Record, match func(state.Phase) bool) (Params, bool) {
	op := rec.ActiveOperation(Name)
	if op == nil || !match(op.Phase) {
		return Params{}, false
	}
	return operation.Params[Params](*op), true
}

// TaskOf returns the desired state of a node's staged copy. It reports false if the node has nothing to stage. The goal
// in the parameters describes the restore as a whole. The future primary (Params.Node) alone is promoted.
// The others meanwhile fetch the backup and replay to the target, and then follow its new timeline.
func TaskOf(rec *state.Record, node string) (state.StagingTask, bool) {
	p, found := Uncommitted(rec)
	if !found || !hasData(rec, node) {
		return state.StagingTask{}, false
	}
	op := rec.ActiveOperation(Name)
	task := state.StagingTask{
		ID: stagingID(rec, op.ID, p, node), Goal: p.Goal, Source: p.Source, Primary: p.Node,
		Timeline: p.Timeline, Branch: p.Branch,
	}
	switch err := checkParams(*op); {
	case err != nil:
		task = state.StagingTask{ID: task.ID, Rejection: err.Error()}
	case p.Hold:
		task = state.StagingTask{ID: task.ID, Rejection: holdRemoved}
	case node == p.Node && p.Goal == state.StageFollow:
		task.Goal = state.StagePromote
	case node != p.Node && p.Goal == state.StagePromote:
		task.Goal = state.StageReplay
	}
	return task, true
}

func stagingID(rec *state.Record, op uint64, p Params, node string) state.StagingID {
	return state.StagingID{Operation: op, Version: p.Version, DataDir: rec.Assignments[node].Server.DataDir}
}

func hasData(rec *state.Record, node string) bool {
	n, inSpec := rec.Spec.Node(node)
	return inSpec && n.HasData() && rec.Assignments[node].HoldsData()
}

// MayDiscard reports whether the copy that a node has staged for an operation will never be used. The result holds
// even if rec is outdated, as it is while a restarted node replays the Raft log.
func MayDiscard(rec *state.Record, node string, id uint64) bool {
	if id > rec.LastOperation {
		// rec predates that operation.
		return false
	}
	task, found := TaskOf(rec, node)
	stages := found && task.ID.Operation == id
	return !stages && (id == 0 || rec.Assignments[node].Data.Source.Staged != id)
}
