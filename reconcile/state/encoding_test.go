package state_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

var update = flag.Bool("update", false, "rewrite the expected JSON in testdata")

// Every field must survive encoding. TestFormatsOnlyGrow, in package daemon, has the fields of each released format.
func TestEncodedNamesDoNotChange(t *testing.T) {
	reconciletest.CheckEncoding[state.Record](t, "testdata/record.json", *update)
	reconciletest.CheckEncoding[state.Command](t, "testdata/command.json", *update)
	reconciletest.CheckEncoding[state.Observed](t, "testdata/observed.json", *update)
}
