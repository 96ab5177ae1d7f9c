package dryrun

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// predict fills in the preview with the choice that failover.ChoosePrimary would make if every node that can disconnect
// from the primary (promise) did so now. It rejects the request if no other node would be chosen, or if the chosen one
// fails a check.
func (p *previewer) predict() {
	in := failover.Expect(p.rec, p.obs, p.Kind, p.target, p.acceptLoss)
	expected := failover.Predict(in)
	decision := expected.Decision
	chosen := decision.Chosen
	p.To = chosen
	p.Reason = decision.Reason
	p.describeNodes(in, decision)
	switch previous := decision.PromoteDiverged; {
	case previous != "":
		// A former primary would continue with its own data, on a new timeline.
		p.To = previous
		p.Loss = &Loss{
			Unknown: true,
			Text: fmt.Sprintf("everything that was written since node %s was the primary: no reachable node has it",
				previous),
		}
		if p.obs.Nodes[previous].Report.ManualPromotion != nil {
			p.Loss.Text = fmt.Sprintf("everything that was written to node %s since node %s was promoted manually", p.Primary, previous)
		}
		if previous == p.Primary {
			p.Loss.Text = fmt.Sprintf("any writes that node %s has lost, which only a missing standby would have", previous)
		}
		if previous == p.Primary && in.OldPrimary.WAL.State == state.WALDisputed {
			p.Loss.Text = fmt.Sprintf("all writes since the snapshot, if node %s was restored from one; the standbys must "+
				"then be re-cloned", previous)
		}
		p.Clients = fmt.Sprintf("writes fail or wait now, and continue when node %s accepts them", previous)
		p.checkOldPrimary(expected)
		return
	case chosen == "":
		p.Reason = ""
		reason := cmp.Or(failover.RestoreAdvice(p.rec, p.obs), decision.Reason)
		p.Rejections.Add(state.CodeNoCandidate, "the %s could not complete now: %s%s", p.Kind, reason, p.ifLossAccepted())
		return
	case chosen == p.Primary && expected.Avoided != "" && p.Kind == state.KindSwitchover:
		// The primary would stay only because the best standby is unfit, so the rejection names that standby.
		p.checkFitness(expected.Avoided)
		return
	case chosen == p.Primary:
		p.Rejections.Add(state.CodeNoCandidate,
			"node %s would become the primary again: %s; see ramctrl status, and try again when this is resolved",
			chosen, cmp.Or(expected.MissingPromises, decision.Reason)) // the latter may assume that it has stopped
		return
	case p.Site != "" && chosen != p.target:
		// Another node may be outside the requested site, so a warning does not suffice.
		p.Rejections.Add(state.CodeTargetIneligible, "node %s would be chosen instead of node %s: %s; see ramctrl status",
			chosen, p.target, noteOf(decision, p.target))
		return
	case p.target != "" && chosen != p.target:
		p.warn("node %s would be chosen instead of node %s: %s", chosen, p.target, noteOf(decision, p.target))
	}
	p.Loss = p.possibleLoss(in, expected)
	p.deductArchive()
	p.checkOldPrimary(expected)
	if p.acceptLoss && p.Loss == nil {
		p.warn("--accept-data-loss is not needed: no data would be lost in the current state")
	}
	p.checkChosen(chosen)
	p.checkSlots(in, expected.Decision)
	p.Clients = fmt.Sprintf("sessions on node %s are closed, and writes fail or wait until node %s accepts them", p.Primary, chosen)
	if notice := pooling.ClientsNotice(p.rec.Spec); notice != "" && p.Kind == state.KindSwitchover {
		p.Clients = fmt.Sprintf("%s; other %s", notice, p.Clients)
	}
	if p.InProgress {
		p.Clients = fmt.Sprintf("writes fail or wait now, and continue when node %s accepts them", chosen)
	}
}

func (p *previewer) describeNodes(in state.FailoverInput, decision state.Decision) {
	primary := p.obs.Nodes[p.Primary].Report.Server
	primary.LSN = max(primary.LSN, p.obs.Primary.LSN) // a heartbeat may be newer than the report
	for _, n := range in.Nodes {
		server := p.obs.Nodes[n.Node].Report.Server
		if n.Store != nil { // a WAL witness has no server
			server.LSN = n.Store.End
		}
		line := PreviewNode{Node: n.Node, LSN: server.LSN, Chosen: n.Node == decision.Chosen, Note: noteOf(decision, n.Node)}
		if server.LSN != 0 {
			line.Lag = int64(state.Lag(n.Node, server, primary))
		}
		p.Nodes = append(p.Nodes, line)
	}
}

func noteOf(decision state.Decision, node string) string {
	for _, n := range decision.Nodes {
		if n.Node == node {
			return n.Reason
		}
	}
	return ""
}

// ifLossAccepted describes the outcome with --accept-data-loss.
func (p *previewer) ifLossAccepted() string {
	if p.acceptLoss || p.Kind == state.KindSwitchover {
		return ""
	}
	// OldPrimaryStopped is assumed too, so that the preview shows the loss instead of rejecting the request.
	other := PreviewOf(p.rec, p.obs, p.Kind, p.target, failover.Consent{Loss: true, OldPrimaryStopped: true})
	if other.Rejected() || other.Loss == nil {
		return ""
	}
	return fmt.Sprintf("; with --accept-data-loss, node %s would become the primary, and this may be lost: %s", other.To, other.Loss.Text)
}

// deductArchive notes that the archive reduces the loss. Its end is unknown until the node has replayed it.
func (p *previewer) deductArchive() {
	if p.Loss != nil && p.rec.Spec.Archive != nil {
		p.Loss.Text += "; except for the WAL in the archive, which node " + p.To + " replays first if it is readable"
	}
}

// possibleLoss quantifies the possible data loss of a decision in bytes. It returns nil if nothing can be lost.
func (p *previewer) possibleLoss(in state.FailoverInput, decision failover.Prediction) *Loss {
	if decision.PossibleLoss == "" {
		return nil
	}
	var chosen, furthest state.Candidate
	for _, n := range in.Nodes {
		if n.Node == decision.Chosen {
			chosen = n
		}
		if n.Promised && n.IsAheadOf(furthest) {
			furthest = n
		}
	}
	if decision.Quorum {
		// A node that has promised has every acknowledged write, so the furthest one bounds the loss.
		missing := chosen.LSN.Behind(furthest.LSN)
		return &Loss{
			Bytes: int64(missing), AtMost: true,
			Text: fmt.Sprintf("at most %s of WAL, which node %s has and node %s lacks", missing.Human(), furthest.Node,
				chosen.Node),
		}
	}
	missing := chosen.LSN.Behind(max(in.OldPrimary.LSN, furthest.LSN))
	loss := &Loss{Bytes: int64(missing)}
	switch {
	case in.OldPrimary.LSN == 0:
		loss.Unknown = true
		loss.Text = fmt.Sprintf("an unknown amount, because the last WAL position of node %s is not known", p.Primary)
	case in.OldPrimary.ShutDownCleanly:
		loss.AtMost = true
		loss.Text = fmt.Sprintf("at most %s of WAL, because node %s was shut down cleanly", missing.Human(), p.Primary)
	case p.obs.Nodes[p.Primary].Running():
		loss.Text = fmt.Sprintf("%s of WAL as of now, and everything that node %s writes until it stops", missing.Human(), p.Primary)
	case missing == 0:
		loss.Text = fmt.Sprintf("only the WAL that node %s wrote after its last heartbeat, an unknown amount", p.Primary)
	default:
		loss.Text = fmt.Sprintf("%s of WAL that node %s is known to have written, and an unknown amount that it "+
			"wrote after its last heartbeat", missing.Human(), p.Primary)
	}
	return loss
}

// checkOldPrimary rejects a failover after which the old primary may still accept writes, unless the operator confirms
// that it has stopped.
func (p *previewer) checkOldPrimary(expected failover.Prediction) {
	if !p.oldPrimaryStopped && p.Loss != nil && expected.OldPrimaryMayCommit {
		p.Rejections.Add(state.CodePrimaryNotFenced, "PostgreSQL on node %[1]s may still run and accept writes, and "+
			"then there would be two primaries: stop it there, or switch the host off, and then add "+
			"--old-primary-stopped; writes made on node %[1]s until then are lost", p.Primary)
	}
}

// checkChosen adds the rejections and warnings that concern the node that would become the primary.
func (p *previewer) checkChosen(node string) {
	p.checkFitness(node)
	for _, n := range p.Nodes {
		switch lag := pg.Bytes(n.Lag); {
		case n.Node != node, p.Kind != state.KindSwitchover:
		case lag > failover.MaxSwitchoverLag:
			p.Rejections.Add(state.CodeReplicationLag, "node %s is %s behind, and clients would have to wait until it "+
				"has caught up: try again when it is less than %s behind (ramctrl status)", node, lag.Human(),
				failover.MaxSwitchoverLag.Human())
		case p.obs.Lags(p.rec, node): // on a slow link, little WAL takes long
			p.Rejections.Add(state.CodeReplicationLag, "node %s is %s behind, and clients would have to wait for it: "+
				"try again when it has caught up (ramctrl status)", node, p.obs.Nodes[node].CommitLag)
		}
	}
	p.checkReadiness(node)
	server := p.obs.Nodes[node].Report.Server
	if server.ReplayStuck() && p.Kind == state.KindSwitchover {
		p.rejectStuck(node)
	}
	if server.ReplayPaused {
		p.warn("WAL replay is paused on node %s; the promotion resumes it", node)
	}
	if unreplayed := server.ReplayLSN.Behind(server.LSN); server.ReplayLSN != 0 && unreplayed > failover.MaxSwitchoverLag {
		p.warn("node %s must replay %s of WAL before it accepts writes", node, unreplayed.Human())
	}
	p.checkSyncStandbys(node)
}

// checkSyncStandbys warns if commits on the new primary would wait for more standbys than there are.
func (p *previewer) checkSyncStandbys(primary string) {
	replication := p.rec.Spec.Replication
	if replication.Mode != spec.ModeQuorum || replication.SyncStandbys == 0 {
		return
	}
	standbys := 0
	for _, n := range p.rec.Spec.Nodes {
		view := p.obs.Nodes[n.Name]
		if !p.rec.Topology().Under(primary).MayConfirm(n, primary) {
			continue
		}
		// After a clean shutdown, the old primary becomes a standby at once.
		rejoins := n.Name == p.Primary && view.Running() && p.Kind == state.KindSwitchover
		if failover.PromiseBlocker(p.rec, p.obs, p.Kind, n.Name) == "" || rejoins {
			standbys++
		}
	}
	if standbys >= replication.SyncStandbys {
		return
	}
	effect := "writes will wait until enough standbys replicate"
	if replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		effect = "writes will be acknowledged without them (on_standby_loss is degrade), and may be lost in another failover"
	}
	available := "no standby"
	if standbys > 0 {
		available = "only " + state.Count(standbys, "standby")
	}
	p.warn("sync_standbys is %d, but %s would replicate from node %s: %s",
		replication.SyncStandbys, available, primary, effect)
}

// checkOngoingWork warns of work on the primary that its shutdown would abort or leave unfinished.
func (p *previewer) checkOngoingWork() {
	primary := p.obs.Nodes[p.Primary]
	if p.InProgress || p.Rejected() || !primary.Running() {
		return
	}
	// PostgreSQL fails a backup from a standby that is promoted meanwhile. See
	// https://www.postgresql.org/docs/current/app-pgbasebackup.html.
	p.Warnings = append(p.Warnings, AbortedBackups(p.rec, p.Primary, p.To)...)
	archive := primary.Report.Archive
	if p.leavesGap(archive) {
		p.warn("archive_command on node %s has yet to archive %s, the oldest for %s. The new primary will not "+
			"archive them, so the archive will have a gap if the command keeps failing: fix it first", p.Primary,
			state.Count(archive.Backlog, "WAL file"), spec.Duration(archive.Oldest.Round(time.Second)))
	} else if problem := state.ArchiveProblem(archive); problem != "" {
		p.warn("some WAL of node %s is not archived yet, and the new primary has to archive it: %s", p.Primary, problem)
	}
	t := primary.Report.Server.Transactions
	if t.PID != 0 && t.Age >= LongTransaction {
		p.warn("the transaction of user %s on node %s (pid %d) has been open for %s, and would be rolled back: let "+
			"it finish first", t.User, p.Primary, t.PID, spec.Duration(t.Age.Truncate(time.Second)))
	}
	if t.Prepared > 0 && t.PreparedAge >= LongTransaction {
		p.warn("prepared transactions stay prepared and keep their locks: there are %d, the oldest is from user %s "+
			"and %s old; end them with COMMIT PREPARED or ROLLBACK PREPARED (see pg_prepared_xacts)", t.Prepared,
			t.PreparedBy, spec.Duration(t.PreparedAge.Truncate(time.Second)))
	}
}

// AbortedBackups returns a warning for each backup that is being taken from one of the nodes, which are about to be
// stopped or promoted.
func AbortedBackups(rec *state.Record, nodes ...string) []string {
	var warnings []string
	for _, op := range rec.ActiveJobs() {
		if op.Job.Kind != state.JobBackup || !slices.Contains(nodes, op.Job.Node) {
			continue
		}
		warnings = append(warnings, fmt.Sprintf("the backup that is being taken from node %s would be aborted: wait for "+
			"it with ramctrl operation follow %d", op.Job.Node, op.ID))
	}
	return warnings
}

// usualArchiveDelay is how long a file may wait for a working archive_command.
const usualArchiveDelay = 5 * time.Second

// leavesGap reports whether WAL is waiting to be archived and only the current primary would archive it. With
// archive_mode = on, a standby treats all received WAL as archived, and a demoted primary stops archiving.
//
// See https://www.postgresql.org/docs/current/warm-standby.html#CONTINUOUS-ARCHIVING-IN-STANDBY.
func (p *previewer) leavesGap(archive *state.ArchiveReport) bool {
	mode := p.rec.Assignments[p.Primary].Settings["archive_mode"]
	waiting := archive != nil && archive.Oldest > usualArchiveDelay
	onlyPrimaryArchives := mode != "" && !strings.EqualFold(mode, "always")
	return waiting && onlyPrimaryArchives
}

// isForcedTo reports whether the operator has named a node, and accepts it whatever it lacks.
func (p *previewer) isForcedTo(node string) bool { return p.acceptUnfit && node == p.target }

// checkFitness rejects a switchover to an unfit node unless it is forced, and otherwise warns of that node.
func (p *previewer) checkFitness(node string) {
	reason := p.rec.Unfit[node]
	switch {
	case reason == "":
	case p.Kind == state.KindSwitchover && !p.isForcedTo(node):
		p.Rejections.Add(state.CodeTargetUnfit, "%s: correct its host (ramctrl status), or switch over regardless with "+
			"--to %s --force", failover.DescribeUnfit(node, reason), node)
	default:
		p.warn("%s: queries can fail or miss rows, and unique indexes can accept duplicates, until that is corrected "+
			"(ramctrl status)", failover.DescribeUnfit(node, reason))
	}
}

// checkSlots rejects a switchover to a node that lacks a protected logical slot, declared or not, unless it is forced.
// It warns of each slot that would be lost, or whose consumer may be ahead of that node.
func (p *previewer) checkSlots(in state.FailoverInput, decision state.Decision) {
	node := decision.Chosen
	if node == p.Primary {
		return
	}
	missing := p.rec.Slots.MissingOn(p.obs.Nodes[node].Report.Server)
	switch {
	case len(missing) == 0:
	case p.Kind == state.KindSwitchover && !p.isForcedTo(node):
		p.Rejections.Add(state.CodeTargetUnfit, "node %[1]s has no copy of %[2]s yet: try again when it has one (ramctrl "+
			"nodes replication status), or switch over regardless with --to %[1]s --force", node, state.DescribeSlots(missing))
	default:
		p.warn("%s would be lost, because node %s has no copy", state.DescribeSlots(missing), node)
	}
	if p.Kind == state.KindSwitchover {
		return // the new primary will have all WAL, so no consumer can be ahead
	}
	for i, s := range failover.SlotsAfter(p.rec, p.obs, in, decision) {
		switch before := p.rec.Slots[i]; {
		case slices.Contains(missing, s.Name):
		case s.State != before.State:
			p.warn("logical slot %s would be dropped: its consumer may have received commits after %s, which node %s lacks",
				s.Name, p.obs.Nodes[node].Report.Server.LSN, node)
		case s.Fork != before.Fork:
			p.warn("%s", state.DescribeFork([]string{s.Name}, s.Fork.LSN))
		}
	}
}

// checkReadiness rejects a switchover to a node that is not known to have what a primary needs, unless it is forced, and
// otherwise warns of that node.
func (p *previewer) checkReadiness(node string) {
	unmet, lacks := readiness.During(p.rec, p.obs, p.Kind, p.Primary).Lacks(node, readiness.Serve)
	switch {
	case !lacks:
	case p.Kind == state.KindSwitchover && !p.isForcedTo(node):
		p.Rejections.Add(state.CodeTargetUnfit, "node %[1]s is not ready to be the primary: %[2]s; then try again, or switch "+
			"over regardless with --to %[1]s --force", node, unmet.Message)
	default:
		p.warn("node %s is not ready to be the primary: %s", node, unmet.Message)
	}
}
