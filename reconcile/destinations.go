package reconcile

import (
	"slices"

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
		return
	}
	for _, old := range before.Destinations() {
		isCommand := old.Name == spec.ArchiveCommand
		// PostgreSQL runs the command itself once there is no archive block.
		handedBack := isCommand && next.Archive == nil && hasArchiveCommand(next)
		released := next.ReleaseTo != "" && before.ReleaseTo == "" && !handedBack
		switch cause := interruptsForwarding(before, next); {
		case handedBack && !enablesArchiver(next):
			d.out.warn("archive_command gets no more WAL, not even its present backlog, because archive_mode is off " +
				"without the archive block: to keep it, set archive_mode = \"on\" in parameters, and take a new " +
				"backup for it afterwards")
		case released && isCommand:
			d.out.warn("archive_command gets no more WAL after the release, not even its present backlog, because a " +
				"released server archives only as it did before an adoption: check archive_mode and archive_command " +
				"on every server afterwards, and then take a new backup for it")
		case released, !handedBack && !slices.Contains(next.Destinations(), old):
			d.out.warn("%s gets no more WAL, not even its present backlog: its backups can never be recovered to a "+
				"later time", state.DescribeDestination(old.Name))
		case cause != "":
			d.out.warn("%s never gets the WAL that it has not received before %s: check its backlog with ramctrl "+
				"status, and take a new backup for it afterwards", state.DescribeDestination(old.Name), cause)
		}
	}
	if next.ForwardsToPgBackRest() && before != nil && next.Postgres.Version != before.Postgres.Version {
		d.out.warn("pgBackRest rejects the WAL of another major version: run pgbackrest stanza-upgrade after the " +
			"upgrade; the WAL waits in the repository meanwhile")
	}
}

func hasArchiveCommand(c *spec.Cluster) bool {
	return slices.ContainsFunc(c.Nodes, func(n spec.Node) bool { return c.Parameter(n, spec.ArchiveCommand) != "" })
}

// enablesArchiver reports whether the parameters turn archive_mode on for every node that can become the primary.
func enablesArchiver(c *spec.Cluster) bool {
	setting, _ := pg.LookupSetting("archive_mode", c.Postgres.Version)
	return !slices.ContainsFunc(c.Nodes, func(n spec.Node) bool {
		mode := setting.Normalize(c.Parameter(n, "archive_mode"))
		return n.HasData() && n.Promotable() && mode != "on" && mode != "always"
	})
}

// interruptsForwarding returns the change after which the backlog of a destination is no longer sent, or an empty
// string. before must have an archive block.
func interruptsForwarding(before, next *spec.Cluster) string {
	switch {
	case next.ReleaseTo != "" && before.ReleaseTo == "":
		return "the release"
	case next.Postgres.Version != before.Postgres.Version:
		return "the change of the major version"
	case next.Archive == nil:
		return "the archive block is removed"
	case state.RepositoryURL(next, next.Archive.Repository) != state.RepositoryURL(before, before.Archive.Repository):
		return "the archive moves to another repository"
	}
	return ""
}
