package health

import (
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
)

// reportedRules describe the conditions in state.Report.Conditions. A node reports one only when it has lasted.
var reportedRules = []rule{
	{
		code: state.IsolatedCopy, meaning: "A cluster from a backup [is isolated](backups.md#what-a-copy-disables).",
		title: "is the primary of an isolated copy", kind: state.EventRestore,
	},
	{code: state.RepositoryNotShared, meaning: "A node and the primary have different directories at the path of a repository."},
	{code: state.DatabaseGated, meaning: "Notice: a [migration](migration.md) keeps applications out of a declared database."},
	{
		code: state.CopyRestored, meaning: "A restore has returned a database to a time before its cutover, after the " +
			"[migration had ended](migration.md#end-the-migration). It is closed, and its sequences are outdated.",
	},
	{
		code: state.PoolerIgnoresHBA, meaning: "After an upgrade of ram, the poolers [do not enforce `hba` yet]" +
			"(applications.md#authentication). It is a notice unless that would lock out a recent client.",
	},
	{
		code: state.RamdWarning, meaning: "A task of ramd has failed for 10 s, such as opening a port or the kernel watchdog.",
		title: "has a warning", kind: state.EventNode,
	},
	{
		code: contention.LockQueue, meaning: "One transaction has blocked other [sessions](#sessions) for 10 s. With fewer " +
			"than five, it is a notice, until two have waited for a minute.",
	},
	{code: contention.ConnectionsExhausted, meaning: "A server has had no free connection for 10 s."},
	{code: contention.ReplayBlocked, meaning: "A query has blocked the replay of a standby for 10 s."},
}

// withEndDelay keeps the alerts of reported conditions open while a ramd that has restarted detects them again.
func withEndDelay(reported []rule) (delayed []rule) {
	for _, r := range reported {
		r.endDelay = retryDelay
		delayed = append(delayed, r)
	}
	return delayed
}
