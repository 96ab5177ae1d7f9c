package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// planPrune plans the deletion of backups that have expired. The operator has to allow it when
// a change of the spec makes them expire. When they expire because time has passed, the
// operator agreed by accepting the spec.
func (d *builder) planPrune() {
	for _, b := range d.desired.Backups {
		expired := d.expired(b)
		if len(expired) == 0 {
			continue
		}
		s := Step{
			ID: state.StepPrune.ID(b.Name), Kind: state.StepPrune, Node: d.primary.Name,
			Summary: fmt.Sprintf("delete %s of %s: %s", state.Count(len(expired), "backup"), b.Name, strings.Join(expired, ", ")),
			Reason:  describeKeep(b.Keep),
		}
		s.Destroys = d.destroyedBackups(b, expired)
		switch {
		case d.rec.Job != nil && d.rec.Job.Kind == state.JobPrune && d.rec.Job.Schedule == b.Name:
		case d.rec.Job != nil:
			s.WaitingFor = fmt.Sprintf("job %d (%s) to finish", d.rec.Job.ID, d.rec.Job.Title())
		case !d.obs.Nodes[d.primary.Name].Reachable:
			s.WaitingFor = fmt.Sprintf("ramd on node %s to respond", d.primary.Name)
		default:
			s.change = &state.StateChange{BeginJob: &state.BeginJob{Job: state.Job{
				Kind: state.JobPrune, Schedule: b.Name, Name: b.Name, Repository: b.Repository, Delete: expired,
				Node: d.primary.Name, By: "retention", Attempt: 1,
			}}}
		}
		d.addStep(s)
	}
}

// expired returns the IDs of the backups that a backup block of the desired spec no longer keeps.
func (d *cluster) expired(b spec.Backup) []string {
	catalog, _ := d.catalog(b.Repository)
	return backups.Expired(b, catalog.Backups, d.obs.Now)
}

// catalog returns the content of a repository of the desired spec. It is unknown if the repository has not been listed
// at its desired URL.
func (d *cluster) catalog(repository string) (catalog state.Catalog, known bool) {
	if d.rec.Spec != nil && repositoryURL(d.rec.Spec, repository) != repositoryURL(d.desired, repository) {
		return state.Catalog{}, false
	}
	catalog, known = d.rec.Catalogs[repository]
	return catalog, known
}

// repositoryURL returns the URL of the named repository, or an empty string if the spec has none of that name.
func repositoryURL(c *spec.Cluster, name string) string {
	for _, r := range c.Repositories {
		if r.Name == name {
			return r.URL
		}
	}
	return ""
}

// keptByCurrentSpec returns the expired backups that the current spec would keep.
func (d *cluster) keptByCurrentSpec(b spec.Backup, expired []string) []string {
	if d.rec.Spec == nil || d.rec.Spec == d.desired {
		return nil
	}
	i := slices.IndexFunc(d.rec.Spec.Backups, func(old spec.Backup) bool { return old.Name == b.Name })
	if i < 0 || d.rec.Spec.Backups[i].Repository != b.Repository { // no rule applied to these backups
		return expired
	}
	already := backups.Expired(d.rec.Spec.Backups[i], d.rec.Catalogs[b.Repository].Backups, d.obs.Now)
	return slices.DeleteFunc(slices.Clone(expired), func(id string) bool { return slices.Contains(already, id) })
}

func describeKeep(k spec.Keep) string {
	text := fmt.Sprintf("the last %d are kept", k.Last)
	if k.Days > 0 {
		text += fmt.Sprintf(", and all of the last %s", state.Count(k.Days, "day"))
	}
	return text
}
