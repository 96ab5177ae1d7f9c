package planner

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// pruning returns the backups and WAL that a backup block of the desired spec no longer keeps.
func (d *cluster) pruning(b spec.Backup) backups.Pruning {
	catalog, _ := d.catalog(b.Repository)
	return backups.Prune(b, catalog.Backups, d.obs.Now)
}

// isPruning reports whether a job is applying the retention of a backup block.
func (d *cluster) isPruning(b spec.Backup) bool {
	return slices.ContainsFunc(d.rec.ActiveJobs(), state.Scheduled(state.JobPrune, b.Name))
}

// splitPruning divides the pruning of a backup block into the part that can be done now, and the part that has to wait for
// another operation. If there is such an operation, the error names it. The block's own pruning job is no conflict.
func (d *cluster) splitPruning(b spec.Backup) (now, later backups.Pruning, conflict error) {
	all := d.pruning(b)
	if !d.isPruning(b) {
		if err := d.rec.Admit(state.Job{Kind: state.JobPrune, Repository: b.Repository}.Claim()); err != nil {
			return backups.Pruning{}, all, err
		}
	}
	split := func(ids []string) (free, protected []string) {
		for _, id := range ids {
			verification := d.rec.VerificationOf(b.Repository, id)
			if verification == nil {
				free = append(free, id)
				continue
			}
			protected = append(protected, id)
			conflict = verification.Conflict()
		}
		return free, protected
	}
	now.Delete, later.Delete = split(all.Delete)
	now.Standalone, later.Standalone = split(all.Standalone)
	return now, later, conflict
}

func describePruning(b spec.Backup, p backups.Pruning) string {
	var parts []string
	if len(p.Delete) > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s: %s", state.Count(len(p.Delete), "backup"), b.Name, strings.Join(p.Delete, ", ")))
	}
	if len(p.Standalone) > 0 {
		parts = append(parts, "the archived WAL after "+strings.Join(p.Standalone, ", "))
	}
	return "delete " + strings.Join(parts, "; and ")
}

// describeKept returns a line for each backup that a block of the desired spec keeps, with the reasons.
func (d *cluster) describeKept(b spec.Backup) (lines []string) {
	catalog, _ := d.catalog(b.Repository)
	for _, v := range backups.Retain(b, catalog.Backups, d.obs.Now) {
		line := fmt.Sprintf("keeps %s: %s", v.ID, strings.Join(v.Reasons, ", "))
		if v.Standalone {
			line += " (restorable only to its end)"
		}
		if len(v.Reasons) > 0 {
			lines = append(lines, line)
		}
	}
	return lines
}

// catalog returns the content of a repository of the desired spec. It is unknown if the repository has not been listed
// at its desired URL.
func (d *cluster) catalog(repository string) (catalog state.Catalog, known bool) {
	if d.rec.Spec != nil && state.RepositoryURL(d.rec.Spec, repository) != state.RepositoryURL(d.desired, repository) {
		return state.Catalog{}, false
	}
	catalog, known = d.rec.Catalogs[repository]
	return catalog, known
}

// keptByCurrentSpec returns the deletions in p that the current spec would not make. The result is empty if there is no
// current spec, or if it is the desired one. Standalone lists the backups that are kept, but lose the archived WAL
// after them.
func (d *cluster) keptByCurrentSpec(b spec.Backup, p backups.Pruning) backups.Pruning {
	if d.rec.Spec == nil || d.rec.Spec == d.desired {
		return backups.Pruning{}
	}
	i := slices.IndexFunc(d.rec.Spec.Backups, func(old spec.Backup) bool { return old.Name == b.Name })
	if i < 0 || d.rec.Spec.Backups[i].Repository != b.Repository { // no rule applied to these backups
		return p
	}
	already := backups.Prune(d.rec.Spec.Backups[i], d.rec.Catalogs[b.Repository].Backups, d.obs.Now)
	except := func(ids, done []string) []string {
		return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return slices.Contains(done, id) })
	}
	return backups.Pruning{
		Delete: except(p.Delete, already.Delete), Standalone: except(p.Standalone, slices.Concat(already.Delete, already.Standalone)),
	}
}

func describeKeep(k spec.Keep) string {
	text := fmt.Sprintf("the last %d are kept", k.Last)
	if k.Days > 0 {
		text += fmt.Sprintf(", and all of the last %s", state.Count(k.Days, "day"))
	}
	var calendar []string
	for _, rule := range []struct {
		n    int
		name string
	}{{k.Daily, "daily"}, {k.Weekly, "weekly"}, {k.Monthly, "monthly"}, {k.Yearly, "yearly"}} {
		if rule.n > 0 {
			calendar = append(calendar, fmt.Sprint(rule.n, " ", rule.name))
		}
	}
	if len(calendar) > 0 {
		text += ", and " + strings.Join(calendar, ", ")
	}
	return text
}

// destroyedBackups describes the backups and the WAL in p that the current spec would keep. It is empty if there are
// none.
func (d *cluster) destroyedBackups(b spec.Backup, p backups.Pruning) string {
	var parts []string
	kept := d.keptByCurrentSpec(b, p)
	if len(kept.Delete) > 0 {
		parts = append(parts, fmt.Sprintf("%s that the current spec would keep: %s",
			state.Count(len(kept.Delete), "backup"), strings.Join(kept.Delete, ", ")))
	}
	if len(kept.Standalone) > 0 {
		parts = append(parts, "the WAL for point-in-time recovery from "+strings.Join(kept.Standalone, ", "))
	}
	return strings.Join(parts, "; and ")
}
