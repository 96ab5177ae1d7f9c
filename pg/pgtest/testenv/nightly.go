package testenv

import (
	"os"
	"testing"
)

// Nightly skips a test or a subtest unless RAM_TEST_NIGHTLY is set, as it is by make nightly. It marks a slow variant of
// a case that each commit tests in some other form. With -short, the test is always skipped.
func Nightly(t testing.TB) {
	t.Helper()
	switch {
	case testing.Short():
		t.Skip("integration test")
	case !IsNightly():
		t.Skip("optional: make nightly")
	}
}

// IsNightly reports whether RAM_TEST_NIGHTLY is set. A test may then use more versions, seeds or repetitions.
func IsNightly() bool { return os.Getenv("RAM_TEST_NIGHTLY") != "" }
