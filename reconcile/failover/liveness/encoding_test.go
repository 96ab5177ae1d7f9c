package liveness_test

import (
	"flag"
	"testing"

	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

var update = flag.Bool("update", false, "rewrite the files in testdata")

// Daemons of different versions exchange lease requests.
func TestEncodedNamesDoNotChange(t *testing.T) {
	reconciletest.CheckEncoding[liveness.LeaseRequest](t, "testdata/lease-request.json", *update)
	reconciletest.CheckEncoding[liveness.LeaseReply](t, "testdata/lease-reply.json", *update)
}
