package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

// Backups formats a table of backups in the given order. The repository is shown if there are several.
func Backups(list []api.BackupInfo, style Style) string {
	type backup = api.BackupInfo
	columns := []column[backup]{
		{title: "ID", cell: func(b backup) cell {
			if b.Invalid != "" || b.Unauthenticated {
				return cell{text: b.ID, ink: red}
			}
			return plain(b.ID)
		}},
		{title: "NAME", cell: func(b backup) cell { return plain(b.Name) }},
		{title: "FINISHED", cell: func(b backup) cell { return plain(style.dated(b.Finished)) }},
		{title: "SIZE", right: true, cell: func(b backup) cell { return plain(b.Size.Human()) }},
		{title: "ADDED", right: true, cell: func(b backup) cell { return plain(b.Added.Human()) }},
		{title: "TIMELINE", right: true, cell: func(b backup) cell { return plain(timelineText(b.Timeline)) }},
		{title: "NODE", cell: func(b backup) cell { return plain(dash(b.Node)) }},
		{title: "VERIFIED", cell: func(b backup) cell { return verified(b, style) }},
		{title: "NOTE", cell: backupNote},
	}
	if slices.ContainsFunc(list, func(b backup) bool { return b.Repository != list[0].Repository }) {
		repository := column[backup]{title: "REPOSITORY", cell: func(b backup) cell { return plain(b.Repository) }}
		columns = slices.Insert(columns, 0, repository)
	}
	return table[backup]{style: style, columns: columns}.format(list)
}

// Restorable formats the periods that can be restored, and the damage that limits them.
func Restorable(r api.Restorable, style Style) string {
	var out strings.Builder
	out.WriteString("\nRestorable\n")
	if len(r.Periods) == 0 {
		out.WriteString("  " + style.Bad("nothing") + "\n")
	}
	for _, p := range r.Periods {
		text := "only the end of backup " + p.Backup
		// Times are shown in whole seconds, which must lie within the period.
		since := p.Since.Add(time.Second - 1).Truncate(time.Second)
		if p.UntilNow {
			text = "from " + style.stamp(since) + " to the present"
		} else if p.Until.After(since) {
			text = "from " + style.stamp(since) + " to " + style.stamp(p.Until)
		}
		fmt.Fprintf(&out, "  %s, on timeline %s%s", text, timelineText(p.Timeline), in(p.Repository))
		if p.Gap != "" {
			out.WriteString("; " + style.Bad("then a gap at WAL file "+oneLine(p.Gap)))
		}
		out.WriteString("\n")
	}
	if len(r.Damage) > 0 {
		out.WriteString("\nDamage\n")
	}
	for _, d := range r.Damage {
		out.WriteString("  " + style.Bad(oneLine(d.Reason)) + "\n")
	}
	return out.String()
}

func backupNote(b api.BackupInfo) cell {
	switch {
	case b.Unauthenticated:
		return cell{text: "NOT AUTHENTIC: " + unauthenticated, ink: red}
	case b.Invalid != "":
		return cell{text: "BROKEN: " + oneLine(b.Invalid), ink: red}
	case b.OnAbandonedTimeline:
		return cell{text: abandoned, ink: yellow}
	case b.DatabaseDamage != "":
		return cell{text: restorable + oneLine(b.DatabaseDamage), ink: yellow}
	case b.Verification != nil && !b.Verification.OK:
		return cell{text: oneLine(b.Verification.Error), ink: yellow}
	}
	var notes []string
	if b.OtherSystem {
		notes = append(notes, otherSystem(b))
	}
	if !b.KeepUntil.IsZero() {
		notes = append(notes, "kept until "+b.KeepUntil.UTC().Format(time.RFC3339))
	}
	if b.Standalone {
		notes = append(notes, "restores only to its end")
	}
	return plain(strings.Join(notes, "; "))
}

// otherSystem returns the note for a backup with OtherSystem set.
func otherSystem(b api.BackupInfo) string {
	return fmt.Sprintf("PostgreSQL %d, another system identifier: restores only into a new cluster", b.Major)
}

// abandoned is the note for a backup with OnAbandonedTimeline set.
const abandoned = "on a timeline that a later restore has abandoned"

// restorable precedes the note for a backup with DatabaseDamage set.
const restorable = "can be restored, but "

// unauthenticated is the note for a backup with Unauthenticated set.
const unauthenticated = "it was written by an earlier version of ram, without the key, or with a different key"

// isIncomplete reports whether the listing itself has found that a backup lacks an object. That result has no time.
func isIncomplete(b api.BackupInfo) bool {
	return b.Invalid != "" && b.Verification != nil && b.Verification.At.IsZero()
}

func verified(b api.BackupInfo, style Style) cell {
	switch {
	case isIncomplete(b):
		return cell{text: "incomplete", ink: red}
	case b.Verification != nil && !b.Verification.OK:
		return cell{text: "failed " + style.ago(b.Verification.At), ink: red}
	case !b.VerifiedAt.IsZero() && !b.Unauthenticated:
		return cell{text: style.ago(b.VerifiedAt), ink: green}
	}
	return cell{text: "never", ink: faint}
}

// Backup formats the details of one backup. If objects is set, it also lists the stored objects.
func Backup(b api.BackupDetail, objects bool, style Style) string {
	var out strings.Builder
	fmt.Fprintf(&out, "Backup %s%s\n", style.Bold(b.ID), in(b.Repository))
	if b.Invalid != "" {
		fmt.Fprintf(&out, "  %s\n", style.Bad("BROKEN      "+oneLine(b.Invalid)))
	}
	if b.DatabaseDamage != "" {
		fmt.Fprintf(&out, "  %s\n", style.Notice("DAMAGED DATA  "+restorable+oneLine(b.DatabaseDamage)))
	}
	if b.Unauthenticated {
		fmt.Fprintf(&out, "  %s\n", style.Bad("NOT AUTHENTIC  "+unauthenticated))
	}
	if b.OtherSystem {
		fmt.Fprintf(&out, "  %s\n", style.Notice("OTHER SYSTEM  "+otherSystem(b.BackupInfo)))
	}
	if b.OnAbandonedTimeline {
		fmt.Fprintf(&out, "  %s\n", style.Notice("ABANDONED   "+abandoned))
	}
	for _, line := range backupLines(b, style) {
		fmt.Fprintf(&out, "  %-10s  %s\n", line.name, line.text)
	}
	if objects {
		out.WriteString("\n" + backupObjects(b.Objects, style))
	}
	return out.String()
}

func in(repository string) string {
	if repository == "" {
		return ""
	}
	return " in repository " + repository
}

type namedLine struct{ name, text string }

func backupLines(b api.BackupDetail, style Style) []namedLine {
	taken := fmt.Sprintf("%s, took %s", style.dated(b.Finished), Elapsed(b.Finished.Sub(b.Started)))
	if b.By != "" {
		taken += ", by " + oneLine(b.By)
	}
	cluster := b.Cluster
	if b.SystemID != 0 {
		cluster += ", system identifier " + b.SystemID.String()
	}
	from := dash(b.Node)
	if b.Role != "" {
		from += ", a " + b.Role
	}
	lines := []namedLine{
		{"name", oneLine(b.Name)},
		{"cluster", oneLine(cluster)},
		{"taken", taken},
		{"from", oneLine(from)},
		{"PostgreSQL", fmt.Sprintf("%s, timeline %s", dash(oneLine(b.Version)), timelineText(b.Timeline))},
		{"WAL", fmt.Sprintf("%s to %s", lsnText(b.StartLSN), lsnText(b.StopLSN))},
		{"size", Volume(b.Size, b.Stored) + ", " + storedAs(b.BackupInfo)},
		{"added", addedText(b.BackupInfo)},
		{"verified", verifiedText(b.BackupInfo, style)},
	}
	if !b.KeepUntil.IsZero() {
		lines = append(lines, namedLine{"kept until", style.stamp(b.KeepUntil)})
	}
	if b.Standalone {
		return append(lines, namedLine{"restorable", "only to its end: retention no longer keeps the WAL after it"})
	}
	return append(lines, reachLines(b.Range, style)...)
}

func addedText(b api.BackupInfo) string {
	text, parent := b.Added.Human(), oneLine(b.Parent)
	switch {
	case parent == "":
		return text + ", a full backup"
	case b.Method == "summaries":
		return text + ", the changes since " + parent + " according to WAL summaries"
	}
	return text + ", the blocks that differ from " + parent
}

func storedAs(b api.BackupInfo) string {
	text := state.Count(b.Parts, "part")
	if b.Compression != "" {
		text += ", compression " + b.Compression
	}
	if b.Encrypted {
		return text + ", encrypted"
	}
	return text + ", not encrypted"
}

func verifiedText(b api.BackupInfo, style Style) string {
	p := b.Verification
	switch {
	case p == nil && b.VerifiedAt.IsZero():
		return style.Notice("never") + ": ramctrl backup verify " + b.ID
	case p == nil:
		return style.Good(style.dated(b.VerifiedAt))
	case isIncomplete(b):
		return style.Bad("INCOMPLETE")
	case !p.OK:
		return style.Bad(fmt.Sprintf("FAILED %s on %s: %s", style.dated(p.At), p.Node, oneLine(p.Error)))
	}
	text := fmt.Sprintf("%s: restored on %s to %s in %s", style.Good(style.dated(p.At)), p.Node, lsnText(p.LSN), Elapsed(p.Took))
	if p.Pages > 0 {
		text += fmt.Sprintf(", %d page checksums verified", p.Pages)
	}
	if p.Indexes > 1 {
		text += fmt.Sprintf(", %d indexes verified", p.Indexes)
	} else if p.Indexes == 1 {
		text += ", 1 index verified"
	}
	return text
}

// reachLines describes the recoverable range in at most two lines.
func reachLines(r *api.RecoveryRange, style Style) []namedLine {
	if r == nil {
		return []namedLine{{"restorable", style.Notice("unknown: the WAL in the repository could not be read")}}
	}
	lines := []namedLine{{"restorable", RecoveryRange(*r, style)}}
	if r.Gap != "" {
		gap := "not to a later time, because WAL file " + oneLine(r.Gap) + " is missing or damaged"
		lines = append(lines, namedLine{"", style.Bad(gap)})
	}
	return lines
}

// RecoveryRange describes a recoverable time range.
func RecoveryRange(r api.RecoveryRange, style Style) string {
	if r.UntilNow {
		return fmt.Sprintf("from %s (%s) to the present; archived so far: to about %s (%s), timeline %s",
			style.stamp(r.Since), lsnText(r.From), style.stamp(r.Until), lsnText(r.To), timelineText(r.Timeline))
	}
	if r.To <= r.From {
		return fmt.Sprintf("only to %s (%s), the end of the backup: no later WAL is archived yet", style.stamp(r.Since),
			lsnText(r.From))
	}
	return fmt.Sprintf("from %s (%s) to about %s (%s), timeline %s", style.stamp(r.Since), lsnText(r.From),
		style.stamp(r.Until), lsnText(r.To), timelineText(r.Timeline))
}

func backupObjects(objects []api.BackupObject, style Style) string {
	type object = api.BackupObject
	t := table[object]{style: style, indent: "  ", columns: []column[object]{
		{title: "OBJECT", cell: func(o object) cell { return plain(oneLine(o.Name)) }},
		{title: "SIZE", right: true, cell: func(o object) cell { return plain(o.Plain.Human()) }},
		{title: "IN REPO", right: true, cell: func(o object) cell { return plain(o.Stored.Human()) }},
		{title: "SHA-256", cell: func(o object) cell { return plain(o.SHA256) }},
	}}
	return t.format(objects)
}
