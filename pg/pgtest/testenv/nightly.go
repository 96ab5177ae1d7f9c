package testenv

import (
	"os"
	"testing"
)

// Nightly marks a slow variant of a case that each commit tests in some other form. It skips a test or a subtest unless
// RAM_TEST_NIGHTLY is set, as it is by make release-check. With -short, the test is always skipped.
func Nightly(t testing.TB) {
	t.Helper()
	switch {
	case testing.Short():
		t.Skip("integration test")
	case !IsNightly():
		t.Skip("optional: make release-check")
	}
}

// IsNightly reports whether RAM_TEST_NIGHTLY is set. A test may then use more versions, seeds or repetitions.
func IsNightly() bool { return os.Getenv("RAM_TEST_NIGHTLY") != "" }

// AbridgedAttribute is the key of the attribute that Abridged gives a test.
const AbridgedAttribute = "abridged"

// Abridged replaces testing.Short in a test that does less with -short, but skips nothing. It marks the test, so that CI
// runs it again in full. CI does not repeat the other tests that have passed in make test.
func Abridged(t testing.TB) bool {
	if !testing.Short() {
		return false
	}
	t.Attr(AbridgedAttribute, "true")
	return true
}
