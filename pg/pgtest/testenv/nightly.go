package testenv

import (
	"crypto/sha256"
	"encoding/binary"
	"os"
	"strings"
	"testing"
)

// nightlyShares is the number of parts into which the tests that call Nightly are divided. Each commit runs one.
const nightlyShares = 16

// Nightly marks a slow variant of a case that each commit tests in some other form. It skips a test or a subtest unless
// RAM_TEST_NIGHTLY is set, as it is by make nightly, or the test is in the share of the commit; see InShare. With -short,
// the test is always skipped.
func Nightly(t testing.TB) {
	t.Helper()
	test, _, _ := strings.Cut(t.Name(), "/") // a test and its subtests are in the same share
	if !testing.Short() && hasCommit() && InShare(numberOf(test), nightlyShares) {
		return
	}
	OnlyNightly(t)
}

// OnlyNightly is like Nightly, but the test is in no commit's share. It is for tests that take many minutes, or that need
// programs which only make nightly installs.
func OnlyNightly(t testing.TB) {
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

// commitVariable names the commit under test. make test-integration sets it.
const commitVariable = "RAM_TEST_COMMIT"

func hasCommit() bool { return os.Getenv(commitVariable) != "" }

// InShare divides numbered items into shares, and reports whether an item is in the one that the commit under test
// selects. The same commit always selects the same share, so a failure can be repeated. Without a commit, and in a nightly
// run, every item is selected.
func InShare(item, shares uint64) bool {
	if !hasCommit() || IsNightly() {
		return true
	}
	return item%shares == numberOf(os.Getenv(commitVariable))%shares
}

// numberOf returns a number that depends only on a text, and is evenly distributed.
func numberOf(text string) uint64 {
	digest := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(digest[:])
}
