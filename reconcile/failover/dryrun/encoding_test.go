package dryrun_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest/fieldtest"
)

var update = flag.Bool("update", false, "rewrite the files in testdata")

// Scripts read previews.
func TestEncodedNamesDoNotChange(t *testing.T) {
	fieldtest.CheckEncoding[dryrun.Preview](t, "testdata/preview.json", *update)
}
