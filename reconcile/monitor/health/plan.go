package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// SpecFileProblem is a node whose watched spec file is not applied.
	SpecFileProblem state.ConditionCode = "spec_file_problem"
	// ApprovalRequired is a change of the watched spec file that needs approval.
	ApprovalRequired state.ConditionCode = "approval_required"

	runInProgress state.ConditionCode = "run_in_progress"
)

// planRules are the reasons why the cluster differs from its spec. The last ones cover whatever has no other rule.
var planRules = []rule{
	{
		code:    state.SettingsRejected,
		meaning: "PostgreSQL rejects settings of the spec, and keeps those that last worked.",
		remedy: "Correct the spec or the host. See [a failed start](messages.md#postgresql-would-not-start) and [a " +
			"failed reload](messages.md#postgresql-rejects).",
		onNode: checkRejectedSettings, reason: state.CodeSettingsRejected,
		title: "keeps the settings that last worked", kind: state.EventNode, repeats: true, uncertain: isUnsettled,
	},
	{
		code:    SpecFileProblem,
		meaning: "A watched spec file is invalid, or differs from those of the other hosts.",
		remedy:  "Correct the file, and give every host the same copy.",
		onNode:  func(n node) List { return failure(n.view.Report.SpecFileProblem, "") }, reason: state.CodeSpecFileProblem,
		title: "does not apply its watched spec file", kind: state.EventSpecFile, delay: shortDelay, repeats: true,
	},
	{
		code:      ApprovalRequired,
		meaning:   "A change of the watched spec file needs approval.",
		remedy:    "Revert the file, or [approve the change](messages.md#the-plan-is-destructive).",
		onCluster: checkApproval, reason: state.CodeSpecFileProblem, kind: state.EventSpecFile, repeats: true,
	},
	{
		code:    "drift",
		meaning: "A node has manual changes, which are about to be reverted.",
		remedy:  "None. To keep the change, add the output of `ramctrl spec drift --patch` to the spec.",
		onNode:  func(n node) List { return describeDrift("to be reverted", n.view.Report.Drift) },
		title:   "was changed manually", kind: state.EventDrift, repeats: true, uncertain: hasNotComparedFiles,
	},
	{
		code:    "drift_kept",
		meaning: "A node has manual changes that the `drift` block reports.",
		remedy:  "Undo the change, or add it to the spec with the output of `ramctrl spec drift --patch`.",
		onNode:  func(n node) List { return describeDrift("that are kept", n.rec.ReportedDrift(n.view.Report)) },
		title:   "has drift that is kept", kind: state.EventDrift, repeats: true, uncertain: hasNotComparedFiles,
	},
	{
		code:    "setting_overridden",
		meaning: "Notice: a role or database setting overrides a parameter of the spec.",
		remedy: "Remove the setting with the statement in the message, unless [it is " +
			"deliberate](failures.md#role-and-database-settings).",
		onCluster: checkOverrides,
	},
	{
		code:    "change_held",
		meaning: "A database was in use, and is not renamed or dropped until the next `ramctrl apply`.",
		remedy: "Stop the clients of the database and run `ramctrl apply`, or revert the change. See [A database in " +
			"use](changes.md#a-database-in-use).",
		onCluster: checkHeldChanges, reason: state.CodeChangeHeld, delay: shortDelay, endDelay: retryDelay,
	},
	{
		code:      "plan_blocked",
		meaning:   "The plan cannot continue.",
		remedy:    "`ramctrl plan` shows the remaining steps, and what each waits for.",
		onCluster: checkBlockers, reason: state.CodeNotConverged, delay: retryDelay, planned: plannedTransition, symptom: true,
	},
	{
		code:      runInProgress,
		meaning:   "A plan is being carried out. Each completed step restarts the delay.",
		remedy:    "`ramctrl plan` shows the remaining steps, and what each waits for.",
		onCluster: checkRun, reason: state.CodeRunInProgress, delay: 15 * time.Minute, planned: plannedProgress,
		symptom: true,
	},
	{
		code:      "not_converged",
		meaning:   "The cluster differs from its spec for no other known reason.",
		remedy:    "`ramctrl plan` shows the remaining steps, and what each waits for.",
		onCluster: checkConvergence, reason: state.CodeNotConverged, delay: longDelay,
		uncertain: func(n node) bool { return len(n.found.possibleCauses()) > 0 }, // any other error replaces it
	},
}

// checkRejectedSettings reports settings with which PostgreSQL does not start, or which it rejects at a reload. That is
// an error if it blocks the plan.
func checkRejectedSettings(n node) List {
	rejected := cmp.Or(n.view.Report.Rejected, n.view.Report.RejectedReload)
	if rejected == nil {
		return nil
	}
	for _, b := range n.plan.Blocked {
		if b.Repeats.Code == state.SettingsRejected && b.Node == n.name {
			return failure(b.Repeats.Message, "")
		}
	}
	// The plan has other settings for the node, or has not reached it.
	return warning(rejected.Reason, "see ramctrl plan")
}

func checkApproval(c *cluster) List {
	if c.rec.PendingSpec == nil {
		return nil
	}
	return failure("the changed spec file needs approval: "+c.rec.PendingSpec.Reason, "run ramctrl apply --allow-destroy")
}

func describeDrift(fate string, drift []state.Drift) List {
	if len(drift) == 0 {
		return nil
	}
	return warning("it has manual changes "+fate+": "+state.DescribeDrift(drift), "see ramctrl spec drift")
}

func hasNotComparedFiles(n node) bool {
	return isNotRunning(n) || isUnsettled(n) || n.view.Report.Unassigned()
}

// checkOverrides reports the role and database settings that are neither drift nor another condition.
func checkOverrides(c *cluster) List {
	primary := c.obs.Nodes[c.rec.Primary]
	if !primary.Running() || primary.Report.Diagnostics == nil {
		return nil
	}
	var list []string
	for _, o := range pgconf.Overrides(c.rec.Spec, primary.Report.Diagnostics.RoleSettings) {
		isDrift := o.Revert || o.Kept
		rejectsWrites := o.ReadOnly && o.Global()
		// checkWrites and checkSettings report those that make all sessions read-only or are unsafe.
		if !isDrift && !rejectsWrites && o.Unsafe == "" {
			list = append(list, o.Describe())
		}
	}
	return notice(strings.Join(firstOverrides(list), "; "), "")
}

func checkHeldChanges(c *cluster) List {
	var reasons []string
	for _, b := range c.plan.Blocked {
		if b.Code == state.CodeChangeHeld {
			reasons = append(reasons, b.Reason)
		}
	}
	return failure(strings.Join(reasons, "; "), "")
}

// checkBlockers reports the reasons why the plan cannot continue, except those that are conditions already, such as an
// unreachable node.
func checkBlockers(c *cluster) (found List) {
	for _, b := range c.plan.Blocked {
		if b.Code == state.CodeChangeHeld { // it has its own rule
			continue
		}
		isRepeated := func(other state.Condition) bool { return other.Code == b.Repeats.Code && other.Node == b.Node }
		if !slices.ContainsFunc(c.found, isRepeated) {
			found = append(found, failure(b.Reason, "").about(b.Node)...)
		}
	}
	return found
}

// isIdle reports whether the plan is empty, or waits only for a maintenance window or for the end of an upgrade.
func (c *cluster) isIdle() bool {
	awaitsFinalize := c.plan.AwaitsFinalize() && !majorupgrade.Deadline(c.rec).IsZero()
	nothingToDo := c.plan.Empty() || c.plan.AwaitsWindow() || awaitsFinalize
	return len(c.plan.Blocked) == 0 && nothingToDo
}

// checkRun reports a run, which is one execution of a plan, unless it only waits. The severity is an error, so that
// scripts which poll the health check wait for the run.
func checkRun(c *cluster) List {
	run := c.rec.Run
	if run == nil || c.isIdle() {
		return nil
	}
	done := 0
	for _, s := range run.Steps {
		if s.State == state.StepDone {
			done++
		}
	}
	// With the step as the subject, only a run that does not advance becomes an alert.
	return failure(fmt.Sprintf("run %d is in progress", run.ID), "see ramctrl plan").about(fmt.Sprint("step ", done+1))
}

func checkConvergence(c *cluster) List {
	if c.isIdle() || len(c.found.possibleCauses()) > 0 {
		return nil
	}
	return failure("the cluster does not match its spec", "see ramctrl plan")
}
