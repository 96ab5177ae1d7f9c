package planner

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// warnOfDestinations describes what the tool of a new archive_command requires, and the changes after which a
// destination has a gap.
func (d *reviewer) warnOfDestinations() {
	before, next := d.rec.Spec, d.written // before is nil until the first revision
	if !d.out.isPreview() {
		return
	}
	if next.ForwardsToPgBackRest() && !before.ForwardsToPgBackRest() {
		d.out.warn("pgBackRest refuses to back up a server with archive_mode = always, which the archive block sets: " +
			"add archive-mode-check=n to its configuration. Leave archive-check on: ram mentions pgbackrest in " +
			"PostgreSQL's archive_command, as that check requires")
	}
	if d.rec.SystemID == 0 {
		// A cluster without data has archived nothing.
		return
	}
	for _, old := range before.Destinations() {
		isCommand := old.Name == spec.ArchiveCommand
		// PostgreSQL runs the command itself once there is no archive block.
		handedBack := isCommand && next.Archive == nil && next.HasArchiveCommand()
		released := next.ReleaseTo != "" && before.ReleaseTo == "" && !handedBack
		subject := state.DescribeDestination(old.Name)
		switch {
		case handedBack && !enablesArchiver(next):
			d.out.warn("archive_command gets no more WAL after its present backlog, because archive_mode is off " +
				"without the archive block: to keep it, set archive_mode = \"on\" in parameters")
		case released && isCommand:
			d.out.warn("archive_command gets no more WAL after the release, unless the server had it before an " +
				"adoption: check archive_mode and archive_command on every server afterwards, and take a new backup " +
				"for it if you must set them")
		case released:
			d.out.warn("%s gets no more WAL after the release: its backups can never be recovered to a later time", subject)
		case !handedBack && !slices.Contains(next.Destinations(), old):
			d.out.warn("%s gets no more WAL, not even its present backlog: its backups can never be recovered to a "+
				"later time", subject)
		case next.Postgres.Version != before.Postgres.Version:
			d.out.warn("%s never gets the WAL that it has not received before the change of the major version: check "+
				"its backlog with ramctrl status, and take a new backup for it afterwards", subject)
		case slices.Contains(before.DestinationsToDrain(next), old):
			// The destination stays, but the archive is removed or moves to another URL.
			d.out.warn("%s gets its backlog from the previous archive: keep that repository available until it "+
				"has caught up", subject)
		}
	}
	if next.ForwardsToPgBackRest() && before != nil && next.Postgres.Version != before.Postgres.Version {
		d.out.warn("pgBackRest rejects the WAL of another major version: run pgbackrest stanza-upgrade after the " +
			"upgrade; the WAL waits in the repository meanwhile")
	}
}

// warnOfIsolation announces that a cluster from a backup will not use the parts of the spec that act on the outside.
// Those are archive_command, the endpoint and notifications, which may still be the original cluster's.
func (d *reviewer) warnOfIsolation() {
	if !state.ActsOnOutside(d.written) {
		return
	}
	// With if_exists there may be no backup. The run then warns when it has restored one.
	willRestore := d.rec.SystemID == 0 && state.BootstrapSource(d.written) != nil && !d.written.Bootstrap.Restore.IfExists
	if willRestore || d.rec.UnconfirmedCopy {
		d.out.plan.Remark(state.IsolationReason + "; " + state.IsolationRemedy)
	}
}

// maxBacklogAge is how far a destination may be behind when archiving ends. A busy one always lacks a few files.
const maxBacklogAge = time.Minute

// backlogRejections rejects a release, or the removal of the archive block, while a destination is unlikely to receive
// its backlog soon. A move of the archive is never rejected, because the failure of the
// old repository may be its reason.
func (d *reviewer) backlogRejections() (rejected []Blocker) {
	before := d.rec.Spec
	if !d.out.isPreview() || before == nil {
		return nil
	}
	releases := d.written.ReleaseTo != "" && before.ReleaseTo == ""
	handsBack := before.Archive != nil && d.written.Archive == nil && d.written.HasArchiveCommand()
	var behind []string
	if report := d.obs.Nodes[d.rec.Primary].Report.Archive; report != nil {
		for _, r := range report.Destinations {
			needsBacklog := releases || handsBack && r.Name == spec.ArchiveCommand
			stuck := r.Backlog > 0 && (r.Failure != "" || r.Oldest > maxBacklogAge)
			if needsBacklog && stuck {
				behind = append(behind, r.Name)
			}
		}
	}
	if releases {
		for _, ended := range d.rec.EndedArchives {
			// These are earlier archives from which a destination may still lack WAL.
			_, destinations := d.rec.BacklogOf(ended)
			for _, destination := range destinations {
				behind = append(behind, destination.Name)
			}
		}
	}
	slices.Sort(behind)
	for _, name := range slices.Compact(behind) {
		rejected = append(rejected, Blocker{
			Code: state.CodeOperationBlocked, Rejected: true,
			Reason: state.DescribeDestination(name) + " lacks WAL that only ram's archive has: retry when ramctrl " +
				"status shows that it has caught up, or give that WAL up by first applying a spec without that destination",
		})
	}
	return rejected
}

// enablesArchiver reports whether the parameters turn archive_mode on for every node that can become the primary.
func enablesArchiver(c *spec.Cluster) bool {
	setting, _ := pg.LookupSetting("archive_mode", c.Postgres.Version)
	return !slices.ContainsFunc(c.Nodes, func(n spec.Node) bool {
		mode := setting.Normalize(c.Parameter(n, "archive_mode"))
		archives := mode == "on" || mode == "always"
		return n.HasData() && n.Promotable() && !archives
	})
}
