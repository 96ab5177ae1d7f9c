package reconcile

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
func (d *builder) planPrune() {
	for _, b := range d.desired.Backups {
		p := d.pruning(b)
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
		last, _ := d.rec.LastJobOf(func(j state.Job) bool { return j.Kind == state.JobPrune && j.Schedule == b.Name })
		switch since := d.obs.Now.Sub(last.Finished); {
		case d.rec.Job != nil && d.rec.Job.Kind == state.JobPrune && d.rec.Job.Schedule == b.Name:
		case d.rec.Job != nil:
			s.WaitingFor = fmt.Sprintf("job %d (%s) to finish", d.rec.Job.ID, d.rec.Job.Title())
		case !d.obs.Nodes[d.primary.Name].Reachable:
			s.WaitingFor = ramdToRespond(d.primary.Name)
		case last.State == state.JobFailed && since.Abs() < pruneRetryDelay:
			s.WaitingFor = fmt.Sprintf("the next attempt, a minute after job %d failed: %s", last.ID, last.Error)
		default:
			s.change = &state.StateChange{BeginJob: &state.BeginJob{Job: state.Job{
				Kind: state.JobPrune, Schedule: b.Name, Name: b.Name, Repository: b.Repository,
				Delete: p.Delete, Standalone: p.Standalone, Node: d.primary.Name, By: "retention", Attempt: 1,
			}}}
		}
		d.addStep(s)
	}
}
