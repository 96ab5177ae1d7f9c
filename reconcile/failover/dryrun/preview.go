package dryrun

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// PreviewFormat is the version of Preview's JSON form.
const PreviewFormat = 1

// LongTransaction is the age at which a transaction that would be rolled back causes a warning. Applications are
// unlikely to simply retry such a transaction.
const LongTransaction = time.Minute

// Preview is the result of a dry run of a failover or switchover.
type Preview struct {
	Format int                `json:"format"`
	Kind   state.FailoverKind `json:"kind"`
	Term   uint64             `json:"term"`
	// At is when a scheduled switchover begins; zero for one that begins now.
	At time.Time `json:"at,omitzero"`
	// InProgress is set if a failover is in progress already, and would only be changed.
	InProgress bool `json:"in_progress,omitempty"`
	// Primary is the node that is replaced. To is the node that would probably become the
	// primary; empty for none.
	Primary string `json:"primary"`
	To      string `json:"to"`
	// Site is the site that would become active; empty if the active site stays the same.
	Site string `json:"site,omitempty"`
	// Reason is the reason for choosing To.
	Reason string `json:"reason,omitempty"`
	// Clients describes the effect on clients.
	Clients string        `json:"clients,omitempty"`
	Nodes   []PreviewNode `json:"nodes"`
	// Rejections are the reasons not to begin, each with the next action.
	Rejections state.Reasons `json:"rejections"`
	Warnings   []string      `json:"warnings"`
	// Loss describes the acknowledged writes that may be lost; nil for none.
	Loss *Loss `json:"loss,omitempty"`
	// LostState lists other state that only the old primary has. PreviewOf omits it, because it requires querying
	// the primary.
	LostState []LostState `json:"lost_state,omitempty"`
}

// Rejected reports whether the failover or switchover would be rejected.
func (p Preview) Rejected() bool { return len(p.Rejections) > 0 }

// PreviewNode is one data node other than the primary.
type PreviewNode struct {
	Node string `json:"node"`
	LSN  pg.LSN `json:"lsn,omitempty"`
	// Lag is the WAL, in bytes, between this node and the last known position of the primary.
	Lag    int64 `json:"lag_bytes"`
	Chosen bool  `json:"chosen,omitempty"`
	// Note is the reason why the node would or would not be chosen.
	Note string `json:"note"`
}

// Loss is the possible data loss of a failover, as far as it is known.
type Loss struct {
	// Bytes is the WAL that other servers are known to have and the new primary lacks.
	Bytes int64 `json:"bytes"`
	// AtMost is set if no more than Bytes can be lost. Unknown is set if the old primary's last WAL position is
	// unknown, in which case Bytes is meaningless.
	AtMost  bool   `json:"at_most"`
	Unknown bool   `json:"unknown,omitempty"`
	Text    string `json:"text"`
}

// PreviewOf predicts the outcome of BeginRequested. It rejects requests that are invalid, or that would leave the
// cluster with no primary or with two. An empty target selects the best candidate.
func PreviewOf(rec *state.Record, obs state.Observed, kind state.FailoverKind, target string, consent failover.Consent) Preview {
	consent = consent.WithStored(rec.Failover)
	p := previewer{
		rec: rec, obs: obs, target: target, acceptLoss: consent.Loss, oldPrimaryStopped: consent.OldPrimaryStopped,
		acceptUnfit: consent.Unfit,
		Preview: Preview{
			Format: PreviewFormat, Kind: kind, Term: rec.Term, InProgress: rec.Failover != nil, Primary: rec.Primary,
			Site: consent.Site, Nodes: []PreviewNode{}, Rejections: state.Reasons{}, Warnings: []string{},
		},
	}
	if rec.Failover != nil {
		p.Primary = rec.Failover.OldPrimary
	}
	for _, check := range []func(){p.checkCluster, p.checkKind, p.checkSite, p.checkTarget} {
		check()
		if p.Rejected() {
			return p.Preview
		}
	}
	p.predict()
	p.checkOngoingWork()
	return p.Preview
}

// previewer holds the state of one call of PreviewOf.
type previewer struct {
	Preview

	rec               *state.Record
	obs               state.Observed
	target            string
	acceptLoss        bool
	oldPrimaryStopped bool
	acceptUnfit       bool
}

func (p *previewer) warn(format string, args ...any) {
	p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
}

func (p *previewer) checkCluster() {
	switch conflict, locked := errors.AsType[*state.Conflict](p.rec.Admit(state.ToFailOver)); {
	case p.rec.Spec == nil || p.rec.SystemID == 0 || p.Primary == "":
		p.Rejections.Add(state.CodeNoPrimary, "the cluster has no primary yet: ramctrl plan shows what it waits for")
	case p.rec.Releasing():
		p.Rejections.Add(state.CodeReleased, "%s", failover.ManualPromotionHint(p.rec, p.obs))
	case locked:
		p.Rejections = append(p.Rejections, conflict.Reason)
	}
}

// checkKind checks whether the state of the cluster permits the requested kind of change. It also warns of storage
// faults on the standbys, of role settings under which a failover can lose commits, of a reserved host, and of a run
// in progress.
func (p *previewer) checkKind() {
	current := p.rec.Failover
	primary := p.obs.Nodes[p.Primary]
	switchover := p.Kind == state.KindSwitchover
	primaryAcceptsWrites := primary.Running() && !primary.Report.Server.Recovery
	switch {
	case switchover && current != nil:
		p.Rejections.Add(state.CodeFailoverInProgress, "a %s is already in progress (term %d): wait until it is "+
			"complete (ramctrl status), or intervene with ramctrl failover", current.Kind, p.rec.Term)
	case switchover && !primary.Running():
		p.Rejections.Add(state.CodePrimaryUnreachable,
			"the primary %s does not respond, but a switchover needs it: use ramctrl failover instead", p.Primary)
	case switchover && p.acceptLoss:
		p.Rejections.Add(state.CodeInvalidRequest, "a switchover loses no data: omit --accept-data-loss")
	case !switchover && current != nil && !p.changes(*current):
		p.Rejections.Add(state.CodeFailoverInProgress, "a %s is already in progress (term %d), and only --to, "+
			"--accept-data-loss or --old-primary-stopped would change it: ramctrl status shows what it waits for",
			current.Kind, p.rec.Term)
	case !switchover && current == nil && primaryAcceptsWrites:
		p.warn("node %s is healthy and accepts writes: ramctrl switchover would shut it down cleanly first", p.Primary)
	}
	for _, n := range p.rec.DataNodes() {
		if fault, _ := p.obs.Nodes[n.Name].Report.StorageFault(); fault != "" && n.Name != p.Primary {
			p.warn("node %s: %s", n.Name, fault)
		}
	}
	if d := primary.Report.Diagnostics; d != nil && p.Kind == state.KindFailover {
		for _, o := range pgconf.Overrides(p.rec.Spec, d.RoleSettings) {
			if o.Unsafe != "" {
				p.warn("%s", o.Describe())
			}
		}
	}
	if p.rec.ReservedForOther(p.Primary) {
		p.warn("%s", p.rec.Reservation)
	}
	if run := p.rec.Run; run != nil && p.Kind == state.KindSwitchover {
		p.warn("run %d is in progress and continues under the new primary", run.ID)
	}
}

// changes reports whether the request would change the failover that is in progress.
func (p *previewer) changes(current state.Failover) bool {
	newTarget := p.target != "" && p.target != current.Target
	newConsent := p.acceptLoss != current.AcceptLoss || p.oldPrimaryStopped != current.OldPrimaryStopped
	becomesFailover := current.Kind == state.KindSwitchover
	return newTarget || newConsent || becomesFailover
}

// checkTarget checks the node that the operator requested.
func (p *previewer) checkTarget() {
	if p.target == "" {
		return
	}
	if p.target == p.Primary && failover.Expect(p.rec, p.obs, p.Kind, p.target, p.acceptLoss).KeepsDisputedPrimary() {
		return // such a primary is not restarted automatically
	}
	view := p.obs.Nodes[p.target]
	if rejection := p.invalidTarget(); rejection != "" {
		p.Rejections.Add(state.CodeTargetIneligible, "%s", rejection)
	} else if reason := failover.PromiseBlocker(p.rec, p.obs, p.Kind, p.target); reason != "" && !p.isUsablePreviousPrimary(view) {
		p.Rejections.Add(state.CodeTargetIneligible, "node %s cannot become the primary: %s; see ramctrl status", p.target, reason)
	} else if view.Report.Server.ReplayStuck() && p.Kind == state.KindSwitchover {
		p.rejectStuck(p.target)
	}
}

// rejectStuck rejects a switchover to a node whose replay is stuck. Clients would wait for its restart.
func (p *previewer) rejectStuck(node string) {
	p.Rejections.Add(state.CodeTargetIneligible, "WAL replay is stuck on node %[1]s: run ramctrl nodes restart %[1]s first", node)
}

// isUsablePreviousPrimary reports whether a node is a previous primary that can continue with its own data, because the
// operator accepts the loss of later writes.
func (p *previewer) isUsablePreviousPrimary(view state.NodeView) bool {
	consented := p.acceptLoss && p.Kind == state.KindFailover
	return consented && failover.WillNeedRewind(p.rec, view) && !view.Report.Data.Rewinding
}

// InvalidTarget returns why a node can never be the target of a switchover from the current primary, or an empty string.
func InvalidTarget(rec *state.Record, target string) string {
	return (&previewer{rec: rec, target: target, Preview: Preview{Primary: rec.Primary}}).invalidTarget()
}

// invalidTarget returns the reason why the target is invalid regardless of its server's state. It returns an empty string
// if the target is valid or unset.
func (p *previewer) invalidTarget() string {
	if p.target == "" || p.rec.Spec == nil {
		return ""
	}
	n, inSpec := p.rec.Spec.Node(p.target)
	_, member := p.rec.Members[p.target]
	switch {
	case !inSpec:
		return fmt.Sprintf("there is no node %q: name one of %s", p.target, strings.Join(p.possibleTargets(), ", "))
	case p.target == p.Primary && p.rec.Failover == nil:
		return fmt.Sprintf("node %s is already the primary", p.target)
	case p.target == p.Primary:
		return fmt.Sprintf("node %s was the primary until now, and is restarted automatically if no standby can be "+
			"promoted: name another node", p.target)
	case !n.HasData():
		return fmt.Sprintf("node %s is a witness and holds no data: name one of %s", p.target, strings.Join(p.possibleTargets(), ", "))
	case n.Delay != 0:
		return fmt.Sprintf("node %s is a delayed standby, so it is never promoted: remove its delay from the spec, "+
			"which makes it replay all WAL, or name another node", p.target)
	case !n.Promotable():
		return fmt.Sprintf("the priority of node %s is 0, so it is never promoted: raise it in the spec, or name another node", p.target)
	case p.rec.Passive(p.target) && p.Site == "":
		return fmt.Sprintf("node %s is in the passive site %s: to make that site active, add --site %[2]s", p.target, n.Site)
	case !member:
		return fmt.Sprintf("node %s is not a member yet: run ramd start --node %s on its host", p.target, p.target)
	}
	return ""
}

func (p *previewer) possibleTargets() []string {
	var names []string
	for _, n := range spec.NodesByID(p.rec.Spec.Nodes) {
		if p.rec.Topology().MayPromote(n) && n.Name != p.Primary {
			names = append(names, n.Name)
		}
	}
	return names
}
