package render

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Status formats the status of a cluster: a heading, a table of nodes, the conditions, and further tables.
func Status(s status.Status, style Style) string {
	var above, below strings.Builder
	statusHeading(&above, s, style)
	statusConditions(&below, s.Causes().WithoutAdvancingRun(), style) // the heading has the run
	statusSites(&below, s.Sites, style)
	statusTree(&below, s)
	if len(s.Survival) > 0 {
		below.WriteString("\n" + Survival(s.Survival, style))
	}
	statusPoolers(&below, s, style)
	statusBackups(&below, s.Backups, style)
	statusKept(&below, s)
	return wrapLines(above.String(), style.Width) + statusNodes(s, style) + wrapLines(below.String(), style.Width)
}

func statusHeading(out *strings.Builder, s status.Status, style Style) {
	fmt.Fprintf(out, "Cluster %s  %s\n", style.Bold(s.Cluster), statusVerdict(s, style))
	primary := "none"
	switch {
	case s.Primary != "":
		primary = fmt.Sprintf("%s (term %d)", s.Primary, s.Term)
		if s.Timeline > 0 {
			primary = fmt.Sprintf("%s (term %d, timeline %d)", s.Primary, s.Term, s.Timeline)
		}
		for _, n := range s.Nodes {
			if n.Name == s.Primary && !n.Healthy {
				primary += ", " + style.Bad(string(n.State))
			}
		}
	case s.Failover != nil:
		primary = style.Bad("NONE") + fmt.Sprintf(" (%s in progress, term %d)", s.Failover.Kind, s.Term)
	}
	leader := cmp.Or(s.Raft.Leader, "none")
	quorum := "quorum"
	if s.CutOff != nil {
		quorum = "no contact"
	} else if !s.Raft.HasQuorum {
		quorum = style.Bad("NO QUORUM")
	}
	fmt.Fprintf(out, "  primary %s   raft leader %s, %s, %s   revision %d%s\n",
		primary, leader, state.Count(len(s.Raft.Voters), "voter"), quorum, s.Revision, runningReleases(s))
	statusVersions(out, s)
	statusEndpoint(out, s.Endpoint)
	statusSource(out, s.Source, s.Causes(), style)
	out.WriteString("\n")
	statusOperations(out, s)
	statusFailover(out, s, style)
}

// statusVersions prints the cluster version and the versions of ramd, unless they all agree.
func statusVersions(out *strings.Builder, s status.Status) {
	var versions []string
	nodes, pending := map[string][]string{}, false
	for _, n := range s.Nodes {
		if n.SupportedVersion == 0 {
			continue
		}
		version := fmt.Sprintf("%s (supports %d)", n.Ramd, n.SupportedVersion)
		if nodes[version] = append(nodes[version], n.Name); len(nodes[version]) == 1 {
			versions = append(versions, version)
		}
		pending = pending || n.SupportedVersion > s.ClusterVersion
	}
	if len(versions) < 2 && !pending {
		return
	}
	for i, version := range versions {
		versions[i] = version + " on " + strings.Join(nodes[version], ", ")
	}
	fmt.Fprintf(out, "  cluster version %d   ramd %s\n", s.ClusterVersion, strings.Join(versions, "; "))
}

func statusVerdict(s status.Status, style Style) string {
	const notHealthy = "not healthy: see the conditions below"
	errors := s.Conditions.Errors()
	sourceDiffers := s.Source != nil && s.Source.State != gitsync.Synced
	isAlert := func(c state.Condition) bool { return !c.Since.IsZero() }
	switch {
	case s.CutOff != nil:
		return style.Bad("CUT OFF: " + s.CutOff.String())
	case s.Paused && s.Failover != nil:
		return style.Bad("NO PRIMARY, and paused: no standby is promoted until ramctrl resume")
	case s.Failover != nil:
		return style.Bad(fmt.Sprintf("NO PRIMARY: no writes until the %s is complete", s.Failover.Kind))
	case s.Revision > 0 && !s.Raft.HasQuorum:
		return style.Bad("NO QUORUM: writes may stop until a majority of the voters is up")
	case s.NoPrimary != "" && s.Paused:
		return style.Bad("NO PRIMARY, and paused until ramctrl resume: " + s.NoPrimary)
	case s.NoPrimary != "":
		return style.Bad("NO PRIMARY: " + s.NoPrimary)
	case s.WritesWait != "":
		return style.Bad("WRITES WAIT: " + s.WritesWait)
	case s.Paused:
		return style.Notice("paused: the cluster makes no automatic changes until ramctrl resume")
	case s.Converged && len(errors) > 0:
		return style.Bad(notHealthy)
	case s.Converged && sourceDiffers:
		return style.Good("converged") + ", source " + sourceState(s.Source.State, style)
	case s.Converged:
		return style.Good("converged")
	case s.Window != nil:
		return style.Notice(fmt.Sprintf("run %d waits for %s", s.Run, s.Window))
	case s.Upgrade != nil && s.Upgrade.RestartsWait:
		return style.Notice(fmt.Sprintf("run %d waits for ramctrl upgrade finalize", s.Run))
	case hasFullDisk(s, func(n status.NodeStatus) bool { return n.Role == state.RolePrimary }):
		return style.Bad("THE DISK OF THE PRIMARY IS FULL: writes fail, or will soon")
	case s.Revision == 0:
		return style.Notice("no spec applied yet: see ramctrl plan")
	case s.Run != 0 && slices.ContainsFunc(errors, isAlert): // the steps of a run cause brief errors
		return style.Bad(fmt.Sprintf("%s; run %d in progress", notHealthy, s.Run))
	case s.Run != 0:
		return cmp.Or(lossVerdict(s, style), style.Notice(fmt.Sprintf("run %d in progress", s.Run)))
	case hasFullDisk(s, func(status.NodeStatus) bool { return true }):
		return style.Bad("a disk is full: see below")
	case len(errors) > 0:
		return style.Bad(notHealthy)
	}
	return style.Bad("not converged: see below, and ramctrl plan")
}

// pageVerdict prefers lossVerdict to statusVerdict, because the page has no survival table.
func pageVerdict(s status.Status, style Style) string {
	verdict := cmp.Or(lossVerdict(s, style), statusVerdict(s, style))
	// Every view has the headline, but only one has the conditions.
	return strings.NewReplacer("see the conditions below", "see the Overview", "see below", "see the Overview").Replace(verdict)
}

// lossVerdict states the loss of a node and the remaining redundancy. It is empty unless the cluster works without one of
// its nodes.
func lossVerdict(s status.Status, style Style) string {
	loss := ""
	working := 0
	for _, n := range s.Nodes {
		switch last := s.RecentFailover; {
		case n.Healthy:
			working++
		case n.Name == s.Primary:
			return ""
		case last != nil && last.OldPrimary == n.Name:
			loss = fmt.Sprintf("failover from node %s %s", n.Name, style.ago(last.At))
		case n.State == status.NodeUnreachable:
			loss = cmp.Or(loss, "node "+n.Name+" is unreachable")
		}
	}
	// There is a survival table only with a quorum and a working primary.
	hasWorseNews := len(s.Survival) == 0 || s.Failover != nil || s.NoPrimary != "" || s.WritesWait != "" || s.Paused
	if loss == "" || hasWorseNews {
		return ""
	}
	fatal := slices.DeleteFunc(slices.Clone(s.Survival), func(row survival.Row) bool {
		return row.Kind != survival.DomainNode || row.Outcome.Commits != survival.CommitsStop
	})
	redundancy := "commits would continue after the loss of another"
	if len(fatal) > 0 {
		redundancy = "commits would stop after the loss of " + fatal.Domains()
	}
	return style.Bad(fmt.Sprintf("%s: %d of %d nodes are healthy, and %s", loss, working, len(s.Nodes), redundancy))
}

func hasFullDisk(s status.Status, of func(status.NodeStatus) bool) bool {
	return slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool { return n.DiskFull && of(n) })
}

func statusNodes(s status.Status, style Style) string {
	type node = status.NodeStatus
	t := table[node]{style: style, indent: "  ", columns: []column[node]{
		{title: "NODE", cell: func(n node) cell { return plain(n.Name) }},
		{title: "ROLE", cell: func(n node) cell { return currentRole(n, s.Failover) }},
		{title: "STATE", cell: statusState},
		{title: "ADDRESS", cell: func(n node) cell { return plain(address(n.Host, n.Port)) }},
		{title: "TIMELINE", right: true, cell: func(n node) cell { return plain(timelineText(n.Timeline)) }},
		{title: "LSN", cell: func(n node) cell { return plain(dash(n.LSN)) }},
		{title: "RECEIVE LAG", right: true, cell: func(n node) cell { return plain(lag(n, n.LagBytes)) }},
		{title: "REPLAY LAG", right: true, cell: func(n node) cell { return plain(lag(n, n.ReplayLagBytes)) }},
		{title: "SYNC", cell: func(n node) cell { return plain(dash(n.Sync)) }},
		{title: "LAST SEEN", right: true, cell: func(n node) cell { return plain(lastSeen(n.LastSeen)) }},
		{title: "NOTE", cell: func(n node) cell { return plain(note(n)) }},
	}}
	// In a narrow terminal, the notes move below the table, and then the least urgent columns are omitted.
	narrow := t.fitted(s.Nodes, "NOTE", "LSN", "TIMELINE", "LAST SEEN", "ADDRESS", "SYNC")
	if len(narrow.columns) == len(t.columns) {
		return t.format(s.Nodes)
	}
	return narrow.format(s.Nodes) + wrapLines(nodeNotes(s.Nodes), style.Width)
}

// nodeNotes returns a line for each node that has a note.
func nodeNotes(nodes []status.NodeStatus) string {
	var out strings.Builder
	for _, n := range nodes {
		if text := note(n); text != "" {
			fmt.Fprintf(&out, "  node %s: %s\n", n.Name, printable(text))
		}
	}
	return out.String()
}

// currentRole returns the role of a node's server. failover is nil unless one is in progress.
func currentRole(n status.NodeStatus, failover *status.FailoverStatus) cell {
	if n.Role == state.RolePrimary && failover != nil && failover.OldPrimary == n.Name {
		// Its server has yet to stop, but the cluster has no primary.
		return plain("old primary")
	}
	return statusRole(n.Role)
}

func statusRole(role state.Role) cell {
	if role == state.RolePrimary {
		return cell{text: string(role), ink: bold}
	}
	return plain(string(role))
}

func statusState(n status.NodeStatus) cell {
	switch {
	case n.Healthy && n.WALStore != nil:
		return cell{text: "storing WAL", ink: green}
	case n.Healthy && n.Role == state.RoleWitness:
		return cell{text: "voting", ink: green}
	case n.Healthy:
		return cell{text: string(n.State), ink: green}
	case n.State == status.NodeStarting, n.State == status.NodeCloning, n.State == status.NodeRestoring,
		n.State == status.NodeRewinding:
		return cell{text: string(n.State), ink: yellow}
	}
	return cell{text: string(n.State), ink: red}
}

func lag(n status.NodeStatus, bytes int64) string {
	if n.Role != state.RoleStandby || bytes < 0 {
		return "-"
	}
	return pg.Bytes(bytes).Human()
}

func address(host string, port int) string {
	if port == 0 {
		return host
	}
	return net.JoinHostPort(host, strconv.Itoa(port))
}

func dash(text string) string { return cmp.Or(text, "-") }

// lastSeen formats the time since a node's last report. A negative value means that the current Raft leader has no report,
// although an earlier one may have had.
func lastSeen(ms int64) string {
	if ms < 0 {
		return "unknown"
	}
	return Elapsed(time.Duration(ms) * time.Millisecond)
}

func note(n status.NodeStatus) string {
	var notes []string
	if n.Activity != nil {
		notes = append(notes, activity(*n.Activity))
	}
	if n.DelaySeconds > 0 {
		notes = append(notes, "delayed by "+wholeSeconds(n.DelaySeconds))
	}
	if n.PendingRestart {
		notes = append(notes, "settings need a restart")
	}
	switch {
	case n.ReplayPaused:
		notes = append(notes, "WAL replay is paused")
	case n.ReplayWait != "" && n.Reason == "":
		notes = append(notes, "WAL replay does not advance: "+n.ReplayWait.Cause())
	}
	if n.Cache != nil {
		notes = append(notes, oneLine(n.Cache.String()))
	}
	return strings.Join(notes, "; ")
}

func driftSide(v string) string {
	if v == "" {
		return "not set"
	}
	return value(v)
}

// list writes lines under a heading, or nothing if lines is empty.
func list(out *strings.Builder, head string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(out, "\n%s\n%s\n", head, Alerts(lines))
	}
}

// Overview returns the content of the web page for a status, worded as in [Status].
func Overview(s status.Status, style Style) api.Overview {
	style.timeLayout = pageTimeLayout
	o := api.Overview{Status: s, Verdict: pageVerdict(s, style), Nodes: []api.OverviewNode{}, Backups: []api.OverviewLine{}}
	o.Tone = toneOf(pageVerdict(s, Style{Color: true}))
	o.Status.Conditions = s.Causes().WithoutAdvancingRun()
	for _, n := range s.Nodes {
		state := statusState(n)
		node := api.OverviewNode{
			Name: n.Name, State: style.paint(state.ink, state.text),
			Lag: lag(n, n.ReplayLagBytes), Note: note(n),
		}
		if n.Port != 0 {
			node.Address = address(n.Host, n.Port)
		}
		if n.Pooler != nil && n.Pooler.Port != 0 {
			node.Pooler = address(n.Host, n.Pooler.Port)
		}
		o.Nodes = append(o.Nodes, node)
	}
	if s.Backups != nil {
		for _, line := range statusBackupLines(s.Backups, style) {
			o.Backups = append(o.Backups, api.OverviewLine{Name: line.name, Text: pageAdvice.Replace(line.text)})
		}
	}
	var notes strings.Builder
	statusOperations(&notes, s)
	if outcome := failoverOutcome(s, style); outcome != "" {
		fmt.Fprintf(&notes, "  %s\n", outcome)
	}
	statusFailover(&notes, s, style)
	statusSites(&notes, s.Sites, style)
	statusPoolers(&notes, s, style)
	statusKept(&notes, s)
	o.Notes = strings.ReplaceAll(strings.Trim(notes.String(), "\n"), "\n\n\n", "\n\n")
	return o
}

// pageTimeLayout is the format of the times that the page formats itself.
const pageTimeLayout = "Jan 2, 15:04:05"

// pageAdvice spells out the next actions in the lines about backups, which a terminal shows as bare commands.
var pageAdvice = strings.NewReplacer(
	": ramctrl backup create", "; to take a backup, run ramctrl backup create",
	": ramctrl backup verify", "; to test a backup, run ramctrl backup verify",
	": ramctrl operation list", "; for the reason, run ramctrl operation list",
)

// toneOf returns the most severe color of a text with ANSI escapes.
func toneOf(text string) api.Tone {
	switch {
	case strings.Contains(text, string(red)):
		return api.ToneBad
	case strings.Contains(text, string(yellow)):
		return api.ToneWarn
	case strings.Contains(text, string(green)):
		return api.ToneGood
	}
	return ""
}

// EndpointAddresses returns api.Overview.Endpoint for a status and its spec. c may be nil if s has no endpoint.
func EndpointAddresses(s status.Status, c *spec.Cluster) string {
	if s.Endpoint == nil {
		return ""
	}
	port := 0
	for _, n := range s.Nodes {
		if n.Name == s.Primary {
			port = n.Port
		}
	}
	if c.EndpointIsPooled() {
		port = c.Pooler.Port // the holder may be a standby, whose own port accepts no writes
	}
	var addresses []string
	for _, host := range append(slices.Clone(s.Endpoint.Names), s.Endpoint.Address) {
		if host != "" {
			addresses = append(addresses, address(host, port))
		}
	}
	return strings.Join(addresses, ", ")
}

// Gauges returns the use of a node's connections and disks, for the web page. It is empty for an unreachable node.
func Gauges(view state.NodeView) (gauges []api.OverviewGauge) {
	if d := view.Report.Diagnostics; view.Running() && d != nil && d.Load.MaxConnections > 0 {
		gauges = append(gauges, api.OverviewGauge{
			Name: "Connections", Text: fmt.Sprintf("%d of %d", d.Load.Connections, d.Load.MaxConnections),
			Used: float64(d.Load.Connections) / float64(d.Load.MaxConnections), High: 0.9,
		})
	}
	for _, f := range view.Report.FileSystems {
		if view.Reachable && f.Size > 0 {
			gauges = append(gauges, api.OverviewGauge{
				Name: "Disk: " + f.Uses(), Text: (f.Size - f.Free).Human() + " of " + f.Size.Human(),
				Used: 1 - float64(f.Free)/float64(f.Size), High: 1 - float64(f.WarnBelow())/float64(f.Size),
			})
		}
	}
	return gauges
}
