package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// System is the cluster on one major version of PostgreSQL. pg_upgrade creates a system with a new identifier.
type System struct {
	Version int `json:"version"`
	// BinDir is postgres.bin_dir; empty for the default directory of the version.
	BinDir string `json:"bin_dir,omitempty"`
	// ID is zero until pg_upgrade has created the system.
	ID pg.SystemID `json:"id,omitempty"`
}

// SystemOf returns the system that a spec describes, without an identifier.
func SystemOf(c *spec.Cluster) System {
	return System{Version: c.Postgres.Version, BinDir: c.Postgres.BinDir}
}

// Spec returns c as it applies to the system. If c has another version, the result is a copy with the system's Version
// and BinDir. The copy omits parameters that are unknown or have an invalid value in that version, including those of
// roles and databases, and the options of publications that it lacks.
func (s System) Spec(c *spec.Cluster) *spec.Cluster {
	if c.Postgres.Version == s.Version {
		return c
	}
	supported := func(parameters map[string]string) map[string]string {
		parameters = maps.Clone(parameters)
		maps.DeleteFunc(parameters, func(name, value string) bool {
			if strings.Contains(name, ".") || strings.EqualFold(name, "role") {
				return false // pg_settings lacks these parameters, so they cannot be checked
			}
			setting, known := pg.LookupSetting(name, s.Version)
			return !known || setting.Check(value) != nil
		})
		return parameters
	}
	out := *c
	out.Postgres.Version = s.Version
	out.Postgres.BinDir = s.BinDir
	out.Postgres.Parameters = supported(c.Postgres.Parameters)
	out.Nodes = slices.Clone(c.Nodes)
	for i, n := range out.Nodes {
		out.Nodes[i].Parameters = supported(n.Parameters)
	}
	out.Roles = mapped(c.Roles, func(r spec.Role) spec.Role {
		r.Parameters = supported(r.Parameters)
		return r
	})
	out.Databases = mapped(c.Databases, func(db spec.Database) spec.Database {
		db.Parameters = supported(db.Parameters)
		db.RoleSettings = mapped(db.RoleSettings, func(r spec.RoleSettings) spec.RoleSettings {
			r.Parameters = supported(r.Parameters)
			return r
		})
		db.Publications = mapped(db.Publications, func(p spec.Publication) spec.Publication {
			p.GeneratedColumns = p.GeneratedColumns && s.Version >= spec.GeneratedColumnsVersion
			return p
		})
		return db
	})
	return &out
}

// Upgrade is a major upgrade, from the acceptance of a spec with a higher postgres.version until no node has data of
// the other system. Record.SystemID shows which of the two systems is the cluster. reconcile/operation/majorupgrade
// makes all decisions.
type Upgrade struct {
	// From and To are the only systems whose data directories ram touches during the upgrade (S6).
	From System `json:"from"`
	To   System `json:"to"`
	// Check is the ID of the UpgradeCheck that every data node is requested to run; empty for none. It was requested at
	// CheckedAt.
	Check     string    `json:"check,omitempty"`
	CheckedAt time.Time `json:"checked_at,omitzero"`
	// Pause is the write pause that the latest rehearsal predicts.
	Pause time.Duration `json:"pause_ns,omitempty"`
	// Suspects are the objects that it has found. They become Record.Repairs at the switch to the new system.
	Suspects []pg.Suspect `json:"suspects,omitempty"`
	// Attempt identifies one attempt to convert the data. It is zero until the primary is assigned to stop.
	Attempt uint64 `json:"attempt,omitempty"`
	// Checkpoint is the shutdown checkpoint of the old primary; zero until it has stopped. Timeline is the highest
	// timeline of the old system.
	Checkpoint pg.LSN      `json:"checkpoint,omitempty"`
	Timeline   pg.Timeline `json:"timeline,omitempty"`
	// Fallback is the standby that stays on the old version until the upgrade is finalized; empty for none.
	Fallback string `json:"fallback,omitempty"`
	// StoppedAt is when writes on the old version stopped.
	StoppedAt time.Time `json:"stopped_at,omitzero"`
	// Stage is the stage, outside the write pause, of the nodes that are assigned to Record.SystemID: UpgradeKeep,
	// UpgradeCleanUp or UpgradeRevert. It is empty while they have no task.
	Stage UpgradeStage `json:"stage,omitempty"`
	// Halted is why the upgrade was rolled back. While it is set, the cluster runs the system From, although the spec
	// has the version of To.
	Halted string `json:"halted,omitempty"`
}

// DescribeHalt describes a halted upgrade and the operator's choices.
func (u Upgrade) DescribeHalt() string {
	return fmt.Sprintf("%s; set postgres.version back to %d, or run ramctrl upgrade retry", u.Halted, u.From.Version)
}

// UpgradeStage is the part of a major upgrade that a node is assigned.
type UpgradeStage string

const (
	// UpgradeConvert shuts the primary down and runs pg_upgrade. The new server is not started.
	UpgradeConvert UpgradeStage = "convert"
	// UpgradeStop stops the server and keeps it stopped. A standby of the old system first replays the checkpoint.
	UpgradeStop UpgradeStage = "stop"
	// UpgradeLink is UpgradeStop, after which a standby builds its new data directory. The new server is not started.
	UpgradeLink UpgradeStage = "link"
	// UpgradeHold runs a standby of the old system without an upstream.
	UpgradeHold UpgradeStage = "hold"
	// UpgradeKeep runs the new system as usual, and keeps the old directory and the bundle.
	UpgradeKeep UpgradeStage = "keep"
	// UpgradeCleanUp runs the new system as usual, and removes the old directory and the bundle.
	UpgradeCleanUp UpgradeStage = "clean-up"
	// UpgradeRevert returns to the old system and runs it as usual.
	UpgradeRevert UpgradeStage = "revert"
)

// UpgradeTask is a node's part in a major upgrade. The other fields of its assignment describe the new system in
// UpgradeKeep and UpgradeCleanUp, and in UpgradeStop once the cluster has switched to it. Otherwise they describe the
// old system.
type UpgradeTask struct {
	Stage UpgradeStage `json:"stage"`
	// Attempt, From, To and Checkpoint are as in Upgrade.
	Attempt    uint64 `json:"attempt"`
	From       System `json:"from"`
	To         System `json:"to"`
	Checkpoint pg.LSN `json:"checkpoint,omitempty"`
	// Source is set in UpgradeLink. It is the node whose ramd provides the bundle, from which a standby builds its new
	// data directory.
	Source string `json:"source,omitempty"`
	// Settings are Config.Settings for the new version, in UpgradeConvert.
	Settings map[string]string `json:"settings,omitempty"`
	// Slots are the logical slots that pg_upgrade has discarded. They are set only for the first start of the new
	// primary, which creates them before it accepts writes.
	Slots []pg.SlotDefinition `json:"slots,omitempty"`
}

// MissingSlots returns those of Slots that a server is not known to have. t may be nil.
func (t *UpgradeTask) MissingSlots(s pg.Server) []pg.SlotDefinition {
	if t == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(t.Slots), func(want pg.SlotDefinition) bool {
		_, found := s.LogicalSlot(want.Name)
		return found
	})
}

// Task returns the task of a stage, without Source and Settings. It returns TaskManage if u is nil or
// the stage is empty.
func (u *Upgrade) Task(stage UpgradeStage) Task {
	if u == nil || stage == "" {
		return Task{}
	}
	task := UpgradeTask{Stage: stage, Attempt: u.Attempt, From: u.From, To: u.To, Checkpoint: u.Checkpoint}
	return Task{Kind: TaskUpgrade, Upgrade: &task}
}

// Involves reports whether id identifies one of the two systems. t may be nil.
func (t *UpgradeTask) Involves(id pg.SystemID) bool {
	if t == nil || id == 0 {
		return false
	}
	return id == t.From.ID || id == t.To.ID
}

// Interrupts reports whether t cancels the conversion that was begun for an earlier task. Either task may be nil.
func (t *UpgradeTask) Interrupts(earlier *UpgradeTask) bool {
	if earlier == nil {
		return false
	}
	converts := earlier.Stage == UpgradeConvert || earlier.Stage == UpgradeLink
	if !converts {
		return false
	}
	continues := t != nil && t.Stage == earlier.Stage && t.Source == earlier.Source
	return !continues
}

// UpgradeCheck is the result of checking on one host whether the cluster can be upgraded. On the primary it includes a
// rehearsal: the upgrade of a copy of the schema.
type UpgradeCheck struct {
	// ID is chosen by the requester. Version is the target version.
	ID      string `json:"id"`
	Version int    `json:"version"`
	// Running describes the current activity. It is empty when the check has finished.
	Running string `json:"running,omitempty"`
	// Problems prevent the upgrade, and Warnings do not. Each ends with the next action.
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// Pause is the predicted write pause of the cluster; zero unless a rehearsal has succeeded.
	Pause time.Duration `json:"pause_ns,omitempty"`
	// Suspects are the objects that may be wrong after the upgrade. Warnings describes them too.
	Suspects []pg.Suspect `json:"suspects,omitempty"`
}

// Redacted returns a copy of the check without sensitive values, or nil for nil. The messages quote PostgreSQL.
func (c *UpgradeCheck) Redacted(r *spec.Redactor) *UpgradeCheck {
	return edited(c, func(c *UpgradeCheck) {
		c.Problems = mapped(c.Problems, r.Redact)
		c.Warnings = mapped(c.Warnings, r.Redact)
		c.Suspects = mapped(c.Suspects, func(s pg.Suspect) pg.Suspect {
			s.Detail = r.Redact(s.Detail)
			return s
		})
	})
}

// SetUpgrade replaces Record.Upgrade.
type SetUpgrade struct {
	// Upgrade is nil when the upgrade has ended.
	Upgrade *Upgrade `json:"upgrade,omitempty"`
	// Switch is the identifier of the system that the cluster runs from now on, Upgrade.From or Upgrade.To. Zero keeps
	// the current system.
	Switch pg.SystemID `json:"switch,omitempty"`
}

// System returns the system that the cluster runs. During a major upgrade it can differ from that of the spec. It is
// zero before the first spec.
func (r *Record) System() System {
	switch u := r.Upgrade; {
	case u != nil && u.From.ID == r.SystemID:
		return u.From
	case r.Spec == nil:
		return System{}
	}
	return System{Version: r.Spec.Postgres.Version, BinDir: r.Spec.Postgres.BinDir, ID: r.SystemID}
}

// Upgraded reports whether an upgrade is in progress and the cluster has moved to its new system.
func (r *Record) Upgraded() bool { return r.Upgrade != nil && r.Upgrade.To.ID == r.SystemID }

// OnOldVersion reports whether a data node is still assigned the old system, after the cluster has moved to the new
// one. Only the upgrade plans for such a node, and it is neither synchronous nor a candidate in a failover.
func (r *Record) OnOldVersion(node string) bool {
	return r.Upgraded() && r.Assignments[node].SystemID == r.Upgrade.From.ID && r.Assignments[node].Role() != ""
}

// RunningSpec returns c as it applies to the system that the cluster runs; see System.Spec.
func (r *Record) RunningSpec(c *spec.Cluster) *spec.Cluster {
	if r.SystemID == 0 || r.Spec == nil {
		return c
	}
	return r.System().Spec(c)
}

// UpgradeFor returns the value that Record.Upgrade would have after the spec next is accepted. next may be r.Spec.
func (r *Record) UpgradeFor(next *spec.Cluster) *Upgrade {
	switch u := r.Upgrade; {
	case u != nil && u.Halted == "":
		return u
	case u != nil && u.To.Version == next.Postgres.Version:
		// A halted upgrade stays halted while the spec has its version. Otherwise every revision would repeat it.
		return u
	case r.SystemID != 0 && r.Spec != nil && next.Postgres.Version > r.System().Version:
		return &Upgrade{From: r.System(), To: SystemOf(next)}
	}
	return nil
}

// UpgradeTask returns the task of the nodes that are assigned to Record.SystemID.
func (r *Record) UpgradeTask() Task {
	if r.Upgrade == nil {
		return Task{}
	}
	return r.Upgrade.Task(r.Upgrade.Stage)
}

// RemovedDuringUpgrade returns the name of a node that the spec next would remove during the write pause of an upgrade,
// or an empty string. Such a spec is rejected, because commits may depend on the node and the sync set cannot change
// until writes resume.
func (r *Record) RemovedDuringUpgrade(next *spec.Cluster) string {
	inWritePause := r.Upgrade != nil && r.Upgrade.Attempt != 0 && r.LockedBy(LockServers) != nil
	if !inWritePause {
		return ""
	}
	for _, n := range r.Spec.Nodes {
		if _, stays := next.Node(n.Name); !stays {
			return n.Name
		}
	}
	return ""
}

// acceptVersion records the upgrade that the next spec implies. The plan has checked the same rules, but the cluster
// may have moved to the new system since.
func (r *Record) acceptVersion(next *spec.Cluster) error {
	running := r.System().Version
	downgrades := r.SystemID != 0 && next.Postgres.Version < running
	changesBeforeCleanUp := r.Upgraded() && next.Postgres.Version != running
	if downgrades || changesBeforeCleanUp {
		return fmt.Errorf("%w: the cluster has been upgraded to PostgreSQL %d", ErrStale, running)
	}
	if node := r.RemovedDuringUpgrade(next); node != "" {
		return fmt.Errorf("%w: node %s takes part in a major upgrade", ErrStale, node)
	}
	r.Upgrade = r.UpgradeFor(next)
	return nil
}

// setUpgrade implements SetUpgrade, which may be nil. An upgrade can end only if the cluster runs the version in the
// spec, and can switch to its new system only while the spec still has that version.
func (r *Record) setUpgrade(cmd *SetUpgrade) error {
	if cmd == nil {
		return nil
	}
	switch u := cmd.Upgrade; {
	case u == nil && r.System().Version != r.Spec.Postgres.Version:
		return fmt.Errorf("%w: the spec has PostgreSQL %d", ErrStale, r.Spec.Postgres.Version)
	case cmd.Switch == 0:
	case u != nil && cmd.Switch == u.To.ID && u.To.Version == r.Spec.Postgres.Version:
		r.SystemID = u.To.ID
		r.Timeline = 1 // pg_upgrade begins a new history
		// The parameters that the old version lacked are yet to be applied. They would otherwise count as drift.
		r.PendingObjects = spec.PendingObjects(u.From.Spec(r.Spec), r.Spec, r.PendingObjects)
	case u != nil && cmd.Switch == u.From.ID:
		r.SystemID = u.From.ID
		r.Timeline = u.Timeline
	default:
		return fmt.Errorf("%w: system %s is not part of the upgrade to the version in the spec", ErrStale, cmd.Switch)
	}
	if cmd.Switch != 0 {
		r.switchRepairs(*cmd.Upgrade)
	}
	r.Upgrade = cmd.Upgrade
	return nil
}
