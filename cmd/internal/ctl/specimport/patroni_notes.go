package specimport

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/spec"
)

// addPatroni adds Patroni-specific information to the servers, and records the settings that a spec cannot express.
func (f *found) addPatroni(members []memberConfig, api apiResponses, shared dynamicConfig, sharedFile string) {
	// The API lists only running members, so those of the files are added.
	known := api.members
	for _, c := range members {
		at := c.address()
		if !slices.ContainsFunc(known, func(m apiMember) bool { return m.Name == c.Name }) {
			known = append(known, apiMember{
				Name: c.Name, Host: at.host, Port: at.port,
				URL: cmp.Or(c.REST.ConnectAddress, c.REST.Listen), Tags: c.Tags,
			})
		}
	}
	f.addUnread(members, known)
	for _, s := range f.servers {
		for _, m := range known {
			if m.Host == s.host && cmp.Or(m.Port, defaultPort) == s.port {
				s.hostname = m.Name
				s.healthPort = healthPort(m.URL)
				s.priority = priorityOf(m.Tags)
				f.addTags(s, m)
			}
		}
	}
	for _, m := range known {
		// The slots in memberSlots get no slot block, because ram creates its own for standbys. A permanent slot with a
		// member's name is imported like any other.
		name := patroniSlotName(m.Name)
		if _, permanent := shared.Slots[name]; !permanent {
			f.memberSlots = append(f.memberSlots, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(shared.Slots)) {
		for _, s := range f.servers {
			if !slices.ContainsFunc(s.slots, func(other slot) bool { return other.name == name }) {
				s.slots = append(s.slots, slot{
					name: name, plugin: shared.Slots[name].Plugin,
					database: shared.Slots[name].Database, active: true,
				})
			}
		}
	}
	for _, c := range members {
		for _, part := range c.unsupported() {
			f.note(part.what, part.node, c.file.Name, part.reason)
		}
	}
	f.note("standby_cluster", shared.StandbyCluster, sharedFile, "ram does not support standby clusters: promote it first")
}

// addUnread adds a server for each member that could not be read, with the settings of the first server that was read.
// This is common with Debian's configuration, in which Patroni has no password and connects through each host's Unix
// socket.
func (f *found) addUnread(members []memberConfig, known []apiMember) {
	for _, s := range f.servers {
		for _, c := range members {
			// A server that was read through its Unix socket gets the network address of the member with its data
			// directory.
			if strings.HasPrefix(s.host, "/") && path.Clean(c.PostgreSQL.DataDir) == path.Clean(s.dataDir) {
				at := c.address()
				s.host, s.port = at.host, at.port
			}
		}
	}
	isAt := func(host string, port int) bool {
		return slices.ContainsFunc(f.servers, func(s *server) bool { return s.host == host && s.port == port })
	}
	if !f.servers[0].started.IsZero() { // otherwise all servers come from files
		f.missing = slices.DeleteFunc(f.missing, func(m missing) bool { return isAt(m.at.host, m.at.port) })
	}
	for _, m := range known {
		if port := cmp.Or(m.Port, defaultPort); m.Host != "" && !isAt(m.Host, port) {
			// standIn copies the server with another address.
			s := f.servers[0].standIn(m.Host, port)
			s.standby = m.Role != "leader"
			f.servers = append(f.servers, s)
		}
	}
}

// patroniSlotName returns the name of the slot that Patroni gives to a member.
func patroniSlotName(member string) string {
	return invalidInSlotName.ReplaceAllStringFunc(strings.ToLower(member), func(c string) string {
		if strings.Contains("-. ", c) {
			return "_"
		}
		return fmt.Sprintf("u%04d", []rune(c)[0])
	})
}

var invalidInSlotName = regexp.MustCompile(`[^a-z0-9_]`)

// part is a part of a member's configuration.
type part struct {
	what   string
	node   yaml.Node
	reason string
}

// unsupported returns the settings that ram handles differently or does not support.
func (c memberConfig) unsupported() []part {
	local := c.PostgreSQL
	return []part{
		{"callbacks", local.Callbacks, "ram has no role change callbacks: use a notify block with a command, " +
			"or GET /primary for load balancers"},
		{"pre_promote", local.PrePromote, "a promotion must not wait for a command"},
		{"before_stop", local.BeforeStop, "a stop must not wait for a command"},
		{"create_replica_methods", local.ReplicaMethods, "ramd clones standbys from the primary or from its own backups"},
		{"recovery_conf", local.RecoveryConf, "standbys get all WAL from the primary; with an archive block, also from the archive"},
		{"watchdog", c.Watchdog.Mode, "ramd's guard stops PostgreSQL when its lease expires; " +
			"enable the kernel watchdog with ramd start --watchdog"},
	}
}

// note records that a setting is left out, unless it is disabled or was already recorded for another member.
func (f *found) note(what string, node yaml.Node, file, reason string) {
	isDisabled := node.IsZero() || (node.Kind == yaml.ScalarNode && isOff(node))
	if isDisabled || slices.ContainsFunc(f.leftOut, func(l LeftOut) bool { return l.What == what }) {
		return
	}
	f.leftOut = append(f.leftOut, LeftOut{What: what, Source: fileLine(file, node.Line), Why: reason})
}

// knownTags maps each of Patroni's built-in tags to the reason why a spec cannot express it. The reason is empty for a
// tag that a spec can express.
var knownTags = map[string]string{
	"nofailover": "", "failover_priority": "",
	"noloadbalance": "all standbys respond to load balancer health checks: exclude the host in the load balancer",
	"nosync":        "every node that can be promoted can be a synchronous standby",
	"nostream":      "every standby uses streaming replication",
	"replicatefrom": "the node streams from the primary until you add upstream to its block",
	"clonefrom":     "ramd chooses the source of a clone",
}

// addTags copies a member's user-defined tags to its server. It records as left out those that may be secrets, and the
// enabled built-in tags that a spec cannot express.
func (f *found) addTags(s *server, m apiMember) {
	for _, name := range slices.Sorted(maps.Keys(m.Tags)) {
		value := m.Tags[name]
		reason, known := knownTags[name]
		switch {
		case !known && spec.LooksSecret(name, value.Value):
			f.leftOut = append(f.leftOut, LeftOut{What: "tag " + name + " of " + m.Name, Why: noSecrets})
		case !known && value.Kind == yaml.ScalarNode:
			put(&s.tags, name, value.Value)
		case reason != "" && !isOff(value):
			f.leftOut = append(f.leftOut, LeftOut{What: "tag " + name + " of " + m.Name, Why: reason})
		}
	}
}

// priorityOf returns a member's failover priority from its tags. Patroni's default priority is 1, so the value of the
// tag is multiplied by ram's default priority. A member with a priority of zero or less is never promoted.
func priorityOf(tags map[string]yaml.Node) int {
	if !isOff(tags["nofailover"]) {
		return 0
	}
	priority, err := strconv.Atoi(tags["failover_priority"].Value)
	if err != nil {
		return spec.DefaultPriority
	}
	return max(0, priority) * spec.DefaultPriority
}

// isOff reports whether a value is missing or false. Patroni reads YAML 1.1, which has several spellings of false.
func isOff(value yaml.Node) bool {
	return slices.Contains([]string{"", "false", "no", "off", "0", "null", "~"}, strings.ToLower(value.Value))
}
