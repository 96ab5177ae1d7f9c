package reconcile

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// planInputs has what Diff reads of one node's reports. Its digest (fingerprint) goes into
// Plan.Base, so that a plan is refused when one of these values has changed since it was made
// (S10). Whatever Diff reads must therefore be here. Values that change all the time, such as
// WAL positions, sizes and ages, are here only as the conclusion that Diff draws from them.
//
// The digest covers the JSON names. Some are older than the fields' names: they stay, so that a
// plan that was saved to a file is still accepted after an upgrade of ramd.
type planInputs struct {
	Node            string
	Member          state.Member
	Reported        bool
	Reachable       bool
	RemovalTimedOut bool `json:"Lost"`
	DirState        pg.DirState
	SystemID        pg.SystemID
	Generation      uint64
	Minimums        pg.StandbyMinimum `json:"Least"`
	// Defaults is zero if the server has those of pg.DefaultStandbyMinimum or has not reported them.
	Defaults       pg.StandbyMinimum `json:",omitzero"`
	Server         pg.ServerState
	Recovery       bool
	Streaming      bool // from the upstream of its assignment
	OtherTimeline  bool `json:",omitempty"` // and not on the primary's timeline
	NotApplied     bool `json:"Behind"`     // the current assignment is not applied
	Restarting     bool // a requested restart has not happened yet
	MissingWAL     bool `json:"Outlived"` // it can neither stream nor catch up from the archive
	Settings       map[string]string
	Pending        []string // settings that need a restart
	Drift          []state.Drift
	KeptPending    []string `json:",omitempty"` // those of Pending that are kept drift
	Rejected       []string `json:",omitempty"` // settings with which PostgreSQL does not start there
	HasRejected    bool     `json:",omitempty"`
	FilesUncertain bool     `json:",omitempty"`
	Gone           bool     `json:",omitempty"` // restarts of other servers go on without it
	Slots          []string // of the primary, for which clones wait, and unused ones of a standby that was taken over
	HasLogical     bool     `json:",omitempty"` // logical slots, for which some settings stay
	MissingSlots   int      `json:",omitempty"` // logical ones that the spec declares
	SlotProblem    bool     `json:",omitempty"`
	SlotsToDrop    []string `json:",omitempty"`
	Retired        bool
	DataUnusable   bool               `json:"Unfit"`
	StreamLost     bool               `json:"Apart"`
	Diverged       bool               `json:"Ahead"`
	CaughtUp       bool               // after its data was restored from a backup
	Outdated       bool               `json:",omitempty"` // during a minor upgrade
	FinishReplay   bool               `json:",omitempty"`
	DamagedWAL     bool               `json:",omitempty"`
	DamagedAgain   bool               `json:",omitempty"`
	Expired        []string           // on the primary only: backups to delete
	Restored       bool               `json:"Placed"` // it has the data of the restore of the whole cluster
	SyncSetInForce bool               `json:"Synced"` // on the primary only: the next sync set may count alone
	HasProblem     bool               `json:"Trouble"`
	ProblemStep    state.StepKind     `json:"TroubledStep"`
	CopyUnusable   bool               `json:",omitempty"` // a copy that ramd did not make
	Copied         bool               `json:",omitempty"`
	CopyOfPrimary  bool               `json:",omitempty"`
	OutsideStandby bool               `json:",omitempty"` // it can be taken over
	Listens        *state.RamdAddress `json:",omitempty"` // only while that is not the member's address
	PromotedByHand bool               `json:",omitempty"` // and it has writes that the primary lacks
	LacksSecrets   bool               `json:",omitempty"` // of those that are being replaced
	TLSProblem     bool               `json:",omitempty"`
	Unproven       bool               `json:",omitempty"` // the other nodes wait for its certificate
	Existing       *existingInputs    `json:",omitempty"` // while the cluster has no system identifier
	Released       bool               `json:",omitempty"`
	FormerSlot     bool               `json:",omitempty"` // it replicates through another slot than its own
	InCascade      bool               `json:",omitempty"` // it goes on replicating from another standby for now
	NotTakenOver   bool               `json:",omitempty"` // its server stays when the node is removed
}

// existingInputs has what Diff reads of a server that may be taken over.
type existingInputs struct {
	Standby, Guarded, Streaming bool
	Version                     int
	Slot                        string
	Found                       *pg.ExistingServer `json:",omitempty"`
}

// fingerprint returns a digest of everything that Diff reads of the reports.
func fingerprint(rec *state.Record, o state.Observed, slots map[string][]state.Drift) string {
	d := &planner{desired: rec.Spec, rec: rec, obs: o}
	if rec.Spec != nil && rec.Primary != "" {
		d.desired = keepRemovedPrimary(rec, rec.Spec)
		d.primary = primaryNode(rec, d.desired)
	}
	list := make([]planInputs, 0, len(o.Nodes))
	for _, name := range slices.Sorted(maps.Keys(o.Nodes)) {
		list = append(list, planInputsOf(name, d, slots[name]))
	}
	raft := slices.Clone(o.Raft)
	slices.SortFunc(raft, func(a, b state.RaftMember) int { return strings.Compare(a.Name, b.Name) })
	hash := sha256.New()
	encoder := json.NewEncoder(hash)
	if err := encoder.Encode(struct {
		Nodes []planInputs
		Raft  []state.RaftMember
	}{list, raft}); err != nil {
		panic("reconcile: plan inputs always encode: " + err.Error())
	}
	return "sha256:" + hex.EncodeToString(hash.Sum(nil))
}

func planInputsOf(name string, d *planner, slots []state.Drift) planInputs {
	o, rec := d.obs, d.rec
	v, current := o.Nodes[name], rec.Assignments[name]
	r := v.Report
	in := planInputs{
		Node: name, Member: rec.Members[name], Reported: v.Reported, Reachable: v.Reachable, RemovalTimedOut: removalTimedOut(v),
		DirState: r.Data.State, SystemID: r.Data.SystemID, Generation: r.Data.Generation, Minimums: r.Data.StandbyMinimum,
		Server: r.Server.State, Recovery: r.Server.Recovery, Streaming: v.StreamingFrom(current.Upstream),
		NotApplied: r.WrittenSerial < current.Serial || r.LoadedSerial < current.Serial || r.AppliedSerial < current.Serial,
		Restarting: r.StartedSerial < current.Restart, MissingWAL: MissingWAL(name, v, o.Nodes[rec.Primary]) && !d.canCatchUpFromArchive(v),
		Pending: slices.Concat(r.Server.PendingRestart), Drift: slices.Concat(r.Drift, slots), Retired: r.Retired,
		Settings: map[string]string{},
	}
	if name == d.primary.Name {
		in.SyncSetInForce = !rec.Sync.InForceAlone() && d.syncSetInForce(current, rec.Sync.Target())
	} else {
		in.Diverged, in.Gone = d.diverged(name), d.isGone(name)
		in.OtherTimeline = in.Streaming && !d.streamsOnTimeline(name)
		in.InCascade = d.catchesUpInCascade(name)
		in.FinishReplay = d.mustFinishReplay(name)
		in.DamagedWAL, in.DamagedAgain = hasDamagedWAL(v, current), damagedAgain(v, current)
		in.CaughtUp = current.CatchingUp && d.caughtUp(name)
	}
	in.Released, in.NotTakenOver = r.ReleasedTo != "", current.Role != "" && d.notTakenOver(name)
	in.PromotedByHand, in.LacksSecrets = r.PromotedByHand != nil, secrets.Lags(rec, r)
	in.TLSProblem, in.Unproven = r.TLSProblem != "", current.TLS == state.TLSOffered && !r.TLSVerified
	for _, x := range r.KeptDrift {
		if slices.Contains(in.Pending, x.Name) {
			in.KeptPending = append(in.KeptPending, x.Name)
		}
	}
	in.StreamLost = d.streamLost(name)
	in.DataUnusable = r.Data.Rewinding || r.Problem != nil && r.Problem.Impossible
	for _, setting := range append([]string{pgconf.SyncNamesSetting, pgconf.PortSetting}, pgconf.HotStandbyMinimums...) {
		in.Settings[setting] = r.Server.Settings[setting]
	}
	if reported := r.Server.Defaults; d.desired == nil || reported != pg.DefaultStandbyMinimum(d.major()) {
		in.Defaults = reported
	}
	if listens := r.Server.Settings[pgconf.ListenSetting]; listens != current.Server.Host {
		in.Settings[pgconf.ListenSetting] = listens
	}
	if r.Listens != (state.RamdAddress{}) && r.Listens != in.Member.Address() {
		in.Listens = &r.Listens
	}
	if d.desired != nil && r.Data.State == pg.DirCluster && (current.Role == "" || r.Data.Copied) {
		in.Copied, in.CopyOfPrimary = r.Data.Copied, r.Data.Copied && r.Data.WasPrimary()
		in.CopyUnusable, in.OutsideStandby = d.unusableCopy(r.Data) != "", current.Role == "" && d.isOutsideStandby(r)
	}
	in.Outdated = rec.ActiveOperation(minorupgrade.Name) != nil && r.Server.Programs.Outdated()
	in.Restored = rec.PlanningBlocker() != nil && r.Data.Generation >= rec.MinGeneration
	if name == rec.Primary {
		in.Expired = d.expiredBackups()
	}
	for _, s := range r.Server.Slots {
		if name == rec.Primary || current.TakeOver != nil && !s.Active {
			in.Slots = append(in.Slots, s.Name)
		}
	}
	in.HasLogical, in.SlotsToDrop = len(r.Server.LogicalSlots) > 0, d.slotsToDrop(current)
	in.MissingSlots, in.SlotProblem = len(current.MissingLogicalSlots(r.Server)), r.SlotProblem != ""
	if r.Rejected != nil {
		in.HasRejected, in.Rejected = true, r.Rejected.Names
	}
	in.FilesUncertain = current.Role == state.RoleStandby && filesUncertain(v, current)
	if rec.SystemID == 0 && r.Data.State == pg.DirCluster {
		in.Existing = &existingInputs{
			Standby: r.Data.Standby, Guarded: r.Server.Guarded, Streaming: r.Server.Receiver.Streaming(), Version: r.Data.Version,
			Slot: slotOf(r.Server), Found: o.HostChecks[name].Existing,
		}
	}
	in.FormerSlot = current.TakeOver != nil && r.Server.Receiver.Streaming() && r.Server.Receiver.Slot != pg.SlotName(name)
	if r.Problem != nil {
		in.HasProblem, in.ProblemStep = true, r.Problem.Step
	}
	return in
}
