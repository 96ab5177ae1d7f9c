package render

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// JobResult describes the result of a successful job.
func JobResult(j state.Job) string {
	r := j.Result
	text := strings.TrimSuffix(r.Text, ".")
	switch {
	case j.Kind == state.JobBackup && r.Backup != "":
		return fmt.Sprintf("backup %s, %s", r.Backup, ResultVolume(r))
	case j.Kind == state.JobVerify && j.Quick:
		return fmt.Sprintf("the stored data of backup %s is undamaged (%s)", j.Backup, text)
	case j.Kind == state.JobVerify:
		return fmt.Sprintf("backup %s was restored without an error (%s)", j.Backup, text)
	case j.Kind == state.JobKeep && j.KeepUntil.IsZero():
		return fmt.Sprintf("retention applies to backup %s again", j.Backup)
	case j.Kind == state.JobKeep:
		return fmt.Sprintf("backup %s is kept until %s", j.Backup, j.KeepUntil.Format(time.RFC3339))
	case j.Kind == state.JobPrune && len(r.Deleted) == 0:
		return "deleted " + state.Count(r.Segments, "WAL file")
	case j.Kind == state.JobPrune:
		return fmt.Sprintf("deleted %s, and %s that no remaining backup needs", strings.Join(r.Deleted, ", "),
			state.Count(r.Segments, "WAL file"))
	case j.Kind == state.JobExtract:
		return text
	case j.Kind == state.JobRestorePoint:
		return fmt.Sprintf("restore point %s is at LSN %s", j.Name, r.LSN)
	}
	return j.Title()
}

// MeanRate returns the mean rate of a job in bytes per second. It is zero during the first second, or if r is nil.
func MeanRate(r *state.JobReport) float64 {
	if r == nil || r.For < time.Second {
		return 0
	}
	return float64(r.Done) / r.For.Seconds()
}
