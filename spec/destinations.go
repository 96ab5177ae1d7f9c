package spec

import (
	"slices"
	"strings"
)

// ArchiveCommand is the name of PostgreSQL's parameter, and of the Destination that it defines beside an archive block.
const ArchiveCommand = "archive_command"

// Destination receives the WAL after the repository of the archive block has stored it.
type Destination struct {
	// Name is the name of a repository, or ArchiveCommand.
	Name string
	// URL is that of the repository. It is empty for the command.
	URL string
}

// Destinations returns the further destinations of the WAL: the command first, and then those of Archive.CopyTo. c may
// be nil.
func (c *Cluster) Destinations() (all []Destination) {
	if c.ForwardsToCommand() {
		all = append(all, Destination{Name: ArchiveCommand})
	}
	if c == nil || c.Archive == nil {
		return all
	}
	for _, name := range c.Archive.CopyTo {
		if i := slices.IndexFunc(c.Repositories, func(r Repository) bool { return r.Name == name }); i >= 0 {
			all = append(all, Destination{name, c.Repositories[i].URL})
		}
	}
	return all
}

// DestinationsToDrain returns the destinations that the spec next keeps, although it removes the archive or moves it to
// another URL. They need their backlog from the archive of c, which may be nil.
func (c *Cluster) DestinationsToDrain(next *Cluster) []Destination {
	return slices.DeleteFunc(c.Destinations(), func(d Destination) bool {
		kept := slices.Contains(next.Destinations(), d) || d.Name == ArchiveCommand && next.HasArchiveCommand()
		return !kept || next.ArchiveURL() == c.ArchiveURL()
	})
}

// ArchiveURL returns the URL of the archive's repository, or an empty string if c is nil or has no archive block.
func (c *Cluster) ArchiveURL() string {
	if c == nil || c.Archive == nil {
		return ""
	}
	for _, r := range c.Repositories {
		if r.Name == c.Archive.Repository {
			return r.URL
		}
	}
	return ""
}

// HasArchiveCommand reports whether any node has an archive_command, with or without an archive block.
func (c *Cluster) HasArchiveCommand() bool {
	return slices.ContainsFunc(c.Nodes, func(n Node) bool { return c.Parameter(n, ArchiveCommand) != "" })
}

// ForwardsToCommand reports whether the spec has both an archive block and an archive_command. ramd then runs the
// command in place of PostgreSQL. c may be nil.
func (c *Cluster) ForwardsToCommand() bool {
	return c.forwardsTo(func(s string) bool { return s != "" })
}

// ForwardsToPgBackRest is like ForwardsToCommand, for a command that names pgBackRest.
func (c *Cluster) ForwardsToPgBackRest() bool {
	return c.forwardsTo(func(command string) bool { return strings.Contains(command, "pgbackrest") })
}

func (c *Cluster) forwardsTo(matches func(command string) bool) bool {
	return c != nil && c.Archive != nil &&
		slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.HasData() && matches(c.Parameter(n, ArchiveCommand)) })
}

// DisablesArchiveCommand reports whether the spec explicitly gives a node an empty archive_command.
func (c *Cluster) DisablesArchiveCommand(n Node) bool {
	at, command := c.locateParameter(n, ArchiveCommand)
	return at != "" && command == ""
}

// validateDestinations checks Archive.CopyTo, and that either every promotable node has an archive_command or no data
// node does. c.Archive must not be nil.
func (c *Cluster) validateDestinations(p *problems) {
	for i, name := range c.Archive.CopyTo {
		switch at := indexPath("archive.copy_to", i); {
		case name == c.Archive.Repository || slices.Index(c.Archive.CopyTo, name) < i:
			p.errorf(at, "remove it", "repository %q already receives the WAL", name)
		case name == ArchiveCommand:
			p.errorf(at, "rename the repository; a command in parameters needs no entry here", "the name %q is reserved", name)
		// validateReference itself reports a repository that does not exist, and then returns false.
		case c.validateReference(p, at, name) && !c.backsUpTo(name):
			p.warnf(at, "add a backup block for this repository",
				"no backup is stored in repository %q, so its WAL is never used or deleted", name)
		}
	}
	if !c.ForwardsToCommand() {
		return
	}
	for _, n := range c.Nodes {
		if n.HasData() && n.Promotable() && c.Parameter(n, ArchiveCommand) == "" {
			p.errorf("node."+n.Name, "write it in postgres { parameters = { ... } }, or give this node its own",
				"node %q has no archive_command, so the command would get no WAL while that node is the primary", n.Name)
		}
	}
}

func (c *Cluster) backsUpTo(repository string) bool {
	return slices.ContainsFunc(c.Backups, func(b Backup) bool { return b.Repository == repository })
}
