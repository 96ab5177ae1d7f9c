package planner

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// pruneRetryDelay is the time between a prune job that failed and the next one.
const pruneRetryDelay = time.Minute

// planPrune plans the deletion of expired backups, and of the WAL after standalone backups (see backups.Verdict). A
// deletion that a spec change causes needs the operator's approval. Expiry over time needs none, because it was
// approved with the spec.
//
// There is no step for a deletion that another operation prevents, so that convergence does not wait for a backup or a
// verification.
func (d *builder) planPrune() {
	for _, b := range d.desired.Backups {
		p, later, conflict := d.splitPruning(b)
		if d.destroyedBackups(b, later) != "" {
			// Only deletions that a change of the spec causes are worth a warning.
			d.plan.Warnings = append(d.plan.Warnings, fmt.Sprintf("the backups of %s are pruned later: %s", b.Name, conflict))
		}
		if len(p.Delete)+len(p.Standalone) == 0 {
			continue
		}
		s := Step{
			ID: state.StepPrune.ID(b.Name), Kind: state.StepPrune, Node: d.primary.Name,
			Summary: describePruning(b, p), Reason: describeKeep(b.Keep), Destroys: d.destroyedBackups(b, p),
		}
		if s.Destroys != "" {
			s.Details = d.describeKept(b)
		}
		last, _ := d.rec.LastJobOf(state.Scheduled(state.JobPrune, b.Name))
		switch since := d.obs.Now.Sub(last.Finished); {
		case d.isPruning(b):
		case !d.obs.Nodes[d.primary.Name].Reachable:
			s.WaitingFor = ramdToRespond(d.primary.Name)
		case last.Outcome == state.OutcomeFailed && since.Abs() < pruneRetryDelay:
			s.WaitingFor = fmt.Sprintf("the next attempt, a minute after operation %d failed: %s", last.ID, last.Message)
		default:
			s.change = &state.StateChange{BeginJob: &state.BeginJob{Job: state.Job{
				Kind: state.JobPrune, Schedule: b.Name, Name: b.Name, Repository: b.Repository,
				Delete: p.Delete, Standalone: p.Standalone, Node: d.primary.Name, By: "retention", Attempt: 1,
			}}}
		}
		d.addStep(s)
	}
}
