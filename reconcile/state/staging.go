package state

import (
	"fmt"

	"github.com/ramhq/ram/pg"
)

// StagingGoal is the state to which a node brings its staged copy: the data directory that a restore of the cluster
// prepares beside the one in use.
type StagingGoal string

const (
	// StageFetch writes the files of the backup.
	StageFetch StagingGoal = "fetch"
	// StagePromote replays WAL up to the target, and begins StagingTask.Timeline there.
	StagePromote StagingGoal = "promote"
	// StageReplay prepares for StageFollow during the StagePromote of another node. It replays no WAL beyond the target.
	StageReplay StagingGoal = "replay"
	// StageFollow replays WAL up to the end of StagingTask.Branch, and remains a standby.
	StageFollow StagingGoal = "follow"
)

// StagingID identifies a StagingTask of one node.
type StagingID struct {
	Operation uint64 `json:"operation"`
	// Version increases with each change of the operation's tasks.
	Version uint64 `json:"version"`
	// DataDir is the Server.DataDir beside which the copy is staged.
	DataDir string `json:"data_dir,omitempty"`
}

// StagingTask is the desired state of a staged copy. It is not part of an assignment, because it is independent of the
// node's server. A node may act on an outdated task, since only an assignment with FromStaged puts the copy to use.
type StagingTask struct {
	ID     StagingID
	Goal   StagingGoal
	Source RestoreSource
	// Primary is the node whose copy is promoted.
	Primary string
	// Timeline is set for StagePromote, and Branch for StageFollow.
	Timeline pg.Timeline
	Branch   StagedBranch
	// Rejection is set, with only ID, if this version of ramd cannot carry out the task. It is the reason.
	Rejection string
}

// StagedBranch is the WAL that the promotion of a staged copy has written. The zero StagedBranch means none.
type StagedBranch struct {
	// ID differs between two copies, even if they were promoted at the same position.
	ID string `json:"id"`
	// SwitchPoint is where the copy has left the archived WAL.
	SwitchPoint pg.LSN `json:"switch_point"`
	// End is the start of its last record, a shutdown checkpoint.
	End Position `json:"end"`
}

// StagingState is a node's progress with a StagingTask.
type StagingState string

const (
	StagingWorks  StagingState = "working"
	StagingDone   StagingState = "done"
	StagingFailed StagingState = "failed" // the node makes no other attempt at this task
)

// StagingReport is the state of a node's staged copy.
type StagingReport struct {
	ID    StagingID    `json:"id"`
	State StagingState `json:"state"`
	// Activity is set for StagingWorks, and Error for StagingFailed.
	Activity *Activity `json:"activity,omitempty" compare:"-"`
	Error    string    `json:"error,omitempty"`

	// The remaining fields are the results of the goals.

	// NextTimeline is the lowest timeline that the repository does not use. If it exceeds StagingTask.Timeline,
	// StagePromote has done nothing.
	NextTimeline pg.Timeline `json:"next_timeline,omitempty"`
	// Psql is sent only by ram 0.2 and earlier, and is ignored.
	Psql   string       `json:"psql,omitempty"`
	Branch StagedBranch `json:"branch,omitzero"`
	// History is that of a promoted copy.
	History pg.TimelineHistory `json:"history,omitzero"`
	// Warnings has one line for each property of the promoted data that may need an operator's action.
	Warnings string `json:"warnings,omitempty"`
}

// reserveTimeline keeps failovers from using a timeline. Zero reserves none.
func (r *Record) reserveTimeline(t pg.Timeline) error {
	if t != 0 && t <= r.Timeline {
		return fmt.Errorf("%w: timeline %d has already been assigned", ErrStale, t)
	}
	r.Timeline = max(r.Timeline, t)
	return nil
}
