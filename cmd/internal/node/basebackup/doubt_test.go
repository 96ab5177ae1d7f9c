package basebackup_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
)

func TestABackupIsRepeatedIfACopiedDatabaseLosesItsSource(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixture(t, 17)
	f.exec(t, "CREATE DATABASE d0")
	copies := 0
	for _, c := range []struct{ disturbed, wantRepeats int }{{1, 1}, {3, 2}} {
		var log strings.Builder
		r, disturbed := f.request(t, f.primary), 0
		r.Full, r.Options.Logger = true, zerolog.New(zerolog.SyncWriter(&log))
		r.Options.Progress = func(pg.Bytes, pg.Bytes) {
			// Each attempt is disturbed once.
			if disturbed == c.disturbed || disturbed > strings.Count(log.String(), "repeating") {
				return
			}
			f.exec(t, fmt.Sprintf("CREATE DATABASE d%d TEMPLATE d%d STRATEGY file_copy", copies+1, copies),
				fmt.Sprintf("DROP DATABASE d%d", copies))
			copies, disturbed = copies+1, disturbed+1
		}
		got, err := r.Take(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		repeats := strings.Count(log.String(), "repeating")
		if repeats != c.wantRepeats || (got.Warning != "") != (c.disturbed > repeats) {
			t.Errorf("%d disturbed attempts: %d were repeated, and the warning is %q", c.disturbed, repeats, got.Warning)
		}
	}
}
