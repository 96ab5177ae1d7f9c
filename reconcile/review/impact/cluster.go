package impact

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/spec"
)

// survivesLess is Declaration.When for the attributes on which the table of package survival depends.
const survivesLess = "the cluster then survives less"

var clusterRules = table[*spec.Cluster]{
	pairs: single("cluster", func(c *spec.Cluster) *spec.Cluster { return c }),
	rules: []rule[*spec.Cluster]{
		{paths: "protect", impact: spec.ImpactWeaken, when: "an item is removed", effect: unprotects(spec.ProtectData)},
		{paths: "protect", impact: spec.ImpactWeaken, when: "an item is removed", effect: unprotects(spec.ProtectBackups)},
		{paths: "release_to", impact: spec.ImpactInterrupt, when: "set"},
		{
			paths: "release_to", impact: spec.ImpactWeaken, when: "set",
			effect: func(c change[*spec.Cluster]) string {
				return textIf(c.was.ReleaseTo == "" && c.is.ReleaseTo != "", "ends ram's failover and backups")
			},
		},
		{
			paths: "maintenance_window", impact: spec.ImpactWeaken, when: "the last block is removed",
			effect: func(c change[*spec.Cluster]) string {
				return textIf(len(c.was.MaintenanceWindows) > 0 && len(c.is.MaintenanceWindows) == 0,
					"removes all maintenance windows, so later changes restart servers at any time")
			},
		},
		{
			paths: "drift.ignore", impact: spec.ImpactWeaken, when: "a pattern is added",
			effect: func(c change[*spec.Cluster]) string {
				return listIf(missing(orZero(c.is.Drift).Ignore, orZero(c.was.Drift).Ignore), "ignores manual changes of %s")
			},
		},
		{paths: "slot", impact: spec.ImpactDestroy, when: blockRemoved},
	},
	harmless: `maintenance_window.schedule maintenance_window.duration maintenance_window.timezone
		drift.report drift.interval slot.plugin slot.database
		bootstrap.restore.repository bootstrap.restore.backup bootstrap.restore.target_time bootstrap.restore.accept_gap
		bootstrap.restore.if_exists
		bootstrap.existing.system_identifier bootstrap.existing.superuser bootstrap.existing.switchover_to`,
}

func unprotects(what string) func(change[*spec.Cluster]) string {
	return func(c change[*spec.Cluster]) string {
		return textIf(c.was.Protects(what) && !c.is.Protects(what), "removes %q from protect", what)
	}
}

var nodeRules = table[spec.Node]{
	pairs: func(before, after *spec.Cluster) []pair[spec.Node] {
		return byName("node ", spec.NodesByID(before.Nodes), after.Nodes, func(n spec.Node) string { return n.Name })
	},
	rules: []rule[spec.Node]{
		{paths: "node", impact: spec.ImpactInterrupt, when: blockRemoved},
		{paths: "node", impact: spec.ImpactWeaken, when: blockRemoved},
		{paths: "node", impact: spec.ImpactDestroy, when: blockRemoved},
		{paths: "node.host node.ports.postgres node.data_dir", impact: spec.ImpactInterrupt, when: "changed"},
		{paths: "node.data_dir", impact: spec.ImpactDestroy, when: "changed"},
		{
			paths:  "node.id node.zone node.site node.priority node.delay node.witness node.wal",
			impact: spec.ImpactWeaken, when: survivesLess,
		},
		{
			paths: "node.host", impact: spec.ImpactLockout, when: "changed", atLogin: true,
			effect: func(c change[spec.Node]) string {
				return textIf(c.was.HasData() && c.was.Host != c.is.Host,
					"can lock out clients that connect to %s at %s", c.object, c.was.Host)
			},
		},
		{
			paths: "node.ports.postgres", impact: spec.ImpactLockout, when: "changed", atLogin: true,
			effect: func(c change[spec.Node]) string {
				return textIf(c.was.HasData() && c.was.Ports.Postgres != c.is.Ports.Postgres,
					"can lock out clients that connect to port %d of %s", c.was.Ports.Postgres, c.object)
			},
		},
		{
			paths: "node.ports.api node.ports.health node.ports.metrics", impact: spec.ImpactLockout, when: "changed or removed",
			effect: func(c change[spec.Node]) string {
				was, is := c.was.Ports, c.is.Ports
				closes := was.API != is.API || was.Metrics != is.Metrics || replaced(was.Health, is.Health)
				return textIf(closes, "can lock out load balancers and monitoring that use an HTTP port of %s", c.object)
			},
		},
		{
			paths: "node.tags", impact: spec.ImpactLockout, when: "a tag is changed or removed",
			effect: func(c change[spec.Node]) string {
				var lost []string
				for key, value := range c.was.Tags {
					if next, stays := c.is.Tags[key]; !stays || next != value {
						lost = append(lost, key)
					}
				}
				slices.Sort(lost)
				return listIf(lost, "can lock out clients whose load balancer selects %s by the tag %s", c.object)
			},
		},
		{
			paths: "node.delay", impact: spec.ImpactLockout, when: "set",
			effect: func(c change[spec.Node]) string {
				return textIf(c.was.Delay == 0 && c.is.Delay > 0, "takes current data away from the readers of %s", c.object)
			},
		},
		{
			paths: "node.delay", impact: spec.ImpactWeaken, when: "lowered or removed",
			effect: func(c change[spec.Node]) string {
				return textIf(c.is.Delay < c.was.Delay, "shortens the time for which %s keeps earlier data", c.object)
			},
		},
	},
	harmless: "node.upstream node.min_free_space node.workers node.wal_limit node.ports.raft",
}

var replicationRules = table[spec.Replication]{
	pairs: single("replication", func(c *spec.Cluster) spec.Replication { return c.Replication }),
	rules: []rule[spec.Replication]{
		{
			paths:  "replication.mode replication.sync_standbys replication.survive failover.automatic",
			impact: spec.ImpactWeaken, when: survivesLess,
		},
		{
			paths: "replication.sync_standbys", impact: spec.ImpactWeaken, when: "lowered",
			effect: func(c change[spec.Replication]) string {
				// Without any synchronous standby the cluster survives less, which the planner reports.
				return textIf(0 < c.is.SyncStandbys && c.is.SyncStandbys < c.was.SyncStandbys,
					"stores each commit on fewer standbys")
			},
		},
		{
			paths: "replication.on_standby_loss", impact: spec.ImpactWeaken, when: `set to "degrade"`,
			effect: func(c change[spec.Replication]) string {
				degrades := func(r spec.Replication) bool { return r.OnStandbyLoss == spec.OnStandbyLossDegrade }
				return textIf(c.was.SyncStandbys > 0 && degrades(c.is) && !degrades(c.was),
					"acknowledges commits without enough standbys, so a failover can lose them")
			},
		},
		{
			paths: "replication.max_lag", impact: spec.ImpactWeaken, when: "raised in async mode",
			effect: func(c change[spec.Replication]) string {
				return textIf(c.is.Mode == spec.ModeAsync && c.is.MaxLag > c.was.MaxLag, "lets a failover lose more commits")
			},
		},
		{paths: "replication.drop_undeclared_slots", impact: spec.ImpactDestroy, when: "turned on"},
	},
	harmless: "failover.detect failover.lease failover.restart_timeout failover.prewarm",
}

// The approval of a commit depends on the previous revision. Weakening its rules must therefore need an approval too;
// otherwise one commit could lift the rules for the next one.
var sourceRules = table[spec.Source]{
	pairs: single("source", func(c *spec.Cluster) spec.Source { return orZero(c.Source) }),
	rules: []rule[spec.Source]{
		{
			paths: "source.require_approval_for", impact: spec.ImpactWeaken, when: "lowered",
			effect: func(c change[spec.Source]) string {
				levels := []string{spec.ApproveDestructive, spec.ApproveDisruptive, spec.ApproveAll}
				level := cmp.Or(c.is.RequireApprovalFor, spec.ApproveDestructive)
				return textIf(slices.Index(levels, level) < slices.Index(levels, c.was.RequireApprovalFor),
					"lowers require_approval_for to %q", level)
			},
		},
		{
			paths: "source.allowed_signers", impact: spec.ImpactWeaken, when: "changed or removed",
			effect: func(c change[spec.Source]) string {
				return textIf(replaced(c.was.AllowedSigners, c.is.AllowedSigners),
					"stops checking commits against the signers in %s", c.was.AllowedSigners)
			},
		},
		{
			paths: "source.url source.branch source.tag", impact: spec.ImpactWeaken, when: "changed",
			effect: func(c change[spec.Source]) string {
				follows := c.was.URL != "" && c.is.URL != ""
				moves := c.was.URL != c.is.URL || c.was.Ref() != c.is.Ref()
				return textIf(follows && moves, "follows another repository, branch or tag, which may be less protected")
			},
		},
	},
	harmless: `source.path source.var_files source.interval source.timeout source.ssh_key_file source.known_hosts_file
		source.token_file source.ca_file source.webhook_secret_file`,
}

var notifyRules = table[spec.Notify]{
	pairs: func(before, after *spec.Cluster) []pair[spec.Notify] {
		return byName("notify ", before.Notify, after.Notify, func(n spec.Notify) string { return n.Name })
	},
	rules: []rule[spec.Notify]{
		{
			paths: "notify", impact: spec.ImpactWeaken, when: blockRemoved,
			effect: func(c change[spec.Notify]) string { return "stops sending events to " + c.object },
		},
		{
			paths: "notify.events", impact: spec.ImpactWeaken, when: "an item is removed",
			effect: func(c change[spec.Notify]) string {
				if slices.Contains(c.is.Events, spec.NotifyAll) {
					return ""
				}
				return listIf(missing(c.was.Events, c.is.Events), "stops sending events to %s: %s", c.object)
			},
		},
	},
	harmless: "notify.url notify.url_file notify.format notify.token_file notify.command",
}
