package liveness_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/reconciletest/fieldtest"
)

var update = flag.Bool("update", false, "rewrite the files in testdata")

// Daemons of different versions exchange lease requests.
func TestEncodedNamesDoNotChange(t *testing.T) {
	fieldtest.CheckEncoding[liveness.LeaseRequest](t, "testdata/lease-request.json", *update)
	fieldtest.CheckEncoding[liveness.LeaseReply](t, "testdata/lease-reply.json", *update)
}
