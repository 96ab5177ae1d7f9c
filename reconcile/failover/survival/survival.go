package survival

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
)

// Table lists the outcome of the loss of each node, zone and site, in that order. It is nil if that is unknown.
type Table []Row

// Row is the outcome of the sudden loss of one failure domain.
type Row struct {
	Kind DomainKind `json:"kind"`
	// Name is that of the node, zone or site. In a spec with sites, a zone is named SITE/ZONE.
	Name string `json:"name"`
	// Nodes are the nodes that are lost.
	Nodes   []string    `json:"nodes"`
	Outcome LossOutcome `json:"outcome"`
}

// DomainKind is the kind of a failure domain.
type DomainKind string

const (
	DomainNode DomainKind = "node"
	DomainZone DomainKind = "zone"
	DomainSite DomainKind = "site"
)

// LossOutcome is the state that a cluster reaches without an operator.
type LossOutcome struct {
	Failover Takeover `json:"failover"`
	Commits  Commits  `json:"commits"`
	DataLoss DataLoss `json:"data_loss"`
}

// Takeover is how a lost primary is replaced.
type Takeover string

const (
	// TakeoverNotNeeded means that the primary is not lost.
	TakeoverNotNeeded Takeover = "not_needed"
	TakeoverAutomatic Takeover = "automatic"
	TakeoverManual    Takeover = "manual"
	// TakeoverImpossible means that no promotable node remains.
	TakeoverImpossible Takeover = "impossible"
)

// Commits is whether commits are acknowledged after a loss.
type Commits string

const (
	CommitsContinue Commits = "continue"
	// CommitsInOneZone means that standbys in the primary's zone stand in for those of other zones.
	CommitsInOneZone Commits = "continue_in_one_zone"
	// CommitsDegraded means that commits wait for fewer standbys than sync_standbys.
	CommitsDegraded Commits = "continue_with_fewer_copies"
	// CommitsWait means that commits depend on a lagging standby, and continue when it has caught up.
	CommitsWait Commits = "wait_for_a_lagging_standby"
	CommitsStop Commits = "stop"
)

// DataLoss is the worst case for the commits that were acknowledged before a loss.
type DataLoss string

const (
	LosesNothing DataLoss = "none"
	// LosesSubscribed means the rows that a subscription of the cluster has confirmed to its publisher without waiting
	// for a standby. The commits of clients are kept.
	LosesSubscribed DataLoss = "subscribed_rows"
	// LosesRecent means the commits that the remaining standbys have not received.
	LosesRecent DataLoss = "recent_commits"
	// LosesAll means that no data directory remains.
	LosesAll DataLoss = "all_but_backups"
)

// Words returns the failover, commits and data loss of an outcome for display.
func (o LossOutcome) Words() (failover, commits, dataLoss string) {
	spaced := func(code string) string { return strings.ReplaceAll(code, "_", " ") }
	return spaced(string(o.Failover)), spaced(string(o.Commits)), spaced(string(o.DataLoss))
}

// regressionsFrom describes each part of o that is worse than in before.
func (o LossOutcome) regressionsFrom(before LossOutcome) (parts []string) {
	failover, commits, dataLoss := o.Words()
	if comesAfter(o.Failover, before.Failover, TakeoverManual, TakeoverImpossible) {
		parts = append(parts, "failover is "+failover)
	}
	if comesAfter(o.Commits, before.Commits, CommitsInOneZone, CommitsDegraded, CommitsStop) {
		parts = append(parts, "commits "+commits)
	}
	if comesAfter(o.DataLoss, before.DataLoss, LosesRecent, LosesAll) {
		parts = append(parts, dataLoss+" can be lost")
	}
	return parts
}

// comesAfter reports whether a is later in order than b. Values that are not listed come first.
func comesAfter[T comparable](a, b T, order ...T) bool {
	return slices.Index(order, a) > slices.Index(order, b)
}

// Regressions describes the rows of s that are worse than the same rows of before, the table of the topology t. Each
// text completes the sentence "The spec ...".
func (s Table) Regressions(before Table, t spec.Topology) (texts []string) {
	affected := map[string]Table{}
	var effects []string
	for _, row := range s {
		i := slices.IndexFunc(before, row.sameDomain)
		if i < 0 {
			continue
		}
		was := before[i].Outcome
		if was.Commits == CommitsContinue && !t.SurvivesZone() {
			was.Commits = CommitsInOneZone // they never waited for another zone
		}
		effect := strings.Join(row.Outcome.regressionsFrom(was), ", ")
		if effect != "" && affected[effect] == nil {
			effects = append(effects, effect)
		}
		affected[effect] = append(affected[effect], row)
	}
	for _, effect := range effects {
		texts = append(texts, fmt.Sprintf("lets the cluster survive less: after the loss of %s, %s",
			affected[effect].Domains(), effect))
	}
	return texts
}

func (r Row) sameDomain(other Row) bool {
	return r.Kind == other.Kind && r.Name == other.Name
}

// Equal reports whether two tables have the same outcomes for the same domains, in any order.
func (s Table) Equal(other Table) bool {
	return len(s) == len(other) && !slices.ContainsFunc(s, func(row Row) bool {
		i := slices.IndexFunc(other, row.sameDomain)
		return i < 0 || other[i].Outcome != row.Outcome
	})
}

// Domains names the domains of the rows, as in "node a, b or c". Long lists are abbreviated.
func (s Table) Domains() string {
	const maxNames = 6
	var lists []string
	for _, kind := range []DomainKind{DomainNode, DomainZone, DomainSite} {
		var names []string
		for _, row := range s {
			if row.Kind == kind {
				names = append(names, row.Name)
			}
		}
		if len(names) > maxNames {
			names = append(names[:maxNames-1], fmt.Sprintf("one of %d others", len(names)-maxNames+1))
		}
		switch last := len(names) - 1; {
		case last == 0:
			lists = append(lists, fmt.Sprintf("%s %s", kind, names[0]))
		case last > 0:
			lists = append(lists, fmt.Sprintf("%s %s or %s", kind, strings.Join(names[:last], ", "), names[last]))
		}
	}
	return strings.Join(lists, ", or of ")
}

// maxSurvivalNodes limits the specs that have a Table. Its cost is cubic if no two nodes are alike, and any client
// may request a plan.
const maxSurvivalNodes = 128

// domainsOf returns the rows of a spec, without their outcomes.
func domainsOf(c *spec.Cluster) Table {
	if len(c.Nodes) > maxSurvivalNodes {
		return nil
	}
	var nodes, zones, sites Table
	for _, n := range spec.NodesByID(c.Nodes) {
		nodes = nodes.with(DomainNode, n.Name, n)
		if n.Zone != "" {
			zones = zones.with(DomainZone, strings.TrimPrefix(n.Site+"/"+n.Zone, "/"), n)
		}
		if n.Site != "" {
			sites = sites.with(DomainSite, n.Site, n)
		}
	}
	return slices.Concat(nodes, zones, sites)
}

// with adds a node to the row of a domain, and creates that row if necessary.
func (s Table) with(kind DomainKind, name string, n spec.Node) Table {
	row := Row{Kind: kind, Name: name}
	i := slices.IndexFunc(s, row.sameDomain)
	if i < 0 {
		i = len(s)
		s = append(s, row)
	}
	s[i].Nodes = append(s[i].Nodes, n.Name)
	return s
}
