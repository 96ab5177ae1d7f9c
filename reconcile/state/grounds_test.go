package state

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// groundsCase is a cluster state, and a change that its grounds admit. Each defect must make Transition reject it.
type groundsCase struct {
	rec     Record
	change  StateChange
	defects map[string]func(*Record, *StateChange) // by a part of the error
}

func TestEachRequirementOfTheGroundsIsChecked(t *testing.T) {
	for name, build := range map[promotion.Grounds]func() groundsCase{
		NoData: noDataCase, ExistingPrimary: existingPrimaryCase, StagedCopy: stagedCopyCase, RestoredData: restoredDataCase,
		ConvertedData: convertedDataCase, UnusedSystem: unusedSystemCase, FallbackData: fallbackDataCase,
	} {
		t.Run(string(name), func(t *testing.T) {
			valid := build()
			if err := checkGrounds(&valid.rec, valid.change); err != nil {
				t.Fatal(err)
			}
			valid.defects["no grounds"] = func(_ *Record, c *StateChange) {
				if c.Reset != nil {
					c.Reset.Grounds = ""
				} else {
					c.GrantPrimary.Grounds = ""
				}
			}
			for want, inject := range valid.defects {
				c := build()
				inject(&c.rec, &c.change)
				_, err := Transition(&c.rec, Command{Operate: &c.change})
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error with %q", err, want)
				}
			}
		})
	}
}

func checkGrounds(rec *Record, change StateChange) error {
	if grant := change.GrantPrimary; grant != nil {
		return admitOnGrounds(grant.Node, grant.Grounds, rec.grantRequirements(change))
	}
	return admitOnGrounds(change.Reset.Primary, change.Reset.Grounds, rec.resetRequirements(change))
}

// The system identifiers of the cases.
const (
	oldSystem = 15
	newSystem = 18
)

func formedRecord() Record {
	return Record{
		Format: RecordFormat, Cluster: "test", ClusterID: "1", Spec: spec.NewCluster("test"),
		Members: map[string]Member{"a": {Name: "a"}, "b": {Name: "b"}, "c": {Name: "c"}},
	}
}

// withWritesStopped returns a cluster with the primary a, in which an operation has stopped writes.
func withWritesStopped(kind OperationKind, cancel bool) Record {
	rec := formedRecord()
	rec.SystemID = oldSystem
	rec.Primary = "a"
	rec.MinGeneration = 2
	rec.Operations = []Operation{{ID: 7, Kind: kind, Phase: Phase{Name: "offline", Locks: WholeCluster, Cancel: cancel}}}
	return rec
}

func noDataCase() groundsCase {
	return groundsCase{
		rec: formedRecord(),
		change: StateChange{
			GrantPrimary: &GrantPrimary{Node: "a", Term: 1, Grounds: NoData},
			Assignments:  []Assignment{{Node: "a", Serial: 1, Duty: Primary{}.Duty()}},
		},
		defects: map[string]func(*Record, *StateChange){
			"has data":     func(r *Record, _ *StateChange) { r.SystemID = oldSystem },
			"adopts":       func(r *Record, _ *StateChange) { r.Spec = existingPrimaryCase().rec.Spec },
			"not assigned": func(_ *Record, c *StateChange) { c.Assignments = nil },
		},
	}
}

func existingPrimaryCase() groundsCase {
	rec := formedRecord()
	rec.Spec.Bootstrap = &spec.Bootstrap{Existing: &spec.Existing{SystemIdentifier: "15"}}
	evidence := DataEvidence{SystemID: oldSystem, Primary: true}
	return groundsCase{
		rec:    rec,
		change: StateChange{GrantPrimary: &GrantPrimary{Node: "a", Term: 1, Grounds: ExistingPrimary, Evidence: evidence}},
		defects: map[string]func(*Record, *StateChange){
			"has data":          func(r *Record, _ *StateChange) { r.SystemID = oldSystem },
			"not have the":      func(_ *Record, c *StateChange) { c.GrantPrimary.Evidence.SystemID = newSystem },
			"data of a standby": func(_ *Record, c *StateChange) { c.GrantPrimary.Evidence.Primary = false },
		},
	}
}

func stagedCopyCase() groundsCase {
	return groundsCase{
		rec: withWritesStopped(RestoreOperation, true),
		change: StateChange{
			Reset:       &ResetCluster{Primary: "b", MinGeneration: 3, Grounds: StagedCopy, Evidence: DataEvidence{Staged: 7}},
			Assignments: []Assignment{{Node: "b", Serial: 1, Duty: Primary{}.Duty(), Task: Fence()}},
		},
		defects: map[string]func(*Record, *StateChange){
			"no restore has":    func(r *Record, _ *StateChange) { r.Operations[0].Phase.Locks = Locks{} },
			"already committed": func(r *Record, _ *StateChange) { r.Operations[0].Phase.Cancel = false },
			"not staged":        func(_ *Record, c *StateChange) { c.Reset.Evidence.Staged = 6 },
			"remain usable":     func(_ *Record, c *StateChange) { c.Reset.MinGeneration = 2 },
			"could start":       func(_ *Record, c *StateChange) { c.Assignments[0].Task = Task{} },
		},
	}
}

func restoredDataCase() groundsCase {
	evidence := DataEvidence{SystemID: oldSystem, Generation: 2}
	return groundsCase{
		rec:    withWritesStopped(RestoreOperation, false),
		change: StateChange{Reset: &ResetCluster{Primary: "a", MinGeneration: 2, Grounds: RestoredData, Evidence: evidence}},
		defects: map[string]func(*Record, *StateChange){
			"no restore has":     func(r *Record, _ *StateChange) { r.Operations = nil },
			"is not committed":   func(r *Record, _ *StateChange) { r.Operations[0].Phase.Cancel = true },
			"to this node":       func(_ *Record, c *StateChange) { c.Reset.Primary = "b" },
			"before the restore": func(_ *Record, c *StateChange) { c.Reset.Evidence.Generation = 1 },
			"which data":         func(_ *Record, c *StateChange) { c.Reset.MinGeneration = 1 },
		},
	}
}

// upgradeCase returns a switch to the system target by the primary a, which has converted its data.
func upgradeCase(grounds promotion.Grounds, target System) groundsCase {
	rec := withWritesStopped("major-upgrade", false)
	rec.Upgrade = &Upgrade{From: System{ID: oldSystem}, To: System{ID: newSystem}, Attempt: 3, Checkpoint: 100, Fallback: "c"}
	if target.ID == oldSystem {
		rec.SystemID = newSystem
	}
	evidence := DataEvidence{SystemID: newSystem, Stopped: true, Upgrade: pg.LocalUpgrade{Attempt: 3, Progress: pg.UpgradeConverted}}
	return groundsCase{rec: rec, change: StateChange{
		Upgrade: &SetUpgrade{Upgrade: rec.Upgrade, Switch: target.ID},
		Reset:   &ResetCluster{Primary: "a", Grounds: grounds, Evidence: evidence},
	}}
}

func convertedDataCase() groundsCase {
	c := upgradeCase(ConvertedData, System{ID: newSystem})
	c.defects = map[string]func(*Record, *StateChange){
		"no major upgrade":  func(r *Record, _ *StateChange) { r.Operations = nil },
		"does not switch":   func(r *Record, _ *StateChange) { r.SystemID = newSystem },
		"not the primary":   func(_ *Record, c *StateChange) { c.Reset.Primary = "b" },
		"shut down cleanly": func(r *Record, _ *StateChange) { r.Upgrade.Checkpoint = 0 },
		"not converted":     func(_ *Record, c *StateChange) { c.Reset.Evidence.Upgrade.Attempt = 2 },
	}
	return c
}

func unusedSystemCase() groundsCase {
	c := upgradeCase(UnusedSystem, System{ID: oldSystem})
	c.defects = map[string]func(*Record, *StateChange){
		"does not return": func(_ *Record, c *StateChange) { c.Upgrade.Switch = newSystem },
		"not the primary": func(_ *Record, c *StateChange) { c.Reset.Primary = "b" },
		"accepted writes": func(_ *Record, c *StateChange) { c.Reset.Evidence.Upgrade.Started = true },
		"may still start": func(_ *Record, c *StateChange) { c.Reset.Evidence.Stopped = false },
	}
	return c
}

func fallbackDataCase() groundsCase {
	c := upgradeCase(FallbackData, System{ID: oldSystem})
	c.rec.Primary = ""
	c.rec.Failover = &Failover{OldPrimary: "a"}
	c.rec.Sync = SyncState{Current: SyncSet{K: 1, Members: []string{"b"}}}
	reset := c.change.Reset
	reset.Primary = "c"
	reset.Evidence = DataEvidence{SystemID: oldSystem, ReplayLSN: 101}
	reset.Fence = &FenceEvidence{Input: FailoverInput{OldPrimary: OldPrimary{LeaseExpired: true}}, ConfirmedStopped: true}
	c.defects = map[string]func(*Record, *StateChange){
		"not the fallback": func(_ *Record, c *StateChange) { c.Reset.Primary = "b" },
		"lacks WAL":        func(_ *Record, c *StateChange) { c.Reset.Evidence.ReplayLSN = 100 },
		"may still commit": func(_ *Record, c *StateChange) { c.Reset.Fence.ConfirmedStopped = false },
		"previous primary": func(_ *Record, c *StateChange) { c.Reset.Fence = nil },
	}
	return c
}
