package state_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

var update = flag.Bool("update", false, "rewrite the expected JSON in testdata")

// The cluster state and commands are stored on disk, in the Raft log and in snapshots, and reports are exchanged
// between different versions of ramd. A field whose encoded name changes is silently lost.
func TestEncodedNamesDoNotChange(t *testing.T) {
	reconciletest.CheckEncoding[state.Record](t, "testdata/record.json", *update)
	reconciletest.CheckEncoding[state.Command](t, "testdata/command.json", *update)
	reconciletest.CheckEncoding[state.Observed](t, "testdata/observed.json", *update)
}
