package ctl

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// movedCommands maps the name of a command in release 0.1.0 to its current parent and name. The old names are hidden,
// and must work until the next major version; see examples/guides/stability.md.
var movedCommands = map[string]string{
	"audit":       "events audit",
	"bug-report":  "tools bug-report",
	"completion":  "tools completion",
	"drift":       "spec drift",
	"dsn":         "connect dsn",
	"encrypt":     "secrets encrypt",
	"example":     "tools example",
	"explain":     "failover explain",
	"fmt":         "spec fmt",
	"history":     "spec history",
	"import":      "spec import",
	"keygen":      "secrets keygen",
	"log-level":   "logs level",
	"notify":      "tools notify",
	"psql":        "connect psql",
	"reinit":      "nodes reinit",
	"release":     "spec release",
	"reload":      "nodes reload",
	"replication": "nodes replication",
	"restart":     "nodes restart",
	"rollback":    "spec rollback",
	"takeover":    "failover takeover",
	"token":       "secrets token",
}

// moveCommands hides each of root's commands that has moved, and adds its copy at the current path. A cobra command can
// have only one parent, so copies must be a second instance of root's commands.
func moveCommands(root *cobra.Command, copies []*cobra.Command) {
	for _, cmd := range copies {
		oldName := cmd.Name()
		path, hasMoved := movedCommands[oldName]
		if !hasMoved {
			continue
		}
		subcommand(root, oldName).Hidden = true
		parent, name, _ := strings.Cut(path, " ")
		cmd.Use = name + strings.TrimPrefix(cmd.Use, oldName)
		subcommand(root, parent).AddCommand(cmd)
	}
}

// subcommand returns the subcommand with the given name, which may be hidden, or nil if there is none.
func subcommand(parent *cobra.Command, name string) *cobra.Command {
	all := parent.Commands()
	i := slices.IndexFunc(all, func(cmd *cobra.Command) bool { return cmd.Name() == name })
	if i < 0 {
		return nil
	}
	return all[i]
}
