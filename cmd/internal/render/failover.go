package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// statusFailover describes the failover or switchover that is in progress or scheduled, if any.
func statusFailover(out *strings.Builder, s status.Status, style Style) {
	if p := s.Scheduled; p != nil {
		fmt.Fprintf(out, "  scheduled: %s\n\n", Planned(*p, style))
	}
	o := s.Failover
	if last := s.RecentFailover; last != nil && o == nil {
		fmt.Fprintf(out, "  last failover %s, from node %s: %s\n\n", style.ago(last.At), last.OldPrimary, oneLine(last.Reason))
	}
	if o == nil {
		return
	}
	since := Elapsed(time.Duration(o.ElapsedMS) * time.Millisecond)
	title := fmt.Sprintf("  %s IN PROGRESS for %s: %s", strings.ToUpper(string(o.Kind)), since, oneLine(o.Reason))
	if o.By != "" {
		title += " (by " + oneLine(o.By) + ")"
	}
	fmt.Fprintf(out, "%s\n", style.Bad(title))
	line := func(name, text string) { fmt.Fprintf(out, "    %-12s  %s\n", name, text) }
	line("old primary", o.OldPrimary)
	// These standbys have stopped replicating from the old primary.
	disconnected := fmt.Sprintf("%d of %d standbys", len(o.Disconnected), o.Standbys)
	if len(o.Disconnected) > 0 {
		disconnected += ": " + strings.Join(o.Disconnected, ", ")
	}
	line("disconnected", disconnected)
	if o.Target != "" {
		line("requested", o.Target)
	}
	if o.AcceptLoss {
		line("data loss", style.Notice("accepted by an operator"))
	}
	if o.WaitingFor != "" {
		line("waiting", oneLine(o.WaitingFor))
	}
	out.WriteString("\n")
}

// Planned describes a scheduled switchover.
func Planned(p state.ScheduledSwitchover, style Style) string {
	text := "a switchover"
	if p.To != "" {
		text += " to " + p.To
	}
	return fmt.Sprintf("%s at %s, by %s", text, style.Moment(p.At), oneLine(p.By))
}

// failoverOutcome states whether the recent failover has lost commits, and whether writes work again. It is empty if
// there was none, or if another is in progress.
func failoverOutcome(s status.Status, style Style) string {
	last := s.RecentFailover
	if last == nil || s.Failover != nil {
		return ""
	}
	loss := style.Notice("It is unknown whether the failover lost commits: see the events.")
	switch {
	case last.Lossless:
		loss = "No synchronous commit was lost in the failover."
	case last.PossibleLoss != "":
		loss = style.Bad("The failover may have lost commits: " + oneLine(last.PossibleLoss) + ".")
	}
	if !acceptsWrites(s) {
		return loss
	}
	return fmt.Sprintf("Node %s accepts writes. %s", s.Primary, loss)
}

// acceptsWrites reports whether the primary is known to commit.
func acceptsWrites(s status.Status) bool {
	if !s.Raft.HasQuorum || s.NoPrimary != "" || s.WritesWait != "" {
		return false
	}
	return slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool {
		return n.Name == s.Primary && n.Role == "primary" && n.Healthy && !n.DiskFull
	})
}
