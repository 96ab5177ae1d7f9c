// Package recoveryflags defines the flags that select a backup and a recovery target, which ramctrl and ramd share.
package recoveryflags

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Target has the flags that specify the recovery target.
type Target struct {
	time, lsn, point string
	end              bool
	cmd              *cobra.Command // nil before Add
}

// Add defines the flags on a command.
func (f *Target) Add(cmd *cobra.Command) {
	f.cmd = cmd
	cmd.Flags().StringVar(&f.time, "to-time", "", "restore to `TIME`, a PostgreSQL timestamp (local time unless it has a zone)")
	cmd.Flags().StringVar(&f.lsn, "to-lsn", "", "restore to `LSN`, such as 0/5000060")
	cmd.Flags().StringVar(&f.point, "to-point", "", "restore to the restore point `NAME`")
	cmd.Flags().BoolVar(&f.end, "to-backup-end", false, "stop recovery at the end of the backup")
}

// Parse parses the flags. If none is set, the target is the end of the archived WAL.
func (f *Target) Parse(zone *time.Location) (state.RecoveryTarget, error) {
	var t state.RecoveryTarget
	// An unset variable in a script must not select other data, or discard a copy.
	for _, name := range []string{"to-time", "to-lsn", "to-point", "backup", "as-of", "keep"} {
		isGiven := f.cmd != nil && f.cmd.Flags().Changed(name)
		if isGiven && f.cmd.Flag(name).Value.String() == "" {
			return t, fmt.Errorf("--%s is empty; specify a value, or omit the flag", name)
		}
	}
	var given []string
	for _, flag := range []struct {
		name string
		set  bool
	}{{"--to-time", f.time != ""}, {"--to-lsn", f.lsn != ""}, {"--to-point", f.point != ""}, {"--to-backup-end", f.end}} {
		if flag.set {
			given = append(given, flag.name)
		}
	}
	if len(given) > 1 {
		return t, fmt.Errorf("%s cannot be combined: specify only one", strings.Join(given, " and "))
	}
	var err error
	if f.time != "" {
		t.Time, err = pg.ParseTimestamp(f.time, cmp.Or(zone, time.UTC))
		if err != nil {
			return t, fmt.Errorf("--to-time %w", err)
		}
	}
	if f.lsn != "" {
		t.LSN, err = pg.ParseLSN(f.lsn)
		if err != nil || t.LSN == 0 {
			return t, fmt.Errorf("--to-lsn %q is not of the form 0/16B3748", f.lsn)
		}
	}
	if len(f.point) > maxPointName {
		return t, fmt.Errorf("--to-point: a restore point name must be at most %d bytes", maxPointName)
	}
	t.RestorePoint, t.Immediate = f.point, f.end
	return t, nil
}

// maxPointName is PostgreSQL's limit in bytes: MAXFNAMELEN minus the terminating NUL.
const maxPointName = 63
