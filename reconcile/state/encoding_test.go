package state_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest/fieldtest"
	"github.com/ramhq/ram/reconcile/state"
)

var update = flag.Bool("update", false, "rewrite the expected JSON in testdata")

// Every field must survive encoding. TestFormatsOnlyGrow, in package daemon, has the fields of each released format.
func TestEncodedNamesDoNotChange(t *testing.T) {
	fieldtest.CheckEncoding[state.Record](t, "testdata/record.json", *update)
	fieldtest.CheckEncoding[state.Command](t, "testdata/command.json", *update)
	fieldtest.CheckEncoding[state.Observed](t, "testdata/observed.json", *update)
}

// A report has these texts in a field that otherwise has any error, and a ramd of another version compares them.
func TestTextsThatServeAsCodesNeverChange(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{state.PoolerStarting, "PgBouncer is starting"},
		{state.LoginHangs, "the login gets no response"},
		{pg.CannotFork, "the server cannot start a process (see the host's limits on processes and memory)"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, but released versions of ramd send and expect %q", c.got, c.want)
		}
	}
}
