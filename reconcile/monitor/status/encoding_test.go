package status_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

var update = flag.Bool("update", false, "rewrite the expected JSON in testdata")

// Scripts read ramctrl status -o json.
func TestEncodedNamesDoNotChange(t *testing.T) {
	reconciletest.CheckEncoding[status.Status](t, "testdata/status.json", *update)
}
