package dryrun

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// PreviewTakeover predicts the outcome of a takeover by a site that has no Raft leader. rec is the newest cluster state
// in the site. obs has the members of any site that respond, the last known Raft configuration, and the time.
// founder is the node that would found the new Raft group.
func PreviewTakeover(rec *state.Record, obs state.Observed, site, founder string) Preview {
	p := previewer{rec: rec, obs: obs, Preview: Preview{
		Format: PreviewFormat, Kind: state.KindFailover, Term: rec.Term, Primary: liveness.MonitoredNode(rec), Site: site,
		Nodes: []PreviewNode{}, Rejections: state.Reasons{}, Warnings: []string{},
	}}
	// A takeover ends a pause and an unfinished restore, so the checks use the state without them.
	if rec.Pause != nil {
		resumed := *rec
		resumed.Pause = nil
		p.rec = &resumed
		p.warn("the cluster was paused by %s, and is resumed", rec.Pause.By)
	}
	if without, effect := p.rec.WithoutRestore(obs.Now); effect != "" {
		p.rec = without
		p.warn("%s", effect)
	}
	checkKeys := func() { p.checkKeys(founder) }
	for _, check := range []func(){p.checkCluster, p.checkSurvivors, p.checkOtherSites, checkKeys, p.predictTakeover} {
		check()
		if p.Rejected() {
			break
		}
	}
	return p.Preview
}

// checkSurvivors requires a majority of the site's members, so that two parts of a site cannot both take over.
func (p *previewer) checkSurvivors() {
	if unknown := unknownSite(p.rec.Spec, p.Site); unknown != "" {
		p.Rejections.Add(state.CodeInvalidRequest, "%s", unknown)
		return
	}
	var members, silent []string
	for _, n := range p.rec.Spec.SiteNodes(p.Site) {
		if _, member := p.rec.Members[n.Name]; !member {
			continue
		}
		members = append(members, n.Name)
		if !p.obs.Nodes[n.Name].Reachable {
			silent = append(silent, n.Name)
		}
	}
	// Of two equal halves, the one with the first node counts as the majority.
	firstIsSilent := len(members) == 0 || slices.Contains(silent, members[0])
	losesTie := 2*len(silent) == len(members) && firstIsSilent
	if 2*len(silent) > len(members) || losesTie {
		p.Rejections.Add(state.CodeNoQuorum, "a takeover needs a majority of site %s: start ramd on %s, or see ramd "+
			"recover --help if those hosts are lost", p.Site, strings.Join(silent, ", "))
	}
}

// checkOtherSites rejects a takeover if there is evidence that the cluster still works.
func (p *previewer) checkOtherSites() {
	voters := 0
	responding := 0
	for _, m := range p.obs.Raft {
		if m.Voter {
			voters++
		}
		if m.Voter && p.obs.Nodes[m.Name].Reachable {
			responding++
		}
	}
	if 2*responding > voters {
		p.Rejections.Add(state.CodeConflict, "a majority of the voters responds, so no takeover is needed: use ramctrl "+
			"switchover --site %[1]s, or ramctrl failover --site %[1]s", p.Site)
		return
	}
	for _, n := range p.rec.DataNodes() {
		if view := p.obs.Nodes[n.Name]; n.Site != p.Site && view.Running() && !view.Report.Server.Recovery {
			p.Rejections.Add(state.CodePrimaryNotFenced, "PostgreSQL on node %s still accepts writes: run ramd stop "+
				"--postgres there", n.Name)
		}
	}
	responds := func(n spec.Node) bool { return p.obs.Nodes[n.Name].Reachable }
	for _, site := range p.rec.Spec.Sites() {
		if site != p.rec.ActiveSite && !slices.ContainsFunc(p.rec.Spec.SiteNodes(site), responds) {
			p.warn("site %s does not respond: if it has taken over already, stop it too; this takeover abandons its writes", site)
		}
	}
}

// checkKeys requires that the founder would admit the other survivors. A member runs without the cluster key, but a
// takeover ends its membership.
func (p *previewer) checkKeys(founder string) {
	for _, n := range p.rec.Spec.SiteNodes(p.Site) {
		view := p.obs.Nodes[n.Name]
		if view.Reachable && n.Name != founder && !canRejoin(n.Host, view.Report, p.obs.Nodes[founder].Report) {
			p.Rejections.Add(state.CodeConflict,
				"node %s could not join the new Raft group: give it and node %s the same cluster key", n.Name, founder)
		}
	}
}

// canRejoin reports whether two nodes share a cluster key, or need none because the first has a loopback address.
func canRejoin(host string, node, founder state.Report) bool {
	if node.KeyID == "" || founder.KeyID == "" {
		addr, _ := netip.ParseAddr(host) // a name gives the zero address
		isLoopback := host == "localhost" || addr.IsLoopback()
		return node.KeyID == founder.KeyID && isLoopback
	}
	return node.KeyID == founder.KeyID || node.KeyID == founder.PreviousKeyID || node.PreviousKeyID == founder.KeyID
}

// takeoverBlocker returns why a node cannot become the primary in a takeover, or an empty string. Its server may be
// stopped, because no standby starts without a leader (S4).
func (p *previewer) takeoverBlocker(n spec.Node) string {
	view := p.obs.Nodes[n.Name]
	switch data := view.Report.Data; {
	case !view.Reachable:
		return "its ramd does not respond"
	case !n.Promotable():
		return "it is never promoted"
	case p.awaitsSwap(n.Name):
		return "" // the staged copy replaces the directory that the next cases examine
	case !p.rec.Assignments[n.Name].HoldsData(), data.State != pg.DirCluster, data.Rewinding, data.SystemID != p.rec.SystemID:
		return "it has no usable data directory"
	case p.rec.PredatesRestore(data):
		return state.DataPredateRestore
	case p.rec.Assignments[n.Name].HasUnverifiedTimeline(view.Report.Server):
		return failover.UnverifiedTimeline
	case p.isLatestPrimary(n.Name):
		return "" // it continues with its own WAL on a new timeline
	case data.Standing == pg.WALUnproven:
		return state.UnprovenWAL
	case failover.WillNeedRewind(p.rec, view):
		return "it is a previous primary and must be rewound first"
	}
	return ""
}

// isLatestPrimary reports whether a node is the primary of the site's cluster state, or ram has promoted it since. A
// node can receive its assignment before the site receives the log entry. The permit is the evidence, because an agent
// without an assignment reports no manual promotion.
func (p *previewer) isLatestPrimary(node string) bool {
	r := p.obs.Nodes[node].Report
	usedUnknownPermit := r.UsedStartPermit > p.rec.Assignments[node].Serial
	ranAsPrimary := r.Data.WasPrimary() && !r.Data.Copied
	onUnknownTimeline := max(r.Data.Timeline, r.Data.RecoveryTimeline) > p.rec.Timeline
	promotedSince := usedUnknownPermit && ranAsPrimary && onUnknownTimeline && r.ManualPromotion == nil
	return node == p.Primary || promotedSince
}

// awaitsSwap reports whether a node has yet to replace its data with the staged copy of a committed restore.
func (p *previewer) awaitsSwap(node string) bool {
	assigned := p.rec.Assignments[node].Data
	return assigned.Source.Kind == state.FromStaged && p.obs.Nodes[node].Report.Data.Generation < assigned.Generation
}

// predictTakeover chooses the site's next primary: the latest primary if it is there, and otherwise the node with the
// most WAL, then the highest priority, then the relay. Lags refer to the primary's last position in the cluster state.
func (p *previewer) predictTakeover() {
	nodes := slices.DeleteFunc(p.rec.Spec.SiteNodes(p.Site), func(n spec.Node) bool { return !n.HasData() })
	eligible := slices.DeleteFunc(slices.Clone(nodes), func(n spec.Node) bool { return p.takeoverBlocker(n) != "" })
	position := func(node string) state.Position { return positionOf(p.obs.Nodes[node].Report) }
	if len(eligible) == 0 {
		p.Rejections.Add(state.CodeNoCandidate, "no node of site %s can become the primary: start a missing node, or "+
			"create a new cluster from a backup", p.Site)
	} else {
		// If the relay finds a later timeline in the archive before the takeover begins, its cascading standbys follow it,
		// and can no longer be chosen.
		isRelay := func(n spec.Node) bool { return p.rec.Assignments[n.Name].Data.CascadeTimeline == 0 }
		p.To = slices.MinFunc(eligible, func(a, b spec.Node) int {
			x := position(a.Name)
			y := position(b.Name)
			return cmp.Or(trueFirst(p.isLatestPrimary(a.Name), p.isLatestPrimary(b.Name)),
				trueFirst(x.After(y), y.After(x)), cmp.Compare(b.Priority, a.Priority), trueFirst(isRelay(a), isRelay(b)))
		}).Name
		p.Reason = "it has the most WAL in site " + p.Site
		p.Loss = p.takeoverLoss(position(p.To))
		p.deductArchive()
		if p.awaitsSwap(p.To) {
			p.Loss.Text = "everything that was written after the target of the restore"
		}
		for _, slot := range p.rec.Slots.Protected() {
			p.warn("logical slot %s is lost, because its consumer may have received commits after %s, where the WAL of node %s ends",
				slot.Name, position(p.To).LSN, p.To)
		}
		p.Clients = fmt.Sprintf("writes continue when node %s accepts them", p.To)
		if p.rec.Topology().LacksSyncStandbys(p.To) {
			p.warn(tooFewInSite, p.Site)
		}
	}
	for _, n := range nodes {
		line := PreviewNode{Node: n.Name, LSN: position(n.Name).LSN, Chosen: n.Name == p.To, Note: p.Reason}
		if !line.Chosen {
			line.Note = cmp.Or(p.takeoverBlocker(n), "it becomes a standby of the new primary")
		}
		if line.LSN != 0 {
			line.Lag = int64(line.LSN.Behind(p.rec.PrimaryWatermark().Flushed.LSN))
		}
		p.Nodes = append(p.Nodes, line)
	}
}

// takeoverLoss describes the writes that a site lacks if its WAL ends at the given position.
func (p *previewer) takeoverLoss(end state.Position) *Loss {
	mark := p.rec.PrimaryWatermark()
	loss := &Loss{Bytes: int64(end.LSN.Behind(mark.Flushed.LSN)), Unknown: mark.Term == 0}
	loss.Text = fmt.Sprintf("everything that another site wrote after %s", end)
	if !loss.Unknown {
		loss.Text += fmt.Sprintf(": %s of WAL as of %s (%s ago), and an unknown amount since", pg.Bytes(loss.Bytes).Human(),
			mark.At.UTC().Format(time.RFC3339), spec.Duration(max(0, p.obs.Now.Sub(mark.At)).Round(time.Second)))
	}
	return loss
}
