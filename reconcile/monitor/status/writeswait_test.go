package status_test

import (
	"slices"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

func TestAClusterWhoseWritesWaitIsNotHealthy(t *testing.T) {
	const want = "WRITES WAIT: commits need standby b, which is not replicating: start the missing standbys, or see their conditions"
	for seen, waits := range map[string]bool{
		"":                             false,
		"b silent; a without-sender b": true,
		"b silent":                     false, // its ramd is unreachable, but the primary still sends it WAL
		"b idle":                       true,
		"a stopped; b silent":          false,
	} {
		if problems := statusOf(t, "a b w(witness)", seen, func(*state.Record) {}).Problems(); slices.Contains(problems, want) != waits {
			t.Errorf("%q: %q", seen, problems)
		}
	}
}
