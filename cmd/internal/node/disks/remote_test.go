package disks

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestAHangingRepositoryDoesNotStopTheMonitor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dir remoteDir
		var calls atomic.Uint64
		serverReturns := make(chan struct{})
		hangsAfterOneCall := func() measurement {
			n := calls.Add(1)
			if n > 1 {
				<-serverReturns
			}
			return measurement{valid: true, device: n}
		}
		for range 10 {
			if got := dir.measure(hangsAfterOneCall); got.device != 1 {
				t.Fatalf("got %+v, want the first result", got)
			}
		}
		if n := calls.Load(); n != 2 {
			t.Errorf("%d calls are blocked, want one", n-1)
		}
		close(serverReturns)
		synctest.Wait()
		if got := dir.measure(hangsAfterOneCall); got.device != 2 {
			t.Errorf("got %+v, want the second result", got)
		}
	})
}
