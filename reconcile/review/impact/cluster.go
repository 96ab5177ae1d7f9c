package impact

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/spec"
)

// survivesLess is Declaration.When for the attributes on which the table of package survival depends.
const survivesLess = "the cluster then survives less"

var clusterRules = Table[*spec.Cluster]{
	Pairs: single("cluster", func(c *spec.Cluster) *spec.Cluster { return c }),
	Rules: []Rule[*spec.Cluster]{
		{Paths: "protect", Impact: spec.ImpactWeaken, When: "an item is removed", Effect: unprotects(spec.ProtectData)},
		{Paths: "protect", Impact: spec.ImpactWeaken, When: "an item is removed", Effect: unprotects(spec.ProtectBackups)},
		{Paths: "release_to", Impact: spec.ImpactInterrupt, When: "set"},
		{
			Paths: "release_to", Impact: spec.ImpactWeaken, When: "set",
			Effect: func(c Change[*spec.Cluster]) string {
				return TextIf(c.Was.ReleaseTo == "" && c.Is.ReleaseTo != "", "ends ram's failover and backups")
			},
		},
		{
			Paths: "maintenance_window", Impact: spec.ImpactWeaken, When: "the last block is removed",
			Effect: func(c Change[*spec.Cluster]) string {
				return TextIf(len(c.Was.MaintenanceWindows) > 0 && len(c.Is.MaintenanceWindows) == 0,
					"removes all maintenance windows, so later changes restart servers at any time")
			},
		},
		{
			Paths: "drift.ignore", Impact: spec.ImpactWeaken, When: "a pattern is added",
			Effect: func(c Change[*spec.Cluster]) string {
				return listIf(missing(OrZero(c.Is.Drift).Ignore, OrZero(c.Was.Drift).Ignore), "ignores manual changes of %s")
			},
		},
		{Paths: "slot", Impact: spec.ImpactDestroy, When: BlockRemoved},
	},
	Harmless: `maintenance_window.schedule maintenance_window.duration maintenance_window.timezone
		drift.report drift.interval slot.plugin slot.database
		bootstrap.restore.repository bootstrap.restore.backup bootstrap.restore.target_time bootstrap.restore.accept_gap
		bootstrap.restore.if_exists
		bootstrap.existing.system_identifier bootstrap.existing.superuser bootstrap.existing.switchover_to`,
}

func unprotects(what string) func(Change[*spec.Cluster]) string {
	return func(c Change[*spec.Cluster]) string {
		return TextIf(c.Was.Protects(what) && !c.Is.Protects(what), "removes %q from protect", what)
	}
}

var nodeRules = Table[spec.Node]{
	Pairs: func(before, after *spec.Cluster) []Pair[spec.Node] {
		return byName("node ", spec.NodesByID(before.Nodes), after.Nodes, func(n spec.Node) string { return n.Name })
	},
	Rules: []Rule[spec.Node]{
		{Paths: "node", Impact: spec.ImpactInterrupt, When: BlockRemoved},
		{Paths: "node", Impact: spec.ImpactWeaken, When: BlockRemoved},
		{Paths: "node", Impact: spec.ImpactDestroy, When: BlockRemoved},
		{Paths: "node.host node.ports.postgres node.data_dir node.wal_dir", Impact: spec.ImpactInterrupt, When: "changed"},
		{Paths: "node.data_dir", Impact: spec.ImpactDestroy, When: "changed"},
		{
			Paths:  "node.id node.zone node.site node.priority node.delay node.witness node.wal",
			Impact: spec.ImpactWeaken, When: survivesLess,
		},
		{
			Paths: "node.host", Impact: spec.ImpactLockout, When: "changed", AtLogin: true,
			Effect: func(c Change[spec.Node]) string {
				return TextIf(c.Was.HasData() && c.Was.Host != c.Is.Host,
					"can lock out clients that connect to %s at %s", c.Object, c.Was.Host)
			},
		},
		{
			Paths: "node.ports.postgres", Impact: spec.ImpactLockout, When: "changed", AtLogin: true,
			Effect: func(c Change[spec.Node]) string {
				return TextIf(c.Was.HasData() && c.Was.Ports.Postgres != c.Is.Ports.Postgres,
					"can lock out clients that connect to port %d of %s", c.Was.Ports.Postgres, c.Object)
			},
		},
		{
			Paths: "node.ports.api node.ports.health node.ports.metrics", Impact: spec.ImpactLockout, When: "changed or removed",
			Effect: func(c Change[spec.Node]) string {
				was, is := c.Was.Ports, c.Is.Ports
				closes := was.API != is.API || was.Metrics != is.Metrics || replaced(was.Health, is.Health)
				return TextIf(closes, "can lock out load balancers and monitoring that use an HTTP port of %s", c.Object)
			},
		},
		{
			Paths: "node.tags", Impact: spec.ImpactLockout, When: "a tag is changed or removed",
			Effect: func(c Change[spec.Node]) string {
				var lost []string
				for key, value := range c.Was.Tags {
					if next, stays := c.Is.Tags[key]; !stays || next != value {
						lost = append(lost, key)
					}
				}
				slices.Sort(lost)
				return listIf(lost, "can lock out clients whose load balancer selects %s by the tag %s", c.Object)
			},
		},
		{
			Paths: "node.delay", Impact: spec.ImpactLockout, When: "set",
			Effect: func(c Change[spec.Node]) string {
				return TextIf(c.Was.Delay == 0 && c.Is.Delay > 0, "takes current data away from the readers of %s", c.Object)
			},
		},
		{
			Paths: "node.delay", Impact: spec.ImpactWeaken, When: "lowered or removed",
			Effect: func(c Change[spec.Node]) string {
				return TextIf(c.Is.Delay < c.Was.Delay, "shortens the time for which %s keeps earlier data", c.Object)
			},
		},
	},
	Harmless: "node.upstream node.min_free_space node.workers node.wal_limit node.ports.raft",
}

var replicationRules = Table[spec.Replication]{
	Pairs: single("replication", func(c *spec.Cluster) spec.Replication { return c.Replication }),
	Rules: []Rule[spec.Replication]{
		{
			Paths:  "replication.mode replication.sync_standbys replication.survive failover.automatic",
			Impact: spec.ImpactWeaken, When: survivesLess,
		},
		{
			Paths: "replication.sync_standbys", Impact: spec.ImpactWeaken, When: "lowered",
			Effect: func(c Change[spec.Replication]) string {
				// Without any synchronous standby the cluster survives less, which the planner reports.
				return TextIf(0 < c.Is.SyncStandbys && c.Is.SyncStandbys < c.Was.SyncStandbys,
					"stores each commit on fewer standbys")
			},
		},
		{
			Paths: "replication.on_standby_loss", Impact: spec.ImpactWeaken, When: `set to "degrade"`,
			Effect: func(c Change[spec.Replication]) string {
				degrades := func(r spec.Replication) bool { return r.OnStandbyLoss == spec.OnStandbyLossDegrade }
				return TextIf(c.Was.SyncStandbys > 0 && degrades(c.Is) && !degrades(c.Was),
					"acknowledges commits without enough standbys, so a failover can lose them")
			},
		},
		{
			Paths: "replication.max_lag", Impact: spec.ImpactWeaken, When: "raised in async mode",
			Effect: func(c Change[spec.Replication]) string {
				return TextIf(c.Is.Mode == spec.ModeAsync && c.Is.MaxLag > c.Was.MaxLag, "lets a failover lose more commits")
			},
		},
		{Paths: "replication.drop_undeclared_slots", Impact: spec.ImpactDestroy, When: "turned on"},
	},
	Harmless: `failover.detect failover.lease failover.restart_timeout failover.prewarm
		replication.clone_from replication.clone_max_rate`,
}

// The approval of a commit depends on the previous revision. Weakening its rules must therefore need an approval too;
// otherwise one commit could lift the rules for the next one.
var sourceRules = Table[spec.Source]{
	Pairs: single("source", func(c *spec.Cluster) spec.Source { return OrZero(c.Source) }),
	Rules: []Rule[spec.Source]{
		{
			Paths: "source.require_approval_for", Impact: spec.ImpactWeaken, When: "lowered",
			Effect: func(c Change[spec.Source]) string {
				levels := []string{spec.ApproveDestructive, spec.ApproveDisruptive, spec.ApproveAll}
				level := cmp.Or(c.Is.RequireApprovalFor, spec.ApproveDestructive)
				return TextIf(slices.Index(levels, level) < slices.Index(levels, c.Was.RequireApprovalFor),
					"lowers require_approval_for to %q", level)
			},
		},
		{
			Paths: "source.allowed_signers", Impact: spec.ImpactWeaken, When: "changed or removed",
			Effect: func(c Change[spec.Source]) string {
				return TextIf(replaced(c.Was.AllowedSigners, c.Is.AllowedSigners),
					"stops checking commits against the signers in %s", c.Was.AllowedSigners)
			},
		},
		{
			Paths: "source.url source.branch source.tag", Impact: spec.ImpactWeaken, When: "changed",
			Effect: func(c Change[spec.Source]) string {
				follows := c.Was.URL != "" && c.Is.URL != ""
				moves := c.Was.URL != c.Is.URL || c.Was.Ref() != c.Is.Ref()
				return TextIf(follows && moves, "follows another repository, branch or tag, which may be less protected")
			},
		},
	},
	Harmless: `source.path source.var_files source.interval source.timeout source.ssh_key_file source.known_hosts_file
		source.token_file source.ca_file source.webhook_secret_file`,
}

var notifyRules = Table[spec.Notify]{
	Pairs: func(before, after *spec.Cluster) []Pair[spec.Notify] {
		return byName("notify ", before.Notify, after.Notify, func(n spec.Notify) string { return n.Name })
	},
	Rules: []Rule[spec.Notify]{
		{
			Paths: "notify", Impact: spec.ImpactWeaken, When: BlockRemoved,
			Effect: func(c Change[spec.Notify]) string { return "stops sending events to " + c.Object },
		},
		{
			Paths: "notify.events", Impact: spec.ImpactWeaken, When: "an item is removed",
			Effect: func(c Change[spec.Notify]) string {
				if slices.Contains(c.Is.Events, spec.NotifyAll) {
					return ""
				}
				return listIf(missing(c.Was.Events, c.Is.Events), "stops sending events to %s: %s", c.Object)
			},
		},
	},
	Harmless: "notify.url notify.url_file notify.format notify.token_file notify.command",
}
