// Package checklist checks a spec against those items of examples/guides/handbook.md that a spec can show. The guide
// names each of them, and a test keeps the two lists equal.
package checklist

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/spec"
)

// Miss is an item of the checklist that a spec does not meet.
type Miss struct {
	// Item is one of [Items].
	Item string `json:"item"`
	// Problem states what the spec lacks. It quotes no value, because that may be sensitive.
	Problem string `json:"problem"`
	Remedy  string `json:"remedy"`
}

// rule checks one item.
type rule struct {
	item string
	// problem returns Miss.Problem, or "" if the spec meets the item.
	problem func(*spec.Cluster) string
	remedy  string
}

// rules are in the order of the guide.
var rules = []rule{
	{"voters", tooFewVoters, "add nodes on other hosts; the third can be a witness"},
	{"zones", tooFewZones, "set zone on every node, with three zones in all and promotable nodes in two"},
	{"quorum", asynchronous, `set mode = "quorum" in the replication block`},
	{"resources", untuned, "add a resources block with memory and cpus to the postgres block"},
	{
		"slot-limit", disabled("max_slot_wal_keep_size", "a lost standby retains WAL until the disk is full"),
		"set it in parameters, for example to a quarter of the disk",
	},
	{
		"temp-limit", disabled("temp_file_limit", "one query can fill the disk"),
		"set it in parameters, for example to a tenth of the disk",
	},
	{
		"slow-log", disabled("log_min_duration_statement", "slow statements are not logged"),
		`set it in parameters, for example to "1s"`,
	},
	{"tls", clearText, "keep TLS on, and begin each hba line for other hosts with hostssl"},
	{"backups", noBackups, "add repository, archive and backup blocks"},
	{"verify", unverified, `add verify { schedule = "0 5 * * 0" } to a backup block`},
	{"encryption", unencrypted, "add an encryption block to the repository, with a key from ramctrl backup keygen"},
}

// Items returns the names of all items that [Check] covers, in the order of the guide.
func Items() []string {
	var items []string
	for _, r := range rules {
		items = append(items, r.item)
	}
	return items
}

// Check returns the items that a valid spec misses, in the order of [Items].
func Check(c *spec.Cluster) []Miss {
	var misses []Miss
	for _, r := range rules {
		if problem := r.problem(c); problem != "" {
			misses = append(misses, Miss{Item: r.item, Problem: problem, Remedy: r.remedy})
		}
	}
	return misses
}

// minVoterHosts is the smallest number of hosts of which a majority survives the loss of one.
const minVoterHosts = 3

func tooFewVoters(c *spec.Cluster) string {
	hosts := map[string]bool{}
	for _, n := range c.Nodes {
		if c.Topology().Votes(n) {
			hosts[strings.ToLower(n.Host)] = true
		}
	}
	if len(hosts) >= minVoterHosts {
		return ""
	}
	return "fewer than three hosts have a voter, so the loss of one can leave no quorum"
}

func tooFewZones(c *spec.Cluster) string {
	switch {
	case c.Topology().SpreadsVoters():
		return ""
	case c.Replication.Survive == spec.SurviveNode:
		return `the replication block has survive = "node", which ignores zones`
	}
	return "the nodes are not spread over three zones, so the loss of one can stop the cluster"
}

func asynchronous(c *spec.Cluster) string {
	if c.Replication.Mode == spec.ModeQuorum {
		return ""
	}
	return "replication is asynchronous, so a failover can lose acknowledged commits"
}

func untuned(c *spec.Cluster) string {
	nodes := dataNodesThat(c, func(n spec.Node) bool {
		resources := c.ResourcesOf(n)
		return resources.Memory == 0 || resources.CPUs == 0
	})
	if nodes == "" {
		return ""
	}
	return fmt.Sprintf("the memory or the processors of %s are not stated, so no settings are derived from them", nodes)
}

// disabled returns the check of a parameter whose default, -1, turns a feature off. effect is the consequence of that.
func disabled(parameter, effect string) func(*spec.Cluster) string {
	return func(c *spec.Cluster) string {
		setting, _ := pg.LookupSetting(parameter, c.Postgres.Version)
		nodes := dataNodesThat(c, func(n spec.Node) bool {
			value := c.Parameter(n, parameter)
			return value == "" || setting.Equal(value, "-1")
		})
		if nodes == "" {
			return ""
		}
		return fmt.Sprintf("%s is off on %s, so %s", parameter, nodes, effect)
	}
}

// dataNodesThat returns the names of the matching data nodes, separated by commas.
func dataNodesThat(c *spec.Cluster, match func(spec.Node) bool) string {
	var names []string
	for _, n := range c.Nodes {
		if n.HasData() && match(n) {
			names = append(names, n.Name)
		}
	}
	return strings.Join(names, ", ")
}

func clearText(c *spec.Cluster) string {
	if c.Postgres.TLS == spec.TLSOff {
		return "TLS is off"
	}
	for i, line := range c.Postgres.HBA {
		if hba.AdmitsClearText(line, c.Postgres.Version) {
			return fmt.Sprintf("line %d of hba admits clients from other hosts without encryption", i+1)
		}
	}
	return ""
}

func noBackups(c *spec.Cluster) string {
	switch {
	case len(c.Backups) == 0:
		return "no backup is scheduled"
	case c.Archive == nil:
		return "WAL is not archived, so a restore loses all commits since the backup"
	}
	return ""
}

func unverified(c *spec.Cluster) string {
	if slices.ContainsFunc(c.Backups, func(b spec.Backup) bool { return b.Verify != nil }) {
		return ""
	}
	return "no test restore is scheduled"
}

func unencrypted(c *spec.Cluster) string {
	for _, r := range c.Repositories {
		// A repository that is only read, such as the source of a restore, receives no new data.
		if r.Encryption == nil && isWritten(c, r.Name) {
			return fmt.Sprintf("repository %s is not encrypted", r.Name)
		}
	}
	return ""
}

// isWritten reports whether a repository receives backups or WAL.
func isWritten(c *spec.Cluster, repository string) bool {
	if slices.ContainsFunc(c.Backups, func(b spec.Backup) bool { return b.Repository == repository }) {
		return true
	}
	if c.Archive == nil {
		return false
	}
	return c.Archive.Repository == repository || slices.Contains(c.Archive.CopyTo, repository)
}
