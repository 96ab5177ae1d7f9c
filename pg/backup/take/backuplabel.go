package take

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// backupLabel holds the parsed content of a backup_label file.
type backupLabel struct {
	start       position
	fromStandby bool
}

// parseBackupLabel parses a backup_label file, ignoring unknown lines.
func parseBackupLabel(text string) (backupLabel, error) {
	var l backupLabel
	var from string
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		switch key {
		case "START WAL LOCATION":
			location, _, _ := strings.Cut(value, " ")
			lsn, err := pg.ParseLSN(location)
			if err != nil {
				return backupLabel{}, fmt.Errorf("backup_label: %w", err)
			}
			l.start.lsn = lsn
		case "START TIMELINE":
			n, err := strconv.ParseUint(value, 10, 32)
			if err != nil {
				return backupLabel{}, fmt.Errorf("backup_label: timeline %q is not a number", value)
			}
			l.start.timeline = pg.Timeline(n)
		case "BACKUP FROM":
			from = value
		}
	}
	switch from {
	case "primary", "master": // "master" up to PostgreSQL 13
	case "standby":
		l.fromStandby = true
	default:
		return backupLabel{}, fmt.Errorf("backup_label has BACKUP FROM %q instead of primary or standby", from)
	}
	return l, nil
}
