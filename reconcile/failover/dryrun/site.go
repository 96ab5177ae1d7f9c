package dryrun

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// TargetIn returns the node to request for a failover or switchover to a site, or an empty string if the site has no
// promotable node. Among those that could be promoted now, a failover prefers the one with the most WAL.
func TargetIn(rec *state.Record, obs state.Observed, kind state.FailoverKind, site string) string {
	if rec.Spec == nil || site == "" {
		return ""
	}
	nodes := slices.DeleteFunc(rec.Spec.SiteNodes(site), func(n spec.Node) bool { return !n.Promotable() })
	if len(nodes) == 0 {
		return ""
	}
	ready := func(n spec.Node) bool { return failover.PromiseBlocker(rec, obs, kind, n.Name) == "" }
	direct := func(n spec.Node) bool { return obs.Nodes[rec.Primary].Report.Server.SendsTo(n.Name) }
	return slices.MinFunc(nodes, func(a, b spec.Node) int {
		x := positionOf(obs.Nodes[a.Name].Report)
		y := positionOf(obs.Nodes[b.Name].Report)
		if kind == state.KindSwitchover {
			x = y // each will receive all WAL
		}
		return cmp.Or(
			trueFirst(ready(a), ready(b)),
			trueFirst(x.After(y), y.After(x)),
			trueFirst(!rec.Unfit.Has(a.Name), !rec.Unfit.Has(b.Name)),
			cmp.Compare(b.Priority, a.Priority),
			trueFirst(direct(a), direct(b)),
		)
	}).Name
}

// positionOf returns how much WAL a node has at least: that of a stopped server may extend beyond its checkpoint.
func positionOf(r state.Report) state.Position {
	return state.Position{Timeline: cmp.Or(r.Server.Timeline, r.Data.Timeline), LSN: cmp.Or(r.Server.LSN, r.Data.Checkpoint)}
}

// unknownSite returns the rejection of a name that is not one of the spec's sites, or an empty string.
func unknownSite(c *spec.Cluster, site string) string {
	switch sites := c.Sites(); {
	case len(sites) == 0:
		return "the cluster has no sites: give each node a site in the spec"
	case !slices.Contains(sites, site):
		return fmt.Sprintf("there is no site %q: name one of %s", site, strings.Join(sites, ", "))
	}
	return ""
}

// checkSite checks the site that the operator requested.
func (p *previewer) checkSite() {
	reject := func(format string, args ...any) { p.Rejections.Add(state.CodeTargetIneligible, format, args...) }
	target, _ := p.rec.Spec.Node(p.target)
	switch {
	case p.Site == "":
	case unknownSite(p.rec.Spec, p.Site) != "":
		reject("%s", unknownSite(p.rec.Spec, p.Site))
	case p.Site == p.rec.ActiveSite:
		reject("site %s is already active: omit --site to change the primary within it", p.Site)
	case p.InProgress && p.rec.Failover.Site != "":
		reject("site %s is taking over: wait until it has a primary (ramctrl status)", p.rec.Failover.Site)
	case p.target == "":
		reject("no node of site %s can become the primary: give one a priority above 0", p.Site)
	case target.Site != p.Site:
		reject("node %s is not in site %s: name one of its nodes, or omit --to", p.target, p.Site)
	default:
		p.checkSiteCanServe()
	}
}

// checkSiteCanServe rejects a switchover to a site that could not hold the votes or confirm commits. A failover may be
// the last resort, so it is only warned of that.
func (p *previewer) checkSiteCanServe() {
	report := p.warn
	if p.Kind == state.KindSwitchover {
		report = func(format string, args ...any) { p.Rejections.Add(state.CodeTargetIneligible, format, args...) }
	}
	for _, name := range p.rec.Topology().InSite(p.Site).Voters() {
		if !p.obs.Nodes[name].Reachable {
			report("node %s is to vote in site %s, but its ramd does not respond: start it, or remove it from the spec",
				name, p.Site)
		}
	}
	if p.rec.Topology().LacksSyncStandbys(p.target) {
		report(tooFewInSite, p.Site)
	}
}

const tooFewInSite = `site %s has fewer standbys than sync_standbys, so commits would wait: add nodes to it, or apply ` +
	`mode = "async"`

// AwaitsSite is like AwaitsReconnect for a switchover to a site, whose nodes may be changing their upstreams or may have
// yet to report to a new leader. It returns false for an empty site.
func AwaitsSite(rec *state.Record, obs state.Observed, site string) bool {
	if site == "" || rec.Spec == nil {
		return false
	}
	return slices.ContainsFunc(rec.Spec.SiteNodes(site), func(n spec.Node) bool {
		runningCandidate := n.Promotable() && n.Name != rec.Primary && obs.Nodes[n.Name].Running()
		connects := runningCandidate && !failover.Replicates(rec, obs, n.Name)
		return connects || failover.AwaitingFirstReport(rec, obs, n.Name)
	})
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
