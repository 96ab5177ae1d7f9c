package spec

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Slot is a replication slot for an external consumer, such as a backup tool or change data capture. ram maintains it
// on the primary, including after a failover. The label is its name. The slot is logical if it has a plugin and a
// database, and physical otherwise.
type Slot struct {
	Name string `json:"name"`
	// Plugin is the output plugin of a logical slot, such as "pgoutput".
	//
	// Default: none, for a physical slot
	Plugin string `json:"plugin,omitempty"`
	// Database is the database whose changes a logical slot decodes.
	//
	// Default: none, for a physical slot
	Database string `json:"database,omitempty"`
}

// Logical reports whether s is a logical slot.
func (s Slot) Logical() bool { return s.Plugin != "" || s.Database != "" }

// HasLogicalSlots reports whether the spec declares a logical slot.
func (c *Cluster) HasLogicalSlots() bool { return slices.ContainsFunc(c.Slots, Slot.Logical) }

var slotPattern = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)

// validateSlots checks the slot blocks, and the parameters that logical slots need.
func (c *Cluster) validateSlots(p *problems) {
	paths := blockPaths("slot", c.Slots, func(s Slot) string { return s.Name })
	names := map[string]bool{}
	for i, s := range c.Slots {
		at := paths[i]
		switch {
		case !slotPattern.MatchString(s.Name):
			p.errorf(at, `use lower-case letters, digits and underscores, such as "barman"`,
				"slot name %q cannot be used: PostgreSQL does not accept it", s.Name)
		case strings.HasPrefix(s.Name, pg.SlotPrefix):
			p.errorf(at, "choose another name",
				"slot name %q cannot be used: the prefix %s is reserved for the slots of nodes", s.Name, pg.SlotPrefix)
		case names[s.Name]:
			p.errorf(at, "give each slot a unique name", "there are two slots named %q", s.Name)
		}
		names[s.Name] = true
		// An output plugin is a library, so a path causes the same warning as in a parameter that lists libraries.
		warnCodeExecution(p, at+".plugin", pg.OutputPluginsSetting, s.Plugin)
		switch {
		case s.Plugin == "" && s.Database != "":
			p.errorf(at+".database",
				`add plugin = "pgoutput" or another output plugin, or remove database for a physical slot`,
				"slot %q has a database and no plugin", s.Name)
		case s.Plugin != "" && s.Database == "":
			p.errorf(at+".plugin", `add database = "...", or remove plugin for a physical slot`,
				"slot %q has a plugin and no database", s.Name)
		}
	}
	if c.HasLogicalSlots() && c.versionUsable() {
		c.validateSlotParameters(p, "postgres.parameters", c.Postgres.Parameters)
		for i, at := range c.nodePaths() {
			c.validateSlotParameters(p, at+".parameters", c.Nodes[i].Parameters)
		}
	}
}

// slotParameters are the values that parameters must have if the spec declares logical slots.
var slotParameters = map[string]string{"wal_level": "logical", "hot_standby_feedback": "on"}

// validateSlotParameters reports the parameters that contradict slotParameters. It skips values that PostgreSQL
// rejects, which validateParameters reports.
func (c *Cluster) validateSlotParameters(p *problems, at string, parameters map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		setting, _ := pg.LookupSetting(name, c.Postgres.Version)
		value, required := parameters[name], slotParameters[strings.ToLower(name)]
		if required != "" && setting.Check(value) == nil && setting.Normalize(value) != required {
			p.errorf(at+"."+name, "remove it: ramd sets it for the slots",
				"%s cannot be %q with the logical slots of this spec", name, value)
		}
	}
}
