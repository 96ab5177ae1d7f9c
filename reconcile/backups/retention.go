package backups

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Expired returns the IDs of the backups that retention deletes, oldest first. b is a backup block of the spec, and
// backups is the catalog of its repository, oldest first.
//
// A backup is kept if it is one of the newest b.Keep.Last or younger than b.Keep.Days. The newest backup that passed a
// restore test is always kept (S7). Nothing expires if now is zero. Backups whose block is no longer in the spec never
// expire.
//
// A backup is unusable if it failed a restore test, or is on a timeline that a restore has abandoned. Such backups do
// not count towards b.Keep.Last, but are kept for examination: they expire when there are b.Keep.Last newer usable
// backups, or as many newer unusable ones.
//
// An unauthenticated backup never makes another one expire, regardless of its metadata. It may still be genuine, so it
// expires as a usable one would: when b.Keep.Last newer usable backups exist and, if it passed a restore test, a newer
// one that did too.
func Expired(b spec.Backup, backups []state.CatalogBackup, now time.Time) []string {
	if now.IsZero() {
		return nil
	}
	var own []state.CatalogBackup
	for _, c := range backups {
		if c.Name == b.Name {
			own = append(own, c)
		}
	}
	slices.SortStableFunc(own, func(a, b state.CatalogBackup) int { return a.Started.Compare(b.Started) })
	oldest := now.AddDate(0, 0, -b.Keep.Days)
	kept, useless, verified := 0, 0, false
	var expired []string
	for _, c := range slices.Backward(own) {
		newestVerified := !verified && !c.VerifiedAt.IsZero() && (c.Useful() || c.Unauthenticated)
		verified = verified || newestVerified && c.Useful()
		stays := kept < b.Keep.Last
		switch {
		case c.Unauthenticated:
		case !c.Useful():
			stays = stays && useless < b.Keep.Last
			useless++
		case stays:
			kept++
		}
		if stays || newestVerified || b.Keep.Days > 0 && c.Finished.After(oldest) {
			continue
		}
		expired = append(expired, c.ID)
	}
	slices.Reverse(expired)
	return expired
}

// DeletionForbidden returns why an operator may not delete the backups with the given IDs, or an empty string. backups
// is the catalog of the repository, oldest first. Neither the newest usable backup that passed a restore test nor the
// last usable one can be deleted (S7).
func DeletionForbidden(backups []state.CatalogBackup, ids []string) string {
	deleted := func(b state.CatalogBackup) bool { return slices.Contains(ids, b.ID) }
	remaining := slices.DeleteFunc(slices.Clone(backups), deleted)
	useful := state.CatalogBackup.Useful
	if !slices.ContainsFunc(backups, useful) {
		// Unauthenticated backups are better than none.
		useful = func(b state.CatalogBackup) bool { b.Unauthenticated = false; return b.Useful() }
	}
	newestVerified := ""
	for _, b := range backups {
		if useful(b) && !b.VerifiedAt.IsZero() {
			newestVerified = b.ID
		}
	}
	switch {
	case len(remaining) == 0, !slices.ContainsFunc(remaining, useful) && slices.ContainsFunc(backups, useful):
		return "no backup would be left from which the cluster can be restored: make another one first (ramctrl backup create)"
	case slices.Contains(ids, newestVerified):
		return "backup " + newestVerified + " is the newest that passed a restore test: verify a newer one first (ramctrl backup verify)"
	}
	return ""
}
