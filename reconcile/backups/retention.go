package backups

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Verdict is the decision of a retention policy about one backup.
type Verdict struct {
	ID string `json:"id"`
	// Reasons are the rules that keep the backup, such as "monthly 2026-10". The backup has expired if there are none.
	Reasons []string `json:"reasons"`
	// Standalone is set if the backup is kept without the archived WAL after it, so that it can be restored only to its
	// end.
	Standalone bool `json:"standalone,omitempty"`
}

// Retain applies the keep block of b to the backups that have b's name, and returns their verdicts, oldest first.
// backups is the catalog of b's repository. Retain returns nil if now is zero.
//
// The rules are independent: a backup is kept if any of them selects it. The rules in windowRules also keep the
// archived WAL from the backup onwards. The calendar rules and KeepUntil keep only the backup.
//
// Backups on request cannot shorten the period that the schedule and b.Keep.Last give; see periodStarts.
//
// A restore makes no backup expire. A backup on a timeline that it has abandoned is kept for as long as it would have
// been without the restore, but displaces no backup of the cluster's current history.
//
// A backup is unusable if it could not be restored in a test, or was taken after an upgrade that was rolled back. Such
// backups count for no rule, but are kept for examination: they expire when there are b.Keep.Last newer usable backups,
// or as many newer unusable ones. Backups from before an upgrade are usable.
//
// A backup that could not be restored is also kept by the calendar rules that would otherwise have selected it. One
// damaged pack fails all backups that share the pack. Yet some of them may not need the damaged part, and the pack may
// be recoverable.
//
// A backup in an unsupported format never expires, nor does its WAL, because a newer version of ram may restore it.
//
// An unauthenticated backup never makes another backup expire, regardless of its metadata. It may still be genuine, so
// it is kept by the rules that would keep a usable backup in its place.
func Retain(b spec.Backup, backups []state.CatalogBackup, now time.Time) []Verdict {
	if now.IsZero() {
		return nil
	}
	zone, err := spec.LoadTimezone(b.Timezone)
	if err != nil {
		return nil // without the time zone, days would have different boundaries
	}
	sorted := slices.SortedStableFunc(slices.Values(backups), func(a, b state.CatalogBackup) int { return a.Started.Compare(b.Started) })
	// A backup of another system precedes an upgrade or, if an older backup has this system, follows one that was rolled
	// back.
	firstOwn := slices.IndexFunc(sorted, func(c state.CatalogBackup) bool { return !c.OtherSystem && !c.Unauthenticated })
	isRolledBack := func(i int) bool { return sorted[i].OtherSystem && firstOwn >= 0 && firstOwn < i }

	// current counts only the backups of the present history. withoutRestores counts all, and decides on the abandoned ones.
	current := newPolicy(b.Keep, zone, now)
	withoutRestores := newPolicy(b.Keep, zone, now)
	var counted []state.CatalogBackup // the backups from which a point in time can be restored
	for i, c := range sorted {
		usable := c.Invalid == "" && !c.Unauthenticated && !isRolledBack(i)
		if c.Name == b.Name && usable && !c.Standalone {
			counted = append(counted, c)
		}
	}
	withoutRestores.window.starts = periodStarts(b, counted)
	isAbandoned := func(c state.CatalogBackup) bool { return c.OnAbandonedTimeline }
	current.window.starts = periodStarts(b, slices.DeleteFunc(counted, isAbandoned))

	var verdicts []Verdict
	for i, c := range slices.Backward(sorted) {
		if c.Name != b.Name {
			continue
		}
		rolledBack := isRolledBack(i)
		v := withoutRestores.verdict(c, rolledBack) // for every backup, because the policy counts them
		if !c.OnAbandonedTimeline {
			v = current.verdict(c, rolledBack)
		}
		verdicts = append(verdicts, v)
	}
	slices.Reverse(verdicts)
	return verdicts
}

// byPeriod groups backups, oldest first, by the periods between the scheduled times of b. Periods without a backup are
// omitted. It returns nil if the schedule is invalid.
func byPeriod(b spec.Backup, backups []state.CatalogBackup) (periods [][]state.CatalogBackup) {
	zone, err := spec.LoadTimezone(b.Timezone)
	if err != nil {
		return nil
	}
	schedule, err := spec.ParseSchedule(b.Schedule, zone)
	if err != nil {
		return nil
	}
	var end time.Time
	for _, c := range backups {
		if !c.Started.Before(end) {
			periods = append(periods, nil)
			end = schedule.Next(c.Started)
		}
		last := len(periods) - 1
		periods[last] = append(periods[last], c)
	}
	return periods
}

// periodStarts returns the IDs of the backups that b.Keep.Last would retain if no backups were taken on request: the
// first one in each of that many periods of the schedule. backups must be sorted oldest first.
func periodStarts(b spec.Backup, backups []state.CatalogBackup) map[string]bool {
	starts := map[string]bool{}
	periods := byPeriod(b, backups)
	for _, period := range periods[max(0, len(periods)-b.Keep.Last):] {
		for i, c := range period {
			// No WAL leads across a major upgrade, so each system needs its own backup.
			starts[c.ID] = i == 0 || c.SystemID != period[i-1].SystemID
		}
	}
	return starts
}

// policy holds all rules of a keep block. It is applied to backups from newest to oldest.
type policy struct {
	window windowRules
	// periods counts only usable backups. ignoringFailures also counts those that could not be restored in a test.
	periods, ignoringFailures calendar
	zone                      *time.Location
}

func newPolicy(k spec.Keep, zone *time.Location, now time.Time) *policy {
	return &policy{windowRules{keep: k, now: now}, calendarRules(k), calendarRules(k), zone}
}

// verdict applies the rules to the next backup. rolledBack is set if it follows an upgrade that was rolled back.
func (p *policy) verdict(c state.CatalogBackup, rolledBack bool) Verdict {
	usable := c.Invalid == "" && !rolledBack
	v := Verdict{ID: c.ID, Reasons: p.window.reasons(c, usable)}
	v.Standalone = c.Standalone || len(v.Reasons) == 0 // only the window rules keep WAL
	if usable {
		v.Reasons = append(v.Reasons, p.periods.reasons(c, p.zone)...)
	}
	if !rolledBack {
		if selected := p.ignoringFailures.reasons(c, p.zone); !usable && len(selected) > 0 {
			v.Reasons = append(v.Reasons, strings.Join(selected, " and ")+" if it were usable")
		}
	}
	if c.UnsupportedFormat {
		// It keeps its WAL too, because a newer version of ram may restore it.
		v.Reasons = append(v.Reasons, "unsupported format")
		v.Standalone = c.Standalone
	}
	v.Reasons = append(v.Reasons, holdReasons(c, p.window.now)...)
	if len(v.Reasons) == 0 {
		v.Standalone = false // it has expired
	}
	return v
}

// Unmanaged returns the verdict on a backup whose name matches no backup block. Such a backup never expires.
func Unmanaged(c state.CatalogBackup, now time.Time) Verdict {
	return Verdict{ID: c.ID, Reasons: append(holdReasons(c, now), "no backup block applies"), Standalone: c.Standalone}
}

func holdReasons(c state.CatalogBackup, now time.Time) []string {
	if !c.KeepUntil.After(now) {
		return nil
	}
	return []string{"until " + c.KeepUntil.UTC().Format(time.RFC3339)}
}

// windowRules are the rules that determine the point-in-time recovery window. They are applied to backups from newest to
// oldest.
type windowRules struct {
	keep   spec.Keep
	now    time.Time
	starts map[string]bool // see periodStarts

	usable, unusable   int  // the numbers of backups so far
	verified, fallback bool // set once the rule has selected a backup
}

// reasons returns the rules that keep the next older backup, and counts that backup. An unauthenticated backup is never
// counted, so that it displaces no other.
func (w *windowRules) reasons(c state.CatalogBackup, usable bool) (reasons []string) {
	hasEnough := w.usable >= w.keep.Last
	switch {
	case hasEnough && w.starts[c.ID]:
		reasons = append(reasons, "last "+state.Count(w.keep.Last, "period")+" of the schedule")
	case hasEnough:
	case usable || c.Unauthenticated:
		reasons = append(reasons, fmt.Sprint("last ", w.keep.Last))
	case w.unusable < w.keep.Last:
		reasons = append(reasons, "unusable, for examination")
	}
	if w.keep.Days > 0 && c.Finished.After(w.now.AddDate(0, 0, -w.keep.Days)) {
		reasons = append(reasons, "last "+state.Count(w.keep.Days, "day"))
	}
	if usable && !w.verified && !c.VerifiedAt.IsZero() {
		reasons = append(reasons, "newest verified") // S7
		w.verified = !c.Unauthenticated
	}
	if usable && !w.fallback && c.RollbackPossible {
		reasons = append(reasons, "upgrade not finalized")
		w.fallback = !c.Unauthenticated
	}
	if c.UndoUntil.After(w.now) {
		reasons = append(reasons, "reverses a restore until "+c.UndoUntil.UTC().Format(time.RFC3339))
	}
	switch {
	case c.Unauthenticated:
	case usable:
		w.usable++
	default:
		w.unusable++
	}
	return reasons
}

// calendarRule keeps the newest backup of each recent period, such as a week. Periods without a backup do not count, so
// nothing expires while backups fail. The rule is applied to backups from newest to oldest.
type calendarRule struct {
	name   string
	left   int // the number of periods still to be kept
	period func(time.Time) string
	latest string // the period that was kept last
}

// calendar holds all calendar rules.
type calendar []*calendarRule

func calendarRules(k spec.Keep) calendar {
	layout := func(layout string) func(time.Time) string {
		return func(t time.Time) string { return t.Format(layout) }
	}
	week := func(t time.Time) string {
		year, week := t.ISOWeek()
		return fmt.Sprintf("%d-W%02d", year, week)
	}
	return calendar{
		{name: "daily", left: k.Daily, period: layout(time.DateOnly)},
		{name: "weekly", left: k.Weekly, period: week},
		{name: "monthly", left: k.Monthly, period: layout("2006-01")},
		{name: "yearly", left: k.Yearly, period: layout("2006")},
	}
}

// reasons returns the rules that keep the next older backup, and counts its periods unless it is unauthenticated.
func (rules calendar) reasons(c state.CatalogBackup, zone *time.Location) (reasons []string) {
	for _, r := range rules {
		period := r.period(c.Started.In(zone))
		if r.left == 0 || period == r.latest {
			continue
		}
		if !c.Unauthenticated {
			r.left--
			r.latest = period
		}
		reasons = append(reasons, r.name+" "+period)
	}
	return reasons
}

// Pruning is the work that a retention policy requires, as backup IDs, oldest first. The zero value means that there is
// none.
type Pruning struct {
	Delete []string
	// Standalone are the backups that no longer keep archived WAL.
	Standalone []string
}

// Prune returns the work that is needed for a catalog to match the verdicts of Retain.
func Prune(b spec.Backup, backups []state.CatalogBackup, now time.Time) (p Pruning) {
	for _, v := range Retain(b, backups, now) {
		marked := func(c state.CatalogBackup) bool { return c.ID == v.ID && c.Standalone }
		switch {
		case len(v.Reasons) == 0:
			p.Delete = append(p.Delete, v.ID)
		case v.Standalone && !slices.ContainsFunc(backups, marked):
			p.Standalone = append(p.Standalone, v.ID)
		}
	}
	return p
}

// Confirm returns the part of p that the retention of b also requires for a later listing of the repository. A backup that
// the listing lacks stays in Delete, because some of its objects may remain.
func (p Pruning) Confirm(b spec.Backup, backups []state.CatalogBackup, now time.Time) (confirmed Pruning) {
	current := Prune(b, backups, now)
	for _, id := range p.Delete {
		isListed := slices.ContainsFunc(backups, func(c state.CatalogBackup) bool { return c.ID == id })
		if !isListed || slices.Contains(current.Delete, id) {
			confirmed.Delete = append(confirmed.Delete, id)
		}
	}
	for _, id := range p.Standalone {
		if slices.Contains(current.Standalone, id) {
			confirmed.Standalone = append(confirmed.Standalone, id)
		}
	}
	return confirmed
}

// DeletionForbidden returns why an operator may not delete the backups with the given IDs, or an empty string. backups
// is the catalog of the repository, oldest first. The newest usable backup that passed a restore test cannot be
// deleted, nor can the only remaining usable backup (S7). A backup whose KeepUntil or UndoUntil is after now is
// protected too, and so is the last usable backup to which a major upgrade could be rolled back.
func DeletionForbidden(backups []state.CatalogBackup, ids []string, now time.Time) string {
	deleted := func(b state.CatalogBackup) bool { return slices.Contains(ids, b.ID) }
	for _, b := range backups {
		if hold := holdReasons(b, now); deleted(b) && hold != nil {
			return fmt.Sprintf("backup %s is kept %s: run ramctrl backup keep %[1]s --clear first", b.ID, hold[0])
		}
		if deleted(b) && b.UndoUntil.After(now) {
			return fmt.Sprintf("backup %s is needed to reverse a restore: delete it after %s",
				b.ID, b.UndoUntil.UTC().Format(time.RFC3339))
		}
	}
	remaining := slices.DeleteFunc(slices.Clone(backups), deleted)
	ofOldVersion := func(b state.CatalogBackup) bool {
		b.OtherSystem = false // as it would be after the rollback
		return b.RollbackPossible && b.Useful()
	}
	if slices.ContainsFunc(backups, ofOldVersion) && !slices.ContainsFunc(remaining, ofOldVersion) {
		return "no backup would be left if the major upgrade is rolled back: finalize it first (ramctrl upgrade finalize)"
	}
	useful := state.CatalogBackup.Useful
	if !slices.ContainsFunc(backups, useful) {
		// Without a usable backup, protect unauthenticated backups and those of another system.
		useful = func(b state.CatalogBackup) bool {
			b.Unauthenticated = false
			b.OtherSystem = false
			return b.Useful()
		}
	}
	newestVerified := ""
	ownIsVerified := false // whether newestVerified has the cluster's system identifier
	for _, b := range backups {
		isOwn := !b.OtherSystem
		if !ownIsVerified {
			b.OtherSystem = false // a backup from before an upgrade counts until a later one has been verified
		}
		if useful(b) && !b.VerifiedAt.IsZero() {
			newestVerified = b.ID
			ownIsVerified = isOwn
		}
	}
	deletesLastUseful := slices.ContainsFunc(backups, useful) && !slices.ContainsFunc(remaining, useful)
	switch {
	case len(remaining) == 0, deletesLastUseful:
		return "no backup would be left from which the cluster can be restored: make another one first (ramctrl backup create)"
	case slices.Contains(ids, newestVerified):
		return "backup " + newestVerified + " is the newest that passed a restore test: verify a newer one first (ramctrl backup verify)"
	}
	return ""
}
