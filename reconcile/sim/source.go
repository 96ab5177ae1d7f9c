package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// gitRemote is the repository that a cluster follows.
type gitRemote struct {
	commits     map[string]*gitCommit
	head        *gitCommit
	unreachable bool
}

type gitCommit struct {
	id     string
	parent *gitCommit
	spec   *spec.Cluster // nil if it is invalid
}

// descendsFrom reports whether the commit is the one with the given ID, or a descendant of it.
func (c *gitCommit) descendsFrom(id string) bool {
	return c != nil && (c.id == id || c.parent.descendsFrom(id))
}

// lastSpec returns the newest valid spec in the history of the commit.
func (c *gitCommit) lastSpec() *spec.Cluster {
	if c.spec == nil {
		return c.parent.lastSpec()
	}
	return c.spec
}

func (g *gitRemote) push(parent *gitCommit, c *spec.Cluster) {
	g.head = &gitCommit{id: fmt.Sprintf("%07x", len(g.commits)+1), parent: parent, spec: c}
	g.commits[g.head.id] = g.head
}

// FollowGit adds a source block to the current spec, and commits that spec. From then on leaders follow the repository,
// and Run injects commits, force-pushes, outages of the remote and an operator's commands. The errors are those of
// Accept.
func (w *World) FollowGit() error {
	first := *w.Record.Spec
	first.Source = new(spec.NewSource())
	first.Source.URL = "file:///sim.git"
	w.git = &gitRemote{commits: map[string]*gitCommit{}}
	w.git.push(nil, &first)
	w.enabledFaults = append(w.enabledFaults,
		faultKind{"a commit is pushed", 8, (*World).pushCommit},
		faultKind{"the remote fails or recovers", 1, func(w *World, _ *host) { w.git.unreachable = !w.git.unreachable && w.chance(50) }},
		faultKind{"operator controls the source", 5, (*World).controlSource},
	)
	return w.Accept(&first)
}

// pushCommit pushes a commit with a random change, an invalid spec or no change, sometimes in place of the head.
func (w *World) pushCommit(*host) {
	parent := w.git.head
	if parent.parent != nil && w.chance(15) {
		parent = parent.parent
	}
	next := copySpec(parent.lastSpec())
	valid := &next
	switch n := w.random.IntN(8); {
	case n < 4:
		(&Generator{random: w.random}).parameter(&next)
	case n < 6 && next.Slots == nil:
		next.Slots = []spec.Slot{{Name: "consumer"}}
	case n < 6:
		next.Slots = nil
	case n < 7:
		valid = nil
	}
	w.git.push(parent, valid)
	w.logf("GIT commit %s on top of %s", w.git.head.id, parent.id)
}

// controlSource randomly approves a commit, or suspends, resumes or overrides the source.
func (w *World) controlSource(*host) {
	h := w.anyLeader()
	if h == nil {
		return
	}
	rec := h.appliedRecord()
	switch n := w.random.IntN(8); {
	case n < 3:
		update, _ := gitsync.Approve(rec, rec.Source.Head.ID, nil, "operator")
		w.updateSource(h, update, "OPERATOR approves")
	case n < 4:
		w.updateSource(h, gitsync.Suspend(rec, state.Suspension{By: "operator", Until: w.time().Add(time.Second)}), "OPERATOR suspends")
	case n < 6:
		w.updateSource(h, gitsync.Resume(rec, "operator"), "OPERATOR resumes")
	default:
		next := copySpec(rec.Spec)
		(&Generator{random: w.random}).parameter(&next)
		w.acceptFrom(h, &next, "overrides the source")
	}
}

func (w *World) updateSource(h *host, update *state.UpdateSource, what string) {
	if update != nil && h.ramd.leadership != nil {
		_ = w.decide(h, state.Command{UpdateSource: update}, fmt.Sprintf("%s: %+v", what, update.Events))
	}
}

// followSource runs one iteration of the loop of package gitsource. The leader's decision is based on its last fetch,
// which may be out of date.
func (w *World) followSource(h *host) {
	l := h.ramd.leadership
	if w.git == nil || h.appliedRecord().Spec.Source == nil {
		return
	}
	w.updateSource(h, gitsync.Track(h.appliedRecord(), h.observed(), w.time()), "tracks the rollout")
	if h.ramd.leadership == nil {
		return // the command could not be committed
	}
	rec := h.appliedRecord()
	switch head, base := w.git.head, rec.Source.Applied.ID; {
	case w.soon(70) && !w.sequential:
	case w.git.unreachable:
		l.fetched = nil
		w.updateSource(h, gitsync.FetchFailed(rec, "connection refused", true, w.time()), "cannot fetch")
	default:
		l.fetched = &gitsync.Candidate{
			Commit: state.Commit{ID: head.id}, Base: base,
			Rewritten: base != "" && !head.descendsFrom(base), Spec: head.spec,
		}
		if head.spec == nil {
			l.fetched.Invalid = "the spec is not valid"
		}
	}
	if l.fetched != nil && w.soon(50) {
		plan := func(c *spec.Cluster, _ approval.Stage) planner.Plan { return planner.Diff(c, rec, h.observed()) }
		w.updateSource(h, gitsync.Decide(rec, *l.fetched, plan, w.time()), "decides about commit "+l.fetched.Commit.ID)
	}
}

// SyncGit repairs all faults, commits a valid spec, resumes the source and approves the commit. It returns an error
// unless the cluster then reaches that spec and reports that it is synced.
func (w *World) SyncGit(rounds int) error {
	w.git.unreachable = false
	if err := w.Recover(rounds * int(roundLength/tick)); err != nil { // sequential rounds require a single primary
		return err
	}
	w.git.push(w.git.head, w.git.head.lastSpec())
	var s *gitsync.Status
	for range rounds {
		w.round()
		h := w.electedLeader()
		if h == nil {
			continue
		}
		rec := h.appliedRecord()
		s = gitsync.StatusOf(rec, rec.Spec.Source, planner.Plan{}, w.time())
		if s.State == gitsync.Synced && s.Commit == w.git.head.id {
			if rec.Spec.Digest() != w.git.head.spec.Digest() {
				w.violation("the source is synced, but the spec is not that of the head")
			}
			return w.Err()
		}
		w.sequential = true
		w.updateSource(h, gitsync.Resume(rec, "operator"), "OPERATOR resumes")
		approval, _ := gitsync.Approve(h.appliedRecord(), w.git.head.id, nil, "operator")
		w.updateSource(h, approval, "OPERATOR approves")
		w.sequential = false
	}
	return fmt.Errorf("the source is not synced: %+v; %s\n%s", s, w.PendingWork(), w.Transcript(80))
}

// CheckGit checks every committed change against the rules of a Git source. It returns the number of revisions that
// came from commits, and the first rule violation.
func (w *World) CheckGit() (revisions int, err error) {
	for i, after := range w.records[1:] {
		before := w.records[i]
		was, commit := before.Source, w.git.commits[after.Source.Applied.ID]
		revised := after.Revision > before.Revision && after.History[len(after.History)-1].Origin != nil
		if !revised && (commit == nil || commit.id == was.Applied.ID) {
			continue
		}
		if revised {
			revisions++
		}
		approved := was.Approval != nil && was.Approval.Commit == commit.id
		dropsSlot := slices.ContainsFunc(before.Spec.Slots, func(s spec.Slot) bool { return !slices.Contains(after.Spec.Slots, s) })
		switch {
		case commit.spec == nil, revised && after.Spec.Digest() != commit.spec.Digest():
			w.violation("commit %s was applied with a spec that is not its own", commit.id)
		case was.Applied.ID != "" && !commit.descendsFrom(was.Applied.ID) && !approved:
			w.violation("commit %s, which does not descend from %s, was applied without approval", commit.id, was.Applied.ID)
		case dropsSlot && !approved:
			w.violation("commit %s dropped a slot without approval", commit.id)
		case was.Suspension != nil && after.Events[len(after.Events)-1].At.Before(was.Suspension.Until), before.Pause != nil:
			w.violation("commit %s was applied while the source was suspended or the cluster was paused", commit.id)
		case revised && was.Override != nil && was.Override.HeadDigest == commit.spec.Digest():
			w.violation("commit %s ended an override without changing the spec", commit.id)
		}
	}
	return revisions, w.Err()
}
