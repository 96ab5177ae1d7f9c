package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ConditionType is the stable code of a kind of problem that a running server can have.
type ConditionType string

const (
	// WritesRejected is a primary on which writes fail.
	WritesRejected ConditionType = "writes_rejected"
	// Wraparound is a primary that is running out of transaction IDs or multixact IDs.
	Wraparound ConditionType = "wraparound"
	// VacuumHeld is a node on which a slot, a transaction or a standby has long kept VACUUM from removing dead rows.
	VacuumHeld ConditionType = "vacuum_held"
	// WALRetained is a primary on which a replication slot retains much WAL.
	WALRetained ConditionType = "wal_retained"
	// StorageFault is a node with damaged data, I/O errors or a disk that cannot be written.
	StorageFault ConditionType = "storage_fault"
	// ReplayStalled is a standby whose WAL replay makes no progress, although it is not paused, delayed or waiting for
	// a query.
	ReplayStalled ConditionType = "replay_stalled"
	// ProcessStopped is a server with a process that is stopped by a signal.
	ProcessStopped ConditionType = "process_stopped"
	// UnsafeSetting is a primary with a role or database setting that can lose or damage data.
	UnsafeSetting ConditionType = "unsafe_setting"
	// IncompatibleHost is a node whose host has another version of a collation, or lacks a locale or a library.
	IncompatibleHost ConditionType = "incompatible_host"
	// BrokenSequences is a primary with unlogged sequences that cannot be used.
	BrokenSequences ConditionType = "broken_sequences"
	// SubscriptionFailing is a primary with a subscription that fails to apply changes or to copy a table.
	SubscriptionFailing ConditionType = "subscription_failing"
	// ChecksFailing is a node whose other conditions are unknown.
	ChecksFailing ConditionType = "checks_failing"
)

// Condition is a problem of a running server.
type Condition struct {
	Type ConditionType `json:"type"`
	// Severity is state.Warning, or state.Failure if the condition makes the node unhealthy.
	Severity state.Severity `json:"severity"`
	// Message describes the cause and the remedy.
	Message string `json:"message"`
}

// conditionRule defines one type of condition.
type conditionRule struct {
	name ConditionType
	// begins and ends are the texts that follow "node NAME" in the events for the start and the end of the condition.
	begins, ends string
	primaryOnly  bool
	// check returns an empty message if the node does not have the condition. r.Diagnostics is not nil.
	check func(c *spec.Cluster, r state.Report) (state.Severity, string)
}

var conditionRules = []conditionRule{
	{Wraparound, " is approaching wraparound", " no longer reports a risk of wraparound", true, checkWraparound},
	{VacuumHeld, " holds back VACUUM", " no longer holds back VACUUM", false, checkHorizon},
	{WALRetained, " retains much WAL", " no longer retains much WAL", true, checkRetainedWAL},
	{WritesRejected, " rejects writes", " no longer reports rejected writes", true, checkWrites},
	{StorageFault, " has a storage fault", " no longer reports a storage fault", false, checkStorage},
	{ReplayStalled, " does not replay WAL", " replays WAL again", false, checkReplay},
	{ProcessStopped, " has a stopped PostgreSQL process", " no longer reports a stopped process", false, checkProcesses},
	{UnsafeSetting, " has an unsafe role or database setting", " no longer reports an unsafe setting", true, checkSettings},
	{IncompatibleHost, " does not meet the requirements of its databases", " meets the requirements of its databases", false, checkHost},
	{BrokenSequences, " has broken unlogged sequences", " no longer reports broken sequences", true, checkSequences},
	{SubscriptionFailing, " has a failing subscription", " no longer reports a failing subscription", true, checkSubscriptions},
	{ChecksFailing, " cannot check its server", " checks its server again", false, checkChecks},
}

// ConditionTypes returns all types, in the order of Conditions.
func ConditionTypes() []ConditionType {
	types := make([]ConditionType, len(conditionRules))
	for i, rule := range conditionRules {
		types[i] = rule.name
	}
	return types
}

// Conditions returns the problems that a report shows, at most one of each type. known is false if the server has not
// been checked, or c is nil.
func Conditions(c *spec.Cluster, r state.Report) (conditions []Condition, known bool) {
	if c == nil || r.Diagnostics == nil || r.Server.State != pg.ServerRunning {
		return nil, false
	}
	for _, rule := range conditionRules {
		if rule.primaryOnly && r.Server.Recovery {
			continue
		}
		if severity, message := rule.check(c, r); message != "" {
			conditions = append(conditions, Condition{rule.name, severity, message})
		}
	}
	return conditions, true
}

func checkWraparound(c *spec.Cluster, r state.Report) (state.Severity, string) {
	d, severity := r.Diagnostics, state.Warning
	if d.XID.Critical() || d.MultiXact.Critical() {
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
	return severity, strings.Join(parts, "; ")
}

func checkSubscriptions(_ *spec.Cluster, r state.Report) (state.Severity, string) {
	if len(r.Diagnostics.FailingSubscriptions) == 0 {
		return "", ""
	}
	return state.Failure, fmt.Sprintf("subscription %s: correct the error in the server log and enable the subscription, "+
		"or disable it with disable_on_error off", strings.Join(r.Diagnostics.FailingSubscriptions, "; subscription "))
}

func checkWrites(c *spec.Cluster, r state.Report) (state.Severity, string) {
	if failure := r.Diagnostics.WriteError; failure != "" {
		return state.Failure, "PostgreSQL rejects writes: " + failure
	}
	// The source with the highest precedence applies: ALTER ROLE ALL, ALTER SYSTEM, postgresql.conf, then the spec.
	for _, o := range pgconf.Overrides(c, r.Diagnostics.RoleSettings) {
		if o.Global() && o.Name == pgconf.ReadOnlySetting {
			if !o.ReadOnly {
				return "", ""
			}
			return state.Failure, o.Describe()
		}
	}
	for _, x := range r.KeptDrift {
		if strings.EqualFold(x.Name, pgconf.ReadOnlySetting) {
			if !pgconf.IsReadOnly(pgconf.ReadOnlySetting, x.Have, c.Postgres.Version) {
				return "", ""
			}
			return state.Failure, fmt.Sprintf("sessions are read-only because of %s, which the drift policy keeps",
				state.DescribeDrift([]state.Drift{x}))
		}
	}
	n, _ := c.Node(r.Node)
	if pgconf.IsReadOnly(pgconf.ReadOnlySetting, c.Parameter(n, pgconf.ReadOnlySetting), c.Postgres.Version) {
		return state.Warning, "sessions are read-only by default, because the spec sets " + pgconf.ReadOnlySetting
	}
	return "", ""
}

func checkStorage(_ *spec.Cluster, r state.Report) (state.Severity, string) {
	fault, certain := r.StorageFault()
	switch {
	case fault == "":
		return "", ""
	case !certain:
		return state.Warning, fault + ": see its log, and check the host's disks"
	case r.Server.Recovery:
		return state.Failure, fault + ": repair the disk, and run ramctrl reinit " + r.Node + " if data is damaged"
	}
	return state.Failure, fault + ": run ramctrl switchover, repair the disk, and run ramctrl reinit " + r.Node + " if data is damaged"
}

// Replay that is stuck is reported after stuckLimit, and work on a single record after busyLimit.
const (
	stuckLimit = 15 * time.Second
	busyLimit  = 5 * time.Minute
)

func checkReplay(_ *spec.Cluster, r state.Report) (state.Severity, string) {
	s := r.Server
	stalled := fmt.Sprintf("WAL replay has made no progress at %s for more than", s.ReplayLSN)
	switch {
	case s.ReplayWait == pg.ReplayWaitRestore && s.ReplayWaitFor <= stuckLimit: // a distant archive can be this slow
	case s.ReplayStuck() && r.StuckRestart != nil:
		return state.Failure, fmt.Sprintf("WAL replay is stuck again after a restart, at %s: %s; see the server log, and "+
			"remove the cause or run ramctrl reinit %s", s.ReplayLSN, s.ReplayWait.Cause(), r.Node)
	case s.ReplayStuck() && s.ReplayWaitFor > stuckLimit:
		return state.Failure, fmt.Sprintf("%s %s: %s; see the server log, and run ramctrl restart %s", stalled,
			spec.Duration(stuckLimit), s.ReplayWait.Cause(), r.Node)
	case s.ReplayWait == pg.ReplayWaitBusy && s.ReplayWaitFor > busyLimit:
		return state.Warning, fmt.Sprintf("%s %s: %s; check the host's disks", stalled, spec.Duration(busyLimit),
			s.ReplayWait.Cause())
	}
	return "", ""
}

func checkProcesses(_ *spec.Cluster, r state.Report) (state.Severity, string) {
	var parts []string
	for _, p := range r.Diagnostics.Stopped {
		parts = append(parts, fmt.Sprintf("the %s process is stopped by a signal: run kill -CONT %d on its host",
			p.Type, p.PID))
	}
	return state.Failure, strings.Join(parts, "; ")
}

func checkSettings(c *spec.Cluster, r state.Report) (state.Severity, string) {
	var unsafe []string
	for _, o := range pgconf.Overrides(c, r.Diagnostics.RoleSettings) {
		if o.Unsafe != "" && !o.Revert {
			unsafe = append(unsafe, o.Describe())
		}
	}
	return state.Warning, strings.Join(firstOverrides(unsafe), "; ")
}

func checkChecks(_ *spec.Cluster, r state.Report) (state.Severity, string) {
	if r.Databases != nil && r.Diagnostics.Error == "" {
		return state.Warning, r.Databases.Error
	}
	return state.Failure, r.Diagnostics.Error // a critical condition cannot be ruled out
}

// overrideWarnings describes the role and database settings that are neither drift nor a condition.
func overrideWarnings(rec *state.Record, obs state.Observed) []string {
	primary := obs.Nodes[rec.Primary]
	if rec.Spec == nil || !primary.Running() || primary.Report.Diagnostics == nil {
		return nil
	}
	var list []string
	for _, o := range pgconf.Overrides(rec.Spec, primary.Report.Diagnostics.RoleSettings) {
		if !o.Revert && !o.Kept && o.Unsafe == "" && (!o.ReadOnly || !o.Global()) {
			list = append(list, o.Describe())
		}
	}
	return firstOverrides(list)
}

// firstOverrides shortens a list of descriptions of overrides.
func firstOverrides(list []string) []string {
	const limit = 3
	if len(list) <= limit {
		return list
	}
	return append(list[:limit], "ramctrl plan lists more such settings")
}

// addConditions sets the conditions of a node. Those with severity state.Failure make it unhealthy, and so do
// conditions that are not known yet.
func (n *NodeStatus) addConditions(c *spec.Cluster, view state.NodeView) {
	if !view.Reachable {
		return
	}
	if view.Report.Undiagnosed && n.Healthy {
		n.Healthy, n.Reason = false, "PostgreSQL has not been checked since its start"
	}
	n.Conditions, _ = Conditions(c, view.Report)
	for _, condition := range n.Conditions {
		if condition.Severity != state.Failure {
			continue
		}
		if n.Reason != "" {
			n.Reason += "; "
		}
		n.Healthy, n.Reason = false, n.Reason+condition.Message
	}
}

// conditionWarnings returns the conditions that do not make their node unhealthy, each with the node's name.
func (s Status) conditionWarnings() []string {
	var list []string
	for _, n := range s.Nodes {
		for _, c := range n.Conditions {
			if c.Severity == state.Warning {
				list = append(list, fmt.Sprintf("node %s: %s", n.Name, c.Message))
			}
		}
	}
	return list
}

// addConditions adds one finding for each type of condition, or none if the conditions are unknown.
func (f *findings) addConditions(c *spec.Cluster, r state.Report) {
	conditions, known := Conditions(c, r)
	if !known {
		return
	}
	for _, rule := range conditionRules {
		if r.Databases == nil && (rule.name == IncompatibleHost || rule.name == BrokenSequences) {
			continue
		}
		severity, message, reason := state.Info, rule.ends, ""
		if i := slices.IndexFunc(conditions, func(found Condition) bool { return found.Type == rule.name }); i >= 0 {
			severity, message, reason = conditions[i].Severity, rule.begins, conditions[i].Message
		}
		f.add(state.Topic(rule.name), state.EventHealth, severity, "node "+f.node+message, reason)
	}
}
