package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

// Repository is the content of one repository at the time Now. Its lists are sorted oldest first.
type Repository struct {
	Name string
	Now  time.Time
	api.Restorable
	Backups []api.BackupInfo
	// Points are the restore points that a restore finds by name.
	Points []state.RestorePoint
}

// Overview converts the content for the time axis of the web page.
func (r Repository) Overview() api.RepositoryOverview {
	o := api.RepositoryOverview{
		Name: r.Name, Periods: []api.OverviewPeriod{}, Gaps: slices.DeleteFunc(r.gaps(), r.isTimelineSwitch),
		Backups: []api.OverviewBackup{}, Points: []api.OverviewPoint{}, Damage: []string{},
	}
	for _, p := range r.Periods {
		o.Periods = append(o.Periods, api.OverviewPeriod{
			Since: p.Since, Until: r.end(p), UntilNow: p.UntilNow, Timeline: p.Timeline,
		})
	}
	for _, b := range r.Backups {
		note := backupNote(b)
		o.Backups = append(o.Backups, api.OverviewBackup{
			ID: b.ID, Name: b.Name, Node: b.Node, Started: b.Started, Finished: b.Finished,
			Size: int64(b.Size), Stored: int64(b.Stored), Added: int64(b.Added), Method: state.DescribeMethod(b.Method),
			Verification: b.Verification, Note: note.text, Tone: toneOf(string(note.ink)),
		})
	}
	for _, point := range r.Points {
		if _, found := r.periodOfPoint(point); found {
			o.Points = append(o.Points, api.OverviewPoint{Name: point.Name, At: point.At})
		}
	}
	for _, d := range r.Damage {
		o.Damage = append(o.Damage, d.Reason)
	}
	return o
}

func (r Repository) end(p api.Period) time.Time {
	if p.UntilNow {
		return r.Now
	}
	return p.Until
}

// gaps returns the times between the first period and the present that no period covers.
func (r Repository) gaps() []api.OverviewGap {
	gaps := []api.OverviewGap{}
	if len(r.Periods) == 0 {
		return gaps
	}
	// The periods of different systems can overlap, so the one that ends last so far need not be the previous one.
	last := r.Periods[0]
	addGapUntil := func(until time.Time) {
		if !until.After(r.end(last)) {
			return
		}
		reason := "the repository has no WAL for this time"
		if last.Gap != "" {
			reason = fmt.Sprintf("WAL file %s is missing or damaged", last.Gap)
		}
		gaps = append(gaps, api.OverviewGap{Since: r.end(last), Until: until, Reason: reason})
	}
	for _, p := range r.Periods[1:] {
		addGapUntil(p.Since)
		if r.end(p).After(r.end(last)) {
			last = p
		}
	}
	addGapUntil(r.Now)
	return gaps
}

// maxTimelineSwitch is the longest time between two timelines that is not shown as a gap. A longer one may be a time in
// which the old primary did not archive.
const maxTimelineSwitch = time.Minute

// isTimelineSwitch reports whether a gap is only the time between the last commit of a timeline and the beginning of a
// later one, as after a restore.
func (r Repository) isTimelineSwitch(gap api.OverviewGap) bool {
	before := slices.IndexFunc(r.Periods, func(p api.Period) bool { return r.end(p).Equal(gap.Since) })
	after := slices.IndexFunc(r.Periods, func(p api.Period) bool { return p.Since.Equal(gap.Until) })
	if before < 0 || after < 0 || gap.Until.Sub(gap.Since) > maxTimelineSwitch {
		return false
	}
	old, next := r.Periods[before], r.Periods[after]
	// A period that begins with its own backup does not show that the archive leads to its timeline.
	isReachedByWAL := r.backup(next.Backup).Finished.Before(next.Since)
	return old.Gap == "" && next.Timeline > old.Timeline && isReachedByWAL
}

// periodOfPoint returns the period whose WAL contains a restore point.
func (r Repository) periodOfPoint(point state.RestorePoint) (api.Period, bool) {
	for _, p := range r.Periods {
		if r.backup(p.Backup).OtherSystem || point.LSN < p.From {
			continue
		}
		// A period ends at its last commit, but a restore point needs no commit after it.
		if point.Timeline == p.Timeline && point.LSN <= p.To {
			return p, true
		}
		if r.includes(p, point.At) {
			return p, true
		}
	}
	return api.Period{}, false
}

func (r Repository) includes(p api.Period, t time.Time) bool {
	return !t.Before(p.Since) && (p.UntilNow || t.Before(p.Until))
}

// backup returns the backup with an ID, or the zero value.
func (r Repository) backup(id string) api.BackupInfo {
	if i := slices.IndexFunc(r.Backups, func(b api.BackupInfo) bool { return b.ID == id }); i >= 0 {
		return r.Backups[i]
	}
	return api.BackupInfo{}
}

// Commands returns the commands that open and restore a moment, or the reason why that is impossible.
func (r Repository) Commands(m api.Moment) api.RecoveryCommands {
	switch {
	case m.Backup != "":
		return r.commandsForBackup(m.Backup)
	case m.Point != "":
		return r.commandsForPoint(m.Point)
	case m.Time.IsZero():
		m.Time = r.Now
	}
	// PostgreSQL's timestamps have microseconds.
	return r.commandsForTime(m.Time.UTC().Truncate(time.Microsecond))
}

func (r Repository) commandsForBackup(id string) api.RecoveryCommands {
	b := r.backup(id)
	switch {
	case b.ID == "":
		return notRestorable(time.Time{}, "Repository %s has no backup %q.", r.Name, id)
	case b.Invalid != "":
		return notRestorable(b.Finished, "Backup %s cannot be restored: %s.", id, b.Invalid)
	case b.Unauthenticated:
		return notRestorable(b.Finished, "Backup %s is not authenticated with the key of the repository.", id)
	}
	c := r.commands(b, "--backup", id, "--to-backup-end")
	c.Time, c.Timeline = b.Finished, b.Timeline
	return c
}

func (r Repository) commandsForPoint(name string) api.RecoveryCommands {
	i := slices.IndexFunc(r.Points, func(p state.RestorePoint) bool { return p.Name == name })
	if i < 0 {
		return notRestorable(time.Time{}, "The cluster has no restore point %q.", name)
	}
	point := r.Points[i]
	p, found := r.periodOfPoint(point)
	if !found {
		return r.outsidePeriods(point.At)
	}
	c := r.commands(r.backup(p.Backup), "--to-point", name)
	c.Time, c.Timeline = point.At, p.Timeline
	return c
}

func (r Repository) commandsForTime(t time.Time) api.RecoveryCommands {
	if t.After(r.Now) {
		return r.outsidePeriods(t)
	}
	var chosen *api.Period
	for _, p := range r.Periods {
		if !r.includes(p, t) {
			continue
		}
		// While a major upgrade can be rolled back, two systems have the time. Only the cluster's own can be restored.
		if chosen == nil || !r.backup(p.Backup).OtherSystem {
			chosen = &p
		}
	}
	if chosen == nil {
		for _, p := range r.Periods {
			if p.Since.Equal(r.end(p)) && p.Since.Truncate(time.Second).Equal(t.Truncate(time.Second)) {
				return r.commandsForBackup(p.Backup)
			}
		}
		return r.outsidePeriods(t)
	}
	// Both commands choose the timeline that the cluster had at that time, and the newest backup that leads to it.
	b, target := r.backup(chosen.Backup), []string{"--to-time", t.Format(time.RFC3339Nano)}
	if b.OtherSystem {
		target = append(target, "--backup", b.ID)
	}
	c := r.commands(b, target...)
	c.Time, c.Timeline = t, chosen.Timeline
	if !t.Before(chosen.Until) {
		c.Notes = append(c.Notes, "The archive has no commit after this moment yet, and recovery needs one. "+
			"If the cluster has committed since, ramctrl backup point NAME archives its latest WAL. "+
			"If it has been idle, omit --to-time.")
	}
	return c
}

// commands returns the commands with the flags of a target. b is any backup of the target's system.
func (r Repository) commands(b api.BackupInfo, target ...string) api.RecoveryCommands {
	words := append([]string{"--repository", r.Name}, target...)
	for i, word := range words {
		words[i] = ShellWord(word)
	}
	flags := strings.Join(words, " ")
	c := api.RecoveryCommands{
		Restorable: true, Open: "ramctrl backup open " + flags,
		Notes: []string{"Run backup open with sudo on a node of the cluster. It starts a private server, and changes nothing."},
	}
	if b.OtherSystem {
		c.Notes = append(c.Notes, fmt.Sprintf("This data is from PostgreSQL %d, with another system identifier. "+
			"It can be restored only into a new cluster.", b.Major))
		return c
	}
	c.Restore = "ramctrl backup restore " + flags
	c.Notes = append(c.Notes, "A restore discards all later changes of the whole cluster. It first shows its plan, "+
		"and prompts for confirmation.")
	return c
}

// outsidePeriods explains why a time cannot be restored, and finds the nearest whole seconds that can.
func (r Repository) outsidePeriods(t time.Time) api.RecoveryCommands {
	if len(r.Periods) == 0 {
		return notRestorable(t, "Repository %s has no backup that can be restored.", r.Name)
	}
	c := notRestorable(t, "This moment is before the oldest backup that can be restored.")
	if t.After(r.Now) {
		c.Reason = "This moment is in the future."
	}
	for _, gap := range r.gaps() {
		if !t.Before(gap.Since) && !t.After(gap.Until) {
			c.Reason = fmt.Sprintf("This moment is in a gap: %s.", gap.Reason)
		}
	}
	for _, p := range r.Periods {
		first, last := r.wholeSeconds(p)
		if last.Before(t) && last.After(c.Earlier) {
			c.Earlier = last
		}
		if first.After(t) && c.Later.IsZero() {
			c.Later = first
		}
	}
	return c
}

// wholeSeconds returns the first and the last whole second of a period. If it has none, both are its beginning.
func (r Repository) wholeSeconds(p api.Period) (first, last time.Time) {
	roundUp := func(t time.Time, unit time.Duration) time.Time { return t.Add(unit - 1).Truncate(unit).UTC() }
	first = roundUp(p.Since, time.Second)
	// The end of a period is not part of it.
	last = r.end(p).Add(-1).Truncate(time.Second).UTC()
	if last.Before(first) {
		first = roundUp(p.Since, time.Microsecond)
		return first, first
	}
	return first, last
}

func notRestorable(t time.Time, format string, args ...any) api.RecoveryCommands {
	return api.RecoveryCommands{Time: t, Reason: fmt.Sprintf(format, args...), Notes: []string{}}
}
