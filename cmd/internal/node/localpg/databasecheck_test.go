package localpg

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestAFailedCheckOfTheDatabasesIsReportedOnceItHasLasted(t *testing.T) {
	const shuttingDown = "the database system is shutting down"
	var failures failureStreak
	now := time.Now()
	for i, check := range []struct {
		after      time.Duration
		err        string
		isReported bool
	}{
		{0, "", true},
		{databaseCheckInterval, shuttingDown, false},
		{diagnoseInterval, "", true},
		{maxDatabaseCheckPause, shuttingDown, false},
		{diagnoseGrace - time.Second, shuttingDown, false},
		{time.Second, shuttingDown, true},
		{diagnoseInterval, "", true},
	} {
		now = now.Add(check.after)
		if got := failures.note(pg.DatabaseCheck{Error: check.err}, now); got != check.isReported {
			t.Errorf("check %d: got %t, want %t", i, got, check.isReported)
		}
	}
}
