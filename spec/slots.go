package spec

import (
	"fmt"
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

// SlotSyncVersion is the first major version that can synchronize logical slots to standbys.
//
// See https://www.postgresql.org/docs/current/logical-replication-failover.html.
const SlotSyncVersion = 17

// HasLogicalSlots reports whether the spec declares a logical slot.
func (c *Cluster) HasLogicalSlots() bool { return slices.ContainsFunc(c.Slots, Slot.Logical) }

// SyncsSlots reports whether the declared logical slots are synchronized to standbys, so that consumers miss no changes
// after a failover.
func (c *Cluster) SyncsSlots() bool {
	return c.HasLogicalSlots() && c.Postgres.Version >= SlotSyncVersion
}

var slotPattern = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)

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
		warnCodeExecution(p, at+".plugin", pg.OutputPluginsSetting, s.Plugin)
		switch {
		case s.Plugin == "" && s.Database != "":
			p.errorf(at+".database",
				`add plugin = "pgoutput" or another output plugin, or remove database for a physical slot`,
				"slot %q has a database and no plugin", s.Name)
		case s.Plugin != "" && s.Database == "":
			p.errorf(at+".plugin", `add database = "...", or remove plugin for a physical slot`,
				"slot %q has a plugin and no database", s.Name)
		case s.Logical() && c.versionUsable() && !c.SyncsSlots():
			p.warnf(at, fmt.Sprintf("have its consumer take a new snapshot after each switchover and failover, "+
				"or use PostgreSQL %d or later", SlotSyncVersion),
				"PostgreSQL %d cannot preserve a logical slot across a failover: %q is recreated on the new "+
					"primary, and its consumer misses any changes not yet received", c.Postgres.Version, s.Name)
		}
	}
	if c.HasLogicalSlots() && c.versionUsable() {
		c.validateSlotParameters(p, "postgres.parameters", c.Postgres.Parameters)
		for i, at := range c.nodePaths() {
			c.validateSlotParameters(p, at+".parameters", c.Nodes[i].Parameters)
		}
	}
}

// slotParameters are the values that parameters must have if the spec declares logical slots. An empty value means that
// ramd manages the parameter.
var slotParameters = []struct {
	name, value string
	synced      bool // applies only if SyncsSlots is true
}{
	{"wal_level", "logical", false},
	{"hot_standby_feedback", "on", true},
	{"sync_replication_slots", "on", true},
	{"synchronized_standby_slots", "", true},
}

func (c *Cluster) validateSlotParameters(p *problems, at string, parameters map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		for _, rule := range slotParameters {
			setting, known := pg.LookupSetting(name, c.Postgres.Version)
			if !known || rule.name != strings.ToLower(name) || rule.synced && !c.SyncsSlots() {
				continue
			}
			if rule.value == "" || setting.Check(parameters[name]) == nil && setting.Normalize(parameters[name]) != rule.value {
				p.errorf(at+"."+name, "remove it: ramd sets it for the slots",
					"%s cannot be %q with the logical slots of this spec", name, parameters[name])
			}
		}
	}
}
