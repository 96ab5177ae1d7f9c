package state

import (
	"fmt"
	"maps"
	"slices"
)

// AdmitRebuild is Admit for a request to rebuild a standby from a backup. A nil source needs no lock.
func (r *Record) AdmitRebuild(source *RestoreSource) error {
	if source == nil {
		return nil
	}
	for _, claim := range r.rebuildClaims(source) {
		if err := r.Admit(claim); err != nil {
			return err
		}
	}
	return nil
}

// rebuildClaims returns Rebuilding for the repository of a source, which may be nil, and for that of the WAL archive.
func (r *Record) rebuildClaims(source *RestoreSource) (claims []Claim) {
	add := func(repository string) {
		claims = append(claims, Claim{Locks: Rebuilding.Locks, Scope: Scope{Repository: repository}})
	}
	if source != nil {
		add(source.Repository)
	}
	if r.Spec != nil && r.Spec.Archive != nil {
		add(r.Spec.Archive.Repository)
	}
	return claims
}

// claimsOfStandby returns the locks that a node holds. A request replaces the rebuild in progress at once, so that an
// operator can release the locks of an unreachable node.
func (r *Record) claimsOfStandby(node string) []Claim {
	request := r.Requests[node]
	a := r.Assignments[node]
	switch {
	case request.Restore != nil:
		return r.rebuildClaims(request.Restore)
	case !request.Reinit && a.Role() == RoleStandby && a.Data.CatchingUp():
		// A standby that is catching up may need its backup, if any, and the archived WAL. A requested clone needs
		// neither.
		return r.rebuildClaims(a.Restore())
	}
	return nil
}

// admitBesideRebuilds is Admit for the locks that standbys hold.
func (r *Record) admitBesideRebuilds(c Claim) error {
	for _, node := range slices.Sorted(maps.Keys(r.Members)) {
		if slices.ContainsFunc(r.claimsOfStandby(node), c.conflictsWith) {
			message := fmt.Sprintf("node %s may need the repository until it has caught up: wait for that, or clone it "+
				"from the primary with ramctrl nodes reinit %[1]s", node)
			return &Conflict{Reason{CodeConflict, message}, fmt.Sprintf("node %s to catch up", node)}
		}
	}
	return nil
}
