package localpg

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestTheLagOfAPartitionedNodeIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &PrimaryWAL{}
		check := func(what string, wantLag pg.Bytes, wantKnown bool) {
			t.Helper()
			if lag, known := m.ReplayLag(0x400); lag != wantLag || known != wantKnown {
				t.Errorf("%s: lag %d, known %v", what, lag, known)
			}
		}
		check("before the first update", 0, false)
		m.Set(nil, 0x500)
		check("after it", 0x100, true)
		time.Sleep(5 * time.Second)
		m.Set(nil, 0) // a failover is in progress
		check("while there is no primary", 0x100, true)
		time.Sleep(time.Minute)
		check("a minute later", 0x100, false)
	})
}
