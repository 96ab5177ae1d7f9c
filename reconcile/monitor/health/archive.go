package health

import (
	"cmp"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

const archiveFailing state.ConditionCode = "archive_failing"

var archiveRules = []rule{
	{
		code:      archiveFailing,
		meaning:   "The primary cannot archive WAL, has kept a file for 3 minutes, or has 2 GB waiting.",
		remedy:    "Check the repository's free space, credentials and network. Archiving catches up automatically.",
		onCluster: checkArchive, reason: state.CodeArchiveFailing, kind: state.EventArchive,
		delay: retryDelay, planned: plannedOnPrimary, uncertain: isNotRunning,
	},
	{
		code:    "standby_backlog",
		meaning: "A standby keeps WAL that it does not find in the archive.",
		remedy:  "Check that the standby's host can read the repository, and has its key.",
		onNode:  checkStandbyBacklog, reason: state.CodeArchiveFailing, kind: state.EventArchive, delay: retryDelay,
		planned: plannedTransition,
	},
	{
		code:    "destination_failing",
		meaning: "A further destination of the WAL has failed or lagged for minutes.",
		remedy: "Correct the [destination](backups.md#further-destinations-for-wal), which then catches up, or " +
			"remove it from the spec.",
		onCluster: checkDestinations, reason: state.CodeArchiveFailing, kind: state.EventArchive, uncertain: isNotRunning,
	},
}

func checkArchive(c *cluster) List {
	archive := c.obs.Nodes[c.rec.Primary].Report.Archive
	// ArchiveProblem reports only a backlog that is old or large. For its own repositories, ram also reports any
	// current failure.
	problem := state.ArchiveProblem(archive)
	severity := state.Warning // without a repository, the archive belongs to another tool
	if archive != nil && len(c.rec.Spec.Repositories) > 0 {
		severity = state.Failure
		problem = cmp.Or(problem, archive.Failure)
	}
	if problem == "" {
		return nil
	}
	return condition(severity, "WAL is not archived: "+problem, "check the archive, and "+seeLogs(c.rec.Primary))
}

func checkStandbyBacklog(n node) List {
	problem := state.ArchiveProblem(n.view.Report.Archive)
	if problem == "" || n.name == n.rec.Primary || n.primaryExplainsBacklog() {
		return nil
	}
	return failure("it keeps WAL that it has not found in the archive: "+problem, "check that its host can read the repository")
}

// standbyCatchUp is how long a standby's backlog may outlast that of the primary.
const standbyCatchUp = time.Minute

// primaryExplainsBacklog reports whether standbys are expected to have a backlog, because the primary has one or has
// just archived it.
func (c *cluster) primaryExplainsBacklog() bool {
	_, isOpen := c.rec.Alerts.Of(state.ConditionID{Code: archiveFailing})
	if isOpen || state.ArchiveProblem(c.obs.Nodes[c.rec.Primary].Report.Archive) != "" {
		return true
	}
	end, ended := c.rec.LastEventOf(func(e state.Event) bool { return e.Topic == state.Topic(archiveFailing) })
	return ended && c.obs.Now.Sub(end.At) < standbyCatchUp
}

func checkDestinations(c *cluster) List {
	return failure(strings.Join(state.DestinationProblems(c.obs.Nodes[c.rec.Primary].Report.Archive), "; "), "")
}
