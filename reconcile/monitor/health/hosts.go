package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// KnownDefects is a running release of PostgreSQL that has known defects. Its subject is the release, and its detail has
// one line for each defect.
const KnownDefects state.ConditionCode = "known_defects"

var hostRules = []rule{
	{
		code:      "dns_failing",
		meaning:   "The lookup of a node's host name fails or is slow.",
		remedy:    "Repair the resolver or its records, or add the names to `/etc/hosts`.",
		onCluster: checkHostNames, beforeSpec: true, delay: retryDelay,
	},
	{
		code:      "binaries_outdated",
		meaning:   "Notice: a server runs other binaries than those that are installed.",
		remedy:    "Run `ramctrl upgrade --minor`.",
		onCluster: func(c *cluster) List { return OutdatedBinaries(c.obs) },
	},
	{
		code:      KnownDefects,
		meaning:   "Notice: the running release of PostgreSQL has [known defects](upgrades.md#known-defects).",
		remedy:    "[Install the latest minor release](../handbook.md#patch-the-hosts).",
		onCluster: func(c *cluster) List { return Defects(c.obs) },
	},
	{
		code:      "old_defaults",
		meaning:   "Notice: the cluster lacks the text search configuration that initdb chooses.",
		remedy:    "[Set it in the spec](differences.md#older-and-adopted-clusters), to either value.",
		onCluster: checkDefaults,
	},
}

// checkDefaults reports a cluster without the plain defaults, until its spec chooses a text search configuration.
func checkDefaults(c *cluster) List {
	isUndecided := func(n spec.Node) bool { return n.HasData() && c.rec.Spec.Parameter(n, pgconf.TextSearchSetting) == "" }
	if c.rec.SystemID == 0 || c.rec.PlainDefaults || !slices.ContainsFunc(c.rec.Spec.Nodes, isUndecided) {
		return nil
	}
	return notice("text search does not stem words by default, unlike on a server from initdb or in a new cluster",
		`set default_text_search_config in parameters: "pg_catalog.simple" changes nothing, and "pg_catalog.english" `+
			"requires computing stored tsvector values again")
}

// checkHostNames returns one warning for the names that have no address from an earlier lookup, and one for those that
// have.
func checkHostNames(c *cluster) List {
	check := func(hasAddress bool, effect string) List {
		var names, nodes []string
		for _, n := range c.reachable {
			for _, host := range n.view.Report.UnresolvedHosts {
				if host.HasAddress == hasAddress {
					names = append(names, host.Name)
					nodes = append(nodes, n.name)
				}
			}
		}
		if len(names) == 0 {
			return nil
		}
		slices.Sort(names)
		return warning(fmt.Sprintf("DNS lookups of %s fail on %s; %s", strings.Join(slices.Compact(names), ", "),
			strings.Join(slices.Compact(nodes), ", "), effect), "check the resolver and its records")
	}
	return slices.Concat(check(false, "no earlier address is known, so connections between these nodes fail"),
		check(true, "ram uses the last known addresses, but applications may be unable to connect"))
}

// MinorUpgradeCommand is the command that restarts all servers that run outdated binaries.
const MinorUpgradeCommand = "ramctrl upgrade --minor"

// OutdatedBinaries describes the servers whose running binaries differ from the installed ones. Plans have it in JSON.
func OutdatedBinaries(obs state.Observed) (found List) {
	where := map[string][]string{} // nodes by difference
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		if v := obs.Nodes[name]; v.Running() && v.Report.Server.Binaries.Outdated() {
			difference := v.Report.Server.Binaries.String()
			where[difference] = append(where[difference], name)
		}
	}
	for _, difference := range slices.Sorted(maps.Keys(where)) {
		found = append(found, notice("PostgreSQL on "+strings.Join(where[difference], ", ")+": "+difference,
			"to restart while the poolers hold their clients, run "+MinorUpgradeCommand)...)
	}
	return found
}

// Defects describes the known defects of the oldest release that a server runs, if it has any. Plans show it too.
func Defects(obs state.Observed) List {
	var running []pg.Release
	for _, v := range obs.Nodes {
		if v.Running() {
			running = append(running, pg.Release(v.Report.Server.Version))
		}
	}
	if len(running) == 0 {
		return nil
	}
	release := slices.Min(running)
	var effects []string
	var fixes []pg.Release
	for _, defect := range pg.DefectsOf(release) {
		effects = append(effects, defect.String())
		fixes = append(fixes, defect.FixedIn(release.Major()))
	}
	if len(effects) == 0 {
		return nil
	}
	remedy := fmt.Sprintf("install %s or later", slices.Max(fixes))
	// Zero means that no release of this major version corrects the defect.
	if slices.Contains(fixes, 0) {
		remedy = "upgrade to a later major version"
	}
	return List{{
		Severity: state.Info, Subject: release.String(), Remedy: remedy, Detail: strings.Join(effects, "\n"),
		Message: fmt.Sprintf("PostgreSQL %s has %s", release, state.Count(len(effects), "known defect")),
	}}
}
