package state

import (
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

// EndedArchive is an archive that a revision has removed or moved, and whose destinations may still lack WAL from it.
// Whichever node is the primary sends that backlog, and then reports Revision in Report.DrainedArchives.
type EndedArchive struct {
	// Revision is the last one whose spec had the archive.
	Revision uint64    `json:"revision"`
	Ended    time.Time `json:"ended"`
}

// DrainPeriod is how long the backlog of an EndedArchive is retried. The loss of its repository may be the reason why
// the archive has moved.
const DrainPeriod = 7 * 24 * time.Hour

// BacklogOf returns the spec that had an ended archive, and those of its destinations that the current spec keeps. The
// spec may lack its roles and databases. Both results are nil if History no longer has that revision.
func (r *Record) BacklogOf(e EndedArchive) (*spec.Cluster, []spec.Destination) {
	i := slices.IndexFunc(r.History, func(revision Revision) bool { return revision.Number == e.Revision })
	if i < 0 {
		return nil, nil
	}
	then := r.History[i].Spec
	return then, then.DestinationsToDrain(r.Spec)
}

// DestinationsServedBy returns the destinations that get WAL from the repository at a URL, which is that of the
// present archive or of an ended one. Retention must keep the WAL that they lack.
func (r *Record) DestinationsServedBy(url string) (all []spec.Destination) {
	if r.Spec.ArchiveURL() == url {
		return r.Spec.Destinations()
	}
	for _, e := range r.EndedArchives {
		if then, destinations := r.BacklogOf(e); then.ArchiveURL() == url {
			all = append(all, destinations...)
		}
	}
	return all
}

// updateEndedArchives follows a new revision. It adds the archive of the previous one if that has ended, and removes
// those that are in use again or have no destination left.
func (r *Record) updateEndedArchives(at time.Time) {
	// A cluster without a system identifier has no data yet. An isolated one was created from a backup, and does not
	// yet act on the outside.
	if r.SystemID == 0 || r.Isolated() {
		return // no destination has received WAL
	}
	candidates := append(slices.Clone(r.EndedArchives), EndedArchive{Revision: r.Revision - 1, Ended: at})
	r.EndedArchives = nil
	for _, e := range candidates {
		if _, destinations := r.BacklogOf(e); len(destinations) > 0 {
			r.EndedArchives = append(r.EndedArchives, e)
		}
	}
}

// DrainedArchives returns the revisions of the ended archives whose backlog the primary has sent, or nil.
func DrainedArchives(rec *Record, obs Observed) (revisions []uint64) {
	for _, e := range rec.EndedArchives {
		if slices.Contains(obs.Nodes[rec.Primary].Report.DrainedArchives, e.Revision) {
			revisions = append(revisions, e.Revision)
		}
	}
	return revisions
}

// forgetEndedArchives implements Progress.DrainedArchives.
func (r *Record) forgetEndedArchives(drained []uint64) {
	var remaining []EndedArchive
	for _, e := range r.EndedArchives {
		if !slices.Contains(drained, e.Revision) {
			remaining = append(remaining, e)
		}
	}
	r.EndedArchives = remaining
}
