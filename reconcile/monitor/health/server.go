package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// serverRules evaluate the periodic checks of a running server. An error also fails the node's own health check.
var serverRules = []rule{
	{
		code: "wraparound",
		meaning: "A database has used a billion transaction IDs or multixact IDs, and 100 million more than " +
			"autovacuum's freeze limit. It is an error at two billion. For the storage of multixact members, the limits are " +
			"75% and 95%.",
		remedy: "Remove the holder that the message names, and run `VACUUM` in that database. A failover does not " +
			"help.",
		onServer: onPrimary(checkWraparound), title: "is approaching wraparound",
	},
	{
		code: "vacuum_held",
		meaning: "A session, prepared transaction, slot or standby has held back VACUUM for 50 million transactions, " +
			"or for an hour and 10,000 transactions.",
		remedy:   "End the transaction, or drop the slot, that the message names.",
		onServer: checkHorizon, title: "holds back VACUUM",
	},
	{
		code:     "wal_retained",
		meaning:  "A slot of the primary retains 16 GB, or a tenth of the disk but at least 1 GB.",
		remedy:   "Start the slot's consumer or standby, or drop the slot.",
		onServer: onPrimary(checkRetainedWAL), title: "retains much WAL",
	},
	{
		code: "writes_rejected",
		meaning: "The primary rejects ramd's test transaction, or all sessions are read-only. It is a warning if the " +
			"spec makes them so.",
		remedy: "Undo the setting, or remove the cause of the error. A failover does not help with wraparound or a " +
			"role setting.",
		onServer: onPrimary(checkWrites), title: "rejects writes",
	},
	{
		code: "storage_fault",
		meaning: "A page has a wrong checksum, or a disk is read-only or has no free inodes. An I/O or corruption " +
			"error in the last hour's log is a warning.",
		remedy: "Read the kernel log, and run `pg_amcheck` on another node. Switch over if the node is the primary, " +
			"repair the disk, and run `ramctrl nodes reinit` for it. After a repair in place, run `SELECT " +
			"pg_stat_reset()` in that database.",
		onServer: checkStorage, title: "has a storage fault",
	},
	{
		code: "replay_stalled",
		meaning: "A standby's startup process or `restore_command` has hung for 15 s. One WAL record that takes 5 " +
			"minutes is a warning.",
		remedy:   "[Restart the standby](messages.md#wal-replay-has-made-no-progress).",
		onServer: checkReplay, title: "does not replay WAL",
	},
	{
		code:     "process_stopped",
		meaning:  "A background process, such as the checkpointer, is stopped by a signal.",
		remedy:   "Run `kill -CONT` with the PID in the message, on that host.",
		onServer: checkProcesses, title: "has a stopped PostgreSQL process",
	},
	{
		code:    "unsafe_setting",
		meaning: "A [role or database setting](failures.md#role-and-database-settings) can lose data.",
		remedy: "Remove the setting with the statement in the message, unless [it is " +
			"deliberate](failures.md#role-and-database-settings).",
		onServer: onPrimary(checkSettings), title: "has an unsafe role or database setting",
	},
	{
		code: "incompatible_host",
		meaning: "The host lacks a locale or a library that a database uses, or has another version of a collation. " +
			"It is an error if indexes use that collation.",
		remedy:   "See [Operating system upgrades](upgrades.md#operating-system-upgrades).",
		onServer: checkHost, title: "does not meet the requirements of its databases", uncertain: lacksDatabaseCheck,
	},
	{
		code:     "broken_sequences",
		meaning:  "The primary has unlogged sequences that it cannot read.",
		remedy:   "[Recreate the sequences](messages.md#has-left-unlogged-sequences-unusable).",
		onServer: onPrimary(checkSequences), title: "has broken unlogged sequences", uncertain: lacksDatabaseCheck,
	},
	{
		code: "subscription_failing",
		meaning: "The apply worker of a subscription keeps failing, or the subscription has " +
			"[stalled](failures.md#subscriptions).",
		remedy: "The primary's server log has the error. Resolve the conflict, repair the connection, or disable the " +
			"subscription.",
		onServer: onPrimary(checkSubscriptions), title: "has a failing subscription",
	},
	{
		code: "checks_failing",
		meaning: "ramd's checks of the server have failed for a minute. It is a warning if only those of the " +
			"databases have.",
		remedy:   "Terminate the session that locks a shared catalog, or reduce the load on the host.",
		onServer: checkChecks, title: "cannot check its server",
	},
}

// OfServer returns the conditions that the periodic checks of one server have found. It needs no Raft leader. The
// result is empty if the server has not been checked, or if c is nil.
func OfServer(c *spec.Cluster, report state.Report) (found List) {
	if !isDiagnosed(c, report) {
		return nil
	}
	for _, r := range serverRules {
		found.add(r.code, r.onServer(c, report).on(report.Node))
	}
	return found
}

// ServerCodes returns the codes that OfServer can return.
func ServerCodes() (codes []state.ConditionCode) {
	for _, r := range serverRules {
		codes = append(codes, r.code)
	}
	return codes
}

func isDiagnosed(c *spec.Cluster, r state.Report) bool {
	return c != nil && r.Diagnostics != nil && r.Server.State == pg.ServerRunning
}

func lacksDatabaseCheck(n node) bool { return n.view.Report.Databases == nil }

// onPrimary restricts a check to a server that is not in recovery.
func onPrimary(check func(*spec.Cluster, state.Report) List) func(*spec.Cluster, state.Report) List {
	return func(c *spec.Cluster, r state.Report) List {
		if r.Server.Recovery {
			return nil
		}
		return check(c, r)
	}
}

func checkWraparound(c *spec.Cluster, r state.Report) List {
	d, severity := r.Diagnostics, state.Warning
	if d.XID.Critical() || d.MultiXact.Critical() || d.MultiXactMembers.Critical() {
		severity = state.Failure
	}
	var parts []string
	describe := func(a pg.DatabaseAge, ids, remedy string) {
		if a.Overdue() {
			parts = append(parts, fmt.Sprintf("database %s has used %d%% of the %s before wraparound, which stops writes: %s",
				a.Database, a.Age*100/pg.WraparoundAge, ids, remedy))
		}
	}
	remedy := "run VACUUM there, and see the server log for why autovacuum has not finished"
	if d.Horizon != nil && d.Horizon.Age >= d.XID.Age/2 { // a younger holder would still let VACUUM halve the age
		remedy = "VACUUM is held back by " + describeHolder(c, r, *d.Horizon)
	}
	describe(d.XID, "transaction IDs", remedy)
	describe(d.MultiXact, "multixact IDs", "end old and prepared transactions, and run VACUUM there")
	if d.MultiXactMembers.Overdue() {
		parts = append(parts, fmt.Sprintf("multixacts have used %d%% of the storage for their members before wraparound, which "+
			"stops shared row locks: end old and prepared transactions, and run VACUUM FREEZE in database %s",
			d.MultiXactMembers.Percent(), d.MultiXact.Database))
	}
	return condition(severity, strings.Join(parts, "; "), "")
}

func checkSubscriptions(_ *spec.Cluster, r state.Report) List {
	if len(r.Diagnostics.FailingSubscriptions) == 0 {
		return nil
	}
	return failure("subscription "+strings.Join(r.Diagnostics.FailingSubscriptions, "; subscription "),
		"correct the error in the server log and enable the subscription, or disable it with disable_on_error off")
}

// checkWrites reports a server that rejects writes, or whose sessions are read-only by default.
func checkWrites(c *spec.Cluster, r state.Report) List {
	if err := r.Diagnostics.WriteError; err != "" {
		return failure("PostgreSQL rejects writes: "+err, seeLogs(r.Node))
	}
	// The source with the highest precedence applies: ALTER ROLE ALL, ALTER SYSTEM, postgresql.conf, then the spec.
	for _, o := range pgconf.Overrides(c, r.Diagnostics.RoleSettings) {
		if o.Global() && o.Name == pgconf.ReadOnlySetting {
			// An explicit off hides the sources below it.
			if !o.ReadOnly {
				return nil
			}
			return failure(o.Describe(), "")
		}
	}
	// KeptDrift has the manual changes of the configuration files that ramd does not revert.
	for _, x := range r.KeptDrift {
		if strings.EqualFold(x.Name, pgconf.ReadOnlySetting) {
			if !pgconf.IsReadOnly(pgconf.ReadOnlySetting, x.Have, c.Postgres.Version) {
				return nil
			}
			return failure(fmt.Sprintf("sessions are read-only because of %s, which the drift policy keeps",
				state.DescribeDrift([]state.Drift{x})), "undo that change")
		}
	}
	n, _ := c.Node(r.Node)
	if pgconf.IsReadOnly(pgconf.ReadOnlySetting, c.Parameter(n, pgconf.ReadOnlySetting), c.Postgres.Version) {
		return warning("sessions are read-only by default, because the spec sets "+pgconf.ReadOnlySetting,
			"remove it from the spec, unless that is intended")
	}
	return nil
}

func checkStorage(_ *spec.Cluster, r state.Report) List {
	// A fault is uncertain if the server log is the only evidence, because any user can raise an error with any text.
	fault, certain := r.StorageFault()
	switch {
	case fault == "":
		return nil
	case !certain:
		return warning(fault, seeLogs(r.Node)+", and check the host's disks")
	case r.Server.Recovery:
		return failure(fault, "repair the disk, and run ramctrl nodes reinit "+r.Node+" if data is damaged")
	}
	return failure(fault, "run ramctrl switchover, repair the disk, and run ramctrl nodes reinit "+r.Node+" if data is damaged")
}

// Replay that is stuck is reported after stuckLimit, and work on a single record after busyLimit.
const (
	stuckLimit = 15 * time.Second
	busyLimit  = 5 * time.Minute
)

func checkReplay(_ *spec.Cluster, r state.Report) List {
	s := r.Server
	stalledFor := func(limit time.Duration) string {
		return fmt.Sprintf("WAL replay has made no progress at %s for more than %s: %s", s.ReplayLSN, spec.Duration(limit),
			s.ReplayWait.Cause())
	}
	switch {
	case s.ReplayWait == pg.ReplayWaitRestore && s.ReplayWaitFor <= stuckLimit: // a distant archive can be this slow
	case s.ReplayStuck() && r.StuckRestart != nil:
		// ramd has restarted the standby for this reason already, and does not do so again.
		return failure(fmt.Sprintf("WAL replay is stuck again after a restart, at %s: %s", s.ReplayLSN, s.ReplayWait.Cause()),
			seeLogs(r.Node)+", and remove the cause or run ramctrl nodes reinit "+r.Node)
	case s.ReplayStuck() && s.ReplayWaitFor > stuckLimit:
		return failure(stalledFor(stuckLimit), seeLogs(r.Node)+", and run ramctrl nodes restart "+r.Node)
	case s.ReplayWait == pg.ReplayWaitBusy && s.ReplayWaitFor > busyLimit:
		return warning(stalledFor(busyLimit), "check the host's disks")
	}
	return nil
}

func checkProcesses(_ *spec.Cluster, r state.Report) List {
	var messages, pids []string
	for _, p := range r.Diagnostics.Stopped {
		messages = append(messages, "the "+p.Type+" process is stopped by a signal")
		pids = append(pids, fmt.Sprint(p.PID))
	}
	return failure(strings.Join(messages, "; "), "run kill -CONT "+strings.Join(pids, " ")+" on its host")
}

func checkSettings(c *spec.Cluster, r state.Report) List {
	var unsafe []string
	for _, o := range pgconf.Overrides(c, r.Diagnostics.RoleSettings) {
		// A setting that ramd is about to reset is reported as drift.
		if o.Unsafe != "" && !o.Revert {
			unsafe = append(unsafe, o.Describe())
		}
	}
	return warning(strings.Join(firstOverrides(unsafe), "; "), "")
}

// firstOverrides shortens a list of descriptions of overrides.
func firstOverrides(list []string) []string {
	const limit = 3
	if len(list) <= limit {
		return list
	}
	return append(list[:limit], "ramctrl plan lists more such settings")
}

// checkChecks reports that ramd's periodic checks fail: those of the server as an error, and those of the databases as
// a warning. An empty message yields no condition.
func checkChecks(_ *spec.Cluster, r state.Report) List {
	if r.Databases != nil && r.Diagnostics.Error == "" {
		return warning(r.Databases.Error, seeLogs(r.Node))
	}
	return failure(r.Diagnostics.Error, seeLogs(r.Node)) // another error cannot be ruled out
}

// checkHost reports a failure only if indexes are affected. A missing file causes errors, but no wrong results, and may
// belong to an object that is no longer used.
func checkHost(_ *spec.Cluster, r state.Report) List {
	if r.Databases == nil {
		return nil
	}
	found, severity := r.Databases.Incompatibilities, state.Warning
	if slices.ContainsFunc(found, func(x pg.Incompatibility) bool { return x.IndexCount > 0 }) {
		severity = state.Failure
	}
	return condition(severity, state.DescribeIncompatibilities(found), "")
}

func checkSequences(_ *spec.Cluster, r state.Report) List {
	if r.Databases == nil || len(r.Databases.BrokenSequences) == 0 {
		return nil
	}
	const maxShown = 5
	broken := r.Databases.BrokenSequences
	var names []string
	for _, s := range broken[:min(len(broken), maxShown)] {
		names = append(names, fmt.Sprintf("%s in database %s", s.Name, s.Database))
	}
	if len(broken) > maxShown {
		names = append(names, "more in ramctrl status -o json")
	}
	return failure("a defect of PostgreSQL has left unlogged sequences unusable after a promotion ("+strings.Join(names, ", ")+")",
		"drop and recreate them, or run ramctrl switchover, which resets all unlogged tables and sequences")
}
