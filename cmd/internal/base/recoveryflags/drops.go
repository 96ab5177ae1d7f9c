package recoveryflags

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// Drops has the flags of the command that lists drops.
type Drops struct {
	Source       Source
	Quick        bool
	since, until string
}

// Command returns the command without an action. path is its full name, for the examples.
func (f *Drops) Command(path string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "drops",
		Short: "List the commits that dropped or truncated tables (experimental)",
		Long: `Search the archived WAL of the newest timeline for commits that dropped,
truncated or rewrote tables, or dropped a database. Each is printed, the latest
first, with a target just before it, to open, extract or restore. DELETE, UPDATE
and DROP COLUMN are not found. Like "open", this needs no cluster.

The WAL has no names, so a backup is opened for each commit. If that takes too
long, shorten the period, or use --quick.`,
		Example: strings.ReplaceAll(`  @ --since 2h
  @ --since "2026-11-22 14:00" --until "2026-11-22 14:30"`, "@", path),
		Args: cobra.NoArgs,
	}
	f.Source.Add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.since, "since", "", "begin at `TIME`, a timestamp or an age such as 2h (default: a day before the end)")
	flags.StringVar(&f.until, "until", "", "end at `TIME`, a timestamp or an age (default: now)")
	flags.BoolVar(&f.Quick, "quick", false, "list every commit that removed files, also of indexes, without names")
	return cmd
}

// Period parses the flags. A timestamp without a zone has that of now.
func (f *Drops) Period(now time.Time) (since, until time.Time, err error) {
	parse := func(text string, otherwise time.Time) (time.Time, error) {
		if text == "" {
			return otherwise, nil
		}
		if age, err := spec.ParseDuration(text); err == nil {
			return now.Add(-time.Duration(age)), nil
		}
		return pg.ParseTimestamp(text, now.Location())
	}
	if until, err = parse(f.until, now); err != nil {
		return since, until, fmt.Errorf("--until %w", err)
	}
	if since, err = parse(f.since, until.AddDate(0, 0, -1)); err != nil {
		return since, until, fmt.Errorf("--since %w", err)
	}
	if since.After(until) {
		return since, until, errors.New("--since is after the end of the period")
	}
	return since, until, nil
}
