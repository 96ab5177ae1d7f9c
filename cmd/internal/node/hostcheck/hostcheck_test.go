package hostcheck

import (
	"runtime"
	"testing"
)

func TestAQuotaLimitsTheProcessorsOfAHost(t *testing.T) {
	// The runtime does the same when it finds a quota.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var found Result
	found.measureHost()
	if found.CPUs != 1 {
		t.Errorf("got %d processors, want 1", found.CPUs)
	}
}
