package api

import (
	"net/http"
	"time"

	"github.com/ramhq/ram/pg"
)

// BackupOverview describes the moments to which each repository can be restored.
type BackupOverview struct {
	// Now is the time of the leader's clock.
	Now time.Time `json:"now"`
	// Repositories are in the order of the spec.
	Repositories []RepositoryOverview `json:"repositories"`
}

// RepositoryOverview is the content of one repository. Its lists are sorted oldest first.
type RepositoryOverview struct {
	Name string `json:"name"`
	// Error is set if the repository cannot be read. The lists are then empty, whatever the repository contains.
	Error   string           `json:"error,omitempty"`
	Periods []OverviewPeriod `json:"periods"`
	// Gaps are the times between the beginning of the first period and the present that cannot be restored.
	Gaps    []OverviewGap    `json:"gaps"`
	Backups []OverviewBackup `json:"backups"`
	// Points are the restore points to which this repository can be restored.
	Points []OverviewPoint `json:"points"`
	// Damage has a sentence for each damaged object.
	Damage []string `json:"damage"`
}

// OverviewPeriod is a range of times that can be restored. If Until equals Since, it is only the end of a backup.
type OverviewPeriod struct {
	Since time.Time `json:"since"`
	// Until is the present if UntilNow is set.
	Until    time.Time   `json:"until"`
	UntilNow bool        `json:"until_now,omitempty"`
	Timeline pg.Timeline `json:"timeline"`
}

// OverviewGap is a range of times that cannot be restored.
type OverviewGap struct {
	Since  time.Time `json:"since"`
	Until  time.Time `json:"until"`
	Reason string    `json:"reason"`
}

// OverviewBackup is one backup, worded as in ramctrl backup list.
type OverviewBackup struct {
	ID       string    `json:"id"`
	Name     string    `json:"name"`
	Node     string    `json:"node"`
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished"`
	// Size is the size of the files, Stored that of the backup's objects in the repository, and Added the part of Stored
	// that the backup does not share with earlier ones. All three are in bytes.
	Size   int64  `json:"size"`
	Stored int64  `json:"stored"`
	Added  int64  `json:"added"`
	Method string `json:"method"`
	// Verification is the result of the latest verification, if there was one.
	Verification *BackupVerification `json:"verification,omitempty"`
	// Note is a problem or a restriction of the backup, and Tone its severity.
	Note string `json:"note,omitempty"`
	Tone Tone   `json:"tone,omitempty"`
}

// OverviewPoint is a named restore point.
type OverviewPoint struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`
}

// Moment selects the data that the cluster had in the past. Backup takes precedence over Point, and Point over
// Time. The zero Moment is the present.
type Moment struct {
	Time time.Time
	// Point is the name of a restore point.
	Point string
	// Backup is the ID of a backup, and selects its end.
	Backup string
}

// RecoveryCommands has the ramctrl commands for a moment, or the reason why that moment cannot be restored.
type RecoveryCommands struct {
	Restorable bool        `json:"restorable"`
	Time       time.Time   `json:"time,omitzero"`
	Timeline   pg.Timeline `json:"timeline,omitempty"`
	// Open reads the data on a private server, and Restore replaces the data of the cluster. Both are quoted for a
	// shell. Restore is omitted for data that can be restored only into a new cluster.
	Open    string `json:"open,omitempty"`
	Restore string `json:"restore,omitempty"`
	// Notes are sentences to read before running the commands.
	Notes []string `json:"notes"`
	// Reason is set unless Restorable is. Earlier and Later are then the nearest times that can be restored, if any.
	Reason  string    `json:"reason,omitempty"`
	Earlier time.Time `json:"earlier,omitzero"`
	Later   time.Time `json:"later,omitzero"`
}

func recoveryCommands(s PageService, r *http.Request) (RecoveryCommands, error) {
	query := r.URL.Query()
	moment := Moment{Point: query.Get("point"), Backup: query.Get("backup")}
	if text := query.Get("time"); text != "" {
		var err error
		if moment.Time, err = time.Parse(time.RFC3339, text); err != nil {
			return RecoveryCommands{}, Errorf(http.StatusBadRequest,
				"time must have the form 2026-11-22T13:05:00Z, not %q", text)
		}
	}
	return s.RecoveryCommands(r.Context(), query.Get("repository"), moment)
}
