package health

import (
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
)

// reportedRules describe the conditions in state.Report.Conditions. A node reports one only when it has lasted.
var reportedRules = []rule{
	{
		code:    state.IsolatedCopy,
		meaning: "A cluster from a backup [is isolated](backups.md#what-a-copy-disables).",
		remedy: "If the original cluster is gone, run `ramctrl backup claim`. Otherwise remove the spec's " +
			"`archive_command`, endpoint and notifications, or change them and run `ramctrl backup claim " +
			"--end-isolation`.",
		title: "is the primary of an isolated copy", kind: state.EventRestore,
	},
	{
		code:    state.RepositoryNotShared,
		meaning: "A node and the primary have different directories at the path of a repository.",
		remedy: "Mount the same file system at that path on every data node, and take a new backup. Or use an " +
			"[object store](../object-stores.md).",
	},
	{
		code:    state.WALUnread,
		meaning: "A node with a nearly full disk has released WAL without reading it back from the archive.",
		remedy:  "Free some space, and run `ramctrl backup verify --all`.",
		kind:    state.EventArchive,
	},
	{
		code: state.PoolerIgnoresHBA,
		meaning: "After an upgrade of ram, the poolers [do not enforce `hba` yet](clients.md#authentication). It is " +
			"a notice unless that would lock out a recent client.",
		remedy: "Add lines to `hba` for the clients that it names, if any. The [next change of the " +
			"spec](clients.md#authentication) ends the condition, unless it names the supervisor, which you must " +
			"then replace.",
	},
	{
		code:    state.RamdWarning,
		meaning: "A task of ramd has failed for 10 s, such as opening a port or the kernel watchdog.",
		remedy:  "Follow the remedy in the message. The log of that ramd has the earlier errors.",
		title:   "has a warning", kind: state.EventNode,
	},
	{
		code: contention.LockQueue,
		meaning: "One transaction has blocked other [sessions](monitoring.md#sessions) for 10 s. With fewer than " +
			"five, it is a notice, until two have waited for a minute.",
		remedy: "[End the transaction](../on-call.md#the-application-hangs) that blocks the others.",
	},
	{
		code:    contention.ConnectionsExhausted,
		meaning: "A server has had no free connection for 10 s.",
		remedy: "Terminate sessions of the client that has the most. Then reduce its pool, add a " +
			"[pooler](../pooling.md), or raise `max_connections`.",
	},
	{
		code: contention.Overloaded,
		meaning: "For 40 s of the last minute, a server has had more active sessions than processors, and a slow " +
			"statement for each processor: one that has run for 10 ms, or for 500 ms if it waits for a lock. It is " +
			"an error if the rate of transactions has fallen to a tenth.",
		remedy: "Run `EXPLAIN` for the statement in the message, and look for a missing index or old statistics. " +
			"Otherwise reduce the load, or enlarge the hosts. `ramctrl sessions --since 1h` shows when it began.",
	},
	{
		code:    contention.ReplayBlocked,
		meaning: "A query has blocked the replay of a standby for 10 s.",
		remedy: "Terminate the query, or wait for `max_standby_streaming_delay`. `hot_standby_feedback` prevents " +
			"most conflicts, but holds back `VACUUM` on the primary.",
	},
}

// withEndDelay keeps the alerts of reported conditions open while a ramd that has restarted detects them again.
func withEndDelay(reported []rule) (delayed []rule) {
	for _, r := range reported {
		r.endDelay = retryDelay
		delayed = append(delayed, r)
	}
	return delayed
}
