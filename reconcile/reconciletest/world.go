package reconciletest

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// MustSpec parses text with sim.ParseSpec, and fails the test on error.
func MustSpec(t testing.TB, text string) *spec.Cluster {
	t.Helper()
	c, err := sim.ParseSpec(text)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// ConvergedWorld returns a simulated cluster that has converged to the spec in text; see sim.ParseSpec.
func ConvergedWorld(t testing.TB, text string) *sim.World {
	t.Helper()
	c := MustSpec(t, text)
	w := sim.New(1, c)
	if err := w.Accept(c); err != nil {
		t.Fatal(err)
	}
	if err := w.Converge(200); err != nil {
		t.Fatal(err)
	}
	return w
}

// Observe returns the observations of the leader of w, modified by text; see sim.World.ObservedWith.
func Observe(t testing.TB, w *sim.World, text string) state.Observed {
	t.Helper()
	obs, err := w.ObservedWith(text)
	if err != nil {
		t.Fatal(err)
	}
	return obs
}

// ParseTime parses a UTC time such as 2026-01-31 09:00:00.
func ParseTime(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse("2006-01-02 15:04:05", text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

// NightlyBackup returns a backup block that is scheduled daily at 02:00.
func NightlyBackup() spec.Backup {
	b := spec.NewBackup("nightly")
	b.Schedule = "0 2 * * *"
	return b
}
