package ramd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/recoveryflags"
	"github.com/ramhq/ram/cmd/internal/node/opening"
	"github.com/ramhq/ram/reconcile/state"
)

func dropsCommand() *cobra.Command {
	var f recoveryflags.Drops
	cmd := f.Command("ramd drops")
	cmd.Args = noArgs
	output := cmd.Flags().StringP("output", "o", outputText, "text or json")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		since, until, err := f.Period(time.Now())
		if err := cmp.Or(err, checkOutput(*output)); err != nil {
			return errUsage{err}
		}
		// An opened backup must be removed before the process exits.
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		request, err := requestFor(ctx, f.Source, state.RestoreSource{})
		if err != nil {
			return err
		}
		search := opening.DropSearch{Request: request, Since: since, Until: until, Quick: f.Quick}
		err = printDrops(ctx, search, cmd.OutOrStdout(), *output)
		return cmp.Or(context.Cause(ctx), err)
	}
	return cmd
}

// printDrops runs a search. Text is printed as the drops are found, and JSON at the end, even if the list is incomplete.
func printDrops(ctx context.Context, search opening.DropSearch, out io.Writer, format string) error {
	display := newOpenDisplay(os.Stderr)
	search.Observer = opening.Observer{Progress: display.progress, Warn: display.warn}
	drops := []opening.Drop{}
	err := search.Run(ctx, func(d opening.Drop) {
		drops = append(drops, d)
		if format == outputText {
			display.clear()
			fmt.Fprintf(out, "%s  --to-lsn %s  %s\n", d.Time.Local().Format("2006-01-02 15:04:05Z07:00"), d.ToLSN, describeDrop(d))
		}
	})
	display.clear()
	switch {
	case len(drops) == 0 && err != nil:
	case format == outputJSON:
		return cmp.Or(err, json.NewEncoder(out).Encode(drops))
	case len(drops) == 0:
		display.print("No archived commit of this period dropped or truncated a table.")
	}
	return err
}

// describeDrop returns one line, such as "database shop: dropped public.orders".
func describeDrop(d opening.Drop) string {
	var changes []string
	add := func(verb string, tables []string) {
		if len(tables) > 0 {
			changes = append(changes, verb+" "+strings.Join(tables, ", "))
		}
	}
	add("dropped", d.Dropped)
	add("truncated", d.Truncated)
	add("rewrote", d.Rewritten)
	if d.WholeDatabase {
		changes = []string{"dropped the database"}
	}
	database := cmp.Or(d.Database, fmt.Sprint("with OID ", d.DatabaseOID))
	text := fmt.Sprintf("database %s: %s", database, cmp.Or(strings.Join(changes, "; "), "removed files"))
	if d.Prepared {
		text += " (after a restore, run ROLLBACK PREPARED)"
	}
	// Any user can choose a name that would control the terminal.
	if strings.ContainsFunc(text, unicode.IsControl) {
		return strconv.Quote(text)
	}
	return text
}
