package status_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/reconciletest/fieldtest"
)

var update = flag.Bool("update", false, "rewrite the expected JSON in testdata")

// Scripts read ramctrl status -o json.
func TestEncodedNamesDoNotChange(t *testing.T) {
	fieldtest.CheckEncoding[status.Status](t, "testdata/status.json", *update)
}
