package daemon

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/spec"
)

// If a ramd is killed while it forks another process, that process holds the lock for a moment.
func TestLockDataDirWaitsForAKilledRamd(t *testing.T) {
	dir := t.TempDir()
	lock, err := os.Create(LockPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		time.AfterFunc(100*time.Millisecond, func() { lock.Close() })
		release, err := LockDataDir(dir, Start{Spec: &spec.Cluster{}})
		if err != nil {
			t.Fatal(err)
		}
		release()
	})
}

func TestFindRunning(t *testing.T) {
	dir := t.TempDir()
	wantError := func(want string) {
		t.Helper()
		if r, err := FindRunning(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v, %v; want %q", r, err, want)
		}
	}
	wantError("no ramd runs on")
	for range 2 {
		release, err := LockDataDir(dir, Start{Spec: &spec.Cluster{Name: "demo"}})
		if err != nil {
			t.Fatal(err)
		}
		if r, err := FindRunning(dir); err != nil || r.PID != os.Getpid() || r.Cluster != "demo" {
			t.Errorf("FindRunning = %+v, %v; want this process in cluster demo", r, err)
		}
		if err := os.Truncate(statedir.RunningPath(dir), 0); err != nil { // as if there had been no space for it
			t.Fatal(err)
		}
		wantError("its address is not recorded")
		release()
		wantError("no ramd runs on")
	}
}
