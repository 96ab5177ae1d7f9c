package state

import (
	"errors"
	"fmt"
)

// TaskKind names one of the states of a Task. reconcile/DESIGN.md shows the transitions.
type TaskKind string

const (
	// TaskManage runs the server as its duty requires, and nothing else.
	TaskManage TaskKind = ""
	// TaskUpgrade carries out one stage of a major upgrade.
	TaskUpgrade TaskKind = "upgrade"
	// TaskRelease ends the management of the server.
	TaskRelease TaskKind = "release"
	// TaskFence keeps a primary stopped for a restore. The node retains its lease, and archives its last WAL.
	TaskFence TaskKind = "fence"
)

// Task is the work of an agent that takes precedence over the duty of its server. Exactly the parameters of its Kind
// are set. To change it, replace the whole value with the result of Upgrade.Task, Release.Task or Fence. The zero Task
// is TaskManage.
type Task struct {
	Kind    TaskKind     `json:"kind,omitempty"`
	Upgrade *UpgradeTask `json:"upgrade,omitempty"`
	Release *Release     `json:"release,omitempty"`
}

// Release describes the release of a server: it is restarted in place, without a guard and with a configuration that
// does not depend on ramd. From then on ramd only observes it.
type Release struct {
	// Superuser is the role as which PostgreSQL's operating system user connects on the Unix socket. It is not one of
	// ram's own roles.
	Superuser string `json:"superuser"`
	// Run is the latest run of ramctrl spec release that had started when the release was assigned. A later run retries a
	// failed release.
	Run uint64 `json:"run,omitempty"`
}

// StandbyRole is the database role with which released standbys replicate.
const StandbyRole = "standby_replication"

// Task returns TaskRelease with these parameters.
func (r Release) Task() Task { return Task{Kind: TaskRelease, Release: &r} }

// Release returns the parameters of TaskRelease, or nil. The caller must not modify them.
func (a Assignment) Release() *Release { return a.Task.Release }

// Upgrade returns the parameters of TaskUpgrade, or nil. The caller must not modify them.
func (a Assignment) Upgrade() *UpgradeTask { return a.Task.Upgrade }

// Fence returns TaskFence.
func Fence() Task { return Task{Kind: TaskFence} }

// Fenced reports whether the task is TaskFence.
func (a Assignment) Fenced() bool { return a.Task.Kind == TaskFence }

func (t Task) validate(a Assignment) error {
	if (t.Kind == TaskUpgrade) != (t.Upgrade != nil) || (t.Kind == TaskRelease) != (t.Release != nil) {
		return fmt.Errorf("the task %q must have its own parameters, and no others", t.Kind)
	}
	if t.Kind != TaskManage && a.SystemID == 0 {
		return fmt.Errorf("the task %s requires a cluster that is initialized or completely adopted", t.Kind)
	}
	switch t.Kind {
	case TaskManage, TaskRelease:
		return nil
	case TaskFence:
		if a.Duty.Kind != DutyPrimary {
			return fmt.Errorf("the task %s is not valid with the duty %s", t.Kind, a.Duty.Kind)
		}
		return nil
	case TaskUpgrade:
		return t.Upgrade.validate(a)
	}
	return fmt.Errorf("unknown task %q", t.Kind)
}

// validate returns an error unless the stage fits the assignment's duty and has only its own parameters, and the
// assigned system identifier is that of the cluster before or after pg_upgrade.
func (t *UpgradeTask) validate(a Assignment) error {
	var excluded DutyKind
	switch t.Stage {
	case UpgradeConvert:
		excluded = DutyFollow // only the primary runs pg_upgrade
	case UpgradeLink, UpgradeHold:
		excluded = DutyPrimary // the old system must not advance beyond its last checkpoint
	case UpgradeStop, UpgradeKeep, UpgradeCleanUp, UpgradeRevert:
	default:
		return fmt.Errorf("unknown upgrade stage %q", t.Stage)
	}
	switch {
	case a.Duty.Kind == excluded:
		return fmt.Errorf("the upgrade stage %s is not valid with the duty %s", t.Stage, a.Duty.Kind)
	case t.Source != "" && t.Stage != UpgradeLink, len(t.Settings) > 0 && t.Stage != UpgradeConvert:
		return fmt.Errorf("the upgrade stage %s has parameters of another stage", t.Stage)
	case !t.Involves(a.SystemID):
		return errors.New("the upgrade concerns other systems than that of the data directory")
	}
	return nil
}
