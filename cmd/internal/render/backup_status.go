package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// statusBackups writes the backup section of a status, which is empty if the spec has no repository.
func statusBackups(out *strings.Builder, s *status.BackupStatus, style Style) {
	if s == nil {
		return
	}
	out.WriteString("\nBackups\n")
	for _, line := range statusBackupLines(s, style) {
		fmt.Fprintf(out, "  %-10s  %s\n", line.name, line.text)
	}
}

// statusBackupLines returns the lines of the backup section. A line without a name continues the previous one.
func statusBackupLines(s *status.BackupStatus, style Style) (lines []namedLine) {
	line := func(name, text string) { lines = append(lines, namedLine{name, text}) }
	line("last", lastBackup(s, style))
	if s.Last != nil || len(s.Damage) > 0 {
		line("verified", lastVerified(s, style))
	}
	if s.RecoveryTime > 0 {
		line("recovery", estimated(s.RecoveryTime)+" to the present")
	}
	if text := archiveBacklog(s.Archive); text != "" {
		line("archive", style.Notice(text))
	}
	if s.Archive != nil {
		for _, d := range s.Archive.Destinations {
			line("WAL copy", d.Name+": "+destinationState(d, style))
		}
	}
	if c := s.Coverage; c != nil && c.Missing != "" {
		line("coverage", "ram's backups do not cover the retention period yet: "+oneLine(c.Missing))
	} else if c != nil {
		line("coverage", "ram's verified backups cover the retention period, back to "+style.stamp(c.Since))
	}
	for _, j := range s.Running {
		line("now", style.Notice(runningJob(j.Operation, j.Progress)))
	}
	for i, next := range s.Next {
		name := ""
		if i == 0 {
			name = "next"
		}
		line(name, oneLine(next.What)+" "+style.upcoming(next.At))
	}
	if j := s.Failed; j != nil {
		line("failed", style.Bad(fmt.Sprintf("%s, %s: %s", oneLine(j.Summary), style.ago(j.Finished), oneLine(j.Message))))
	}
	return lines
}

func lastBackup(s *status.BackupStatus, style Style) string {
	archivingFails := s.Archive != nil && s.Archive.Failure != ""
	if s.Last == nil && archivingFails {
		// A backup would fail too. The line of the archive has the remedy, such as the claim after a rebuild.
		return style.Notice("none yet") + ": resolve the failure of the archive first"
	}
	if s.Last == nil {
		return style.Notice("none yet") + ": ramctrl backup create"
	}
	b := s.Last
	volume := ResultVolume(state.JobResult{Size: b.Size, Stored: b.Stored, Added: b.Added})
	return fmt.Sprintf("%s, %s, %s", b.ID, style.ago(b.Finished), volume)
}

func lastVerified(s *status.BackupStatus, style Style) string {
	// Minor damage has a warning, and includes a backup that is merely older than the archive.
	if slices.ContainsFunc(s.Damage, func(d state.Damage) bool { return !d.Minor }) {
		return style.Bad("DAMAGED") + ": ramctrl backup list shows what can be restored"
	}
	if !s.VerificationFailed.IsZero() {
		return style.Bad("FAILED "+style.ago(s.VerificationFailed)) + ": ramctrl operation list"
	}
	if s.LastVerified.IsZero() {
		return style.Notice("never") + ": ramctrl backup verify"
	}
	return style.ago(s.LastVerified)
}

// archiveBacklog describes the WAL that awaits archiving, and any failure. It returns "" if there is neither.
func archiveBacklog(a *state.ArchiveReport) string {
	if a == nil || a.Backlog == 0 && a.Failure == "" {
		return ""
	}
	text := "no WAL is waiting"
	if a.Backlog > 0 {
		text = fmt.Sprintf("%s of WAL (%s) not archived yet, the oldest for %s", state.Count(a.Backlog, "file"),
			a.Bytes.Human(), Age(a.Oldest))
	}
	if a.Failure != "" {
		text += fmt.Sprintf("; failing for %s: %s", Age(a.Failing), oneLine(a.Failure))
	}
	return text
}

// destinationState describes the position of a further destination, its backlog and any failure.
func destinationState(d state.DestinationReport, style Style) string {
	text := "nothing sent yet"
	if d.Last != "" {
		text = "up to " + oneLine(d.Last)
	}
	if d.Backlog > 0 {
		text += style.Notice(fmt.Sprintf("; %s waiting, the oldest for %s", state.Count(d.Backlog, "file"), Age(d.Oldest)))
	}
	if d.Failure != "" {
		text += style.Notice(fmt.Sprintf("; failing for %s: %s", Age(d.Failing), oneLine(d.Failure)))
	}
	return text
}

func runningJob(op state.Operation, r *state.JobReport) string {
	text := fmt.Sprintf("operation %d, %s: ", op.ID, oneLine(op.Summary))
	if op.Phase.Reverts {
		return text + op.Phase.Summary
	}
	return text + JobPhase(r, MeanRate(r))
}
