package testenv

import (
	"crypto/sha256"
	"encoding/binary"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// nightlyShares is the number of parts into which the tests that call Nightly are divided. Each commit runs one.
const nightlyShares = 16

// The variables by which make test-integration describes the commit under test. Their values come from .ci/select.sh.
const (
	// shareVariable is the number of the commit in the history.
	shareVariable = "RAM_TEST_SHARE"
	// suitesVariable is a list of words, separated by spaces. A test whose name contains one belongs to the suite of a
	// changed feature.
	suitesVariable = "RAM_TEST_SUITES"
)

// Nightly marks a slow variant of a case that each commit tests in some other form. It skips a test or a subtest unless
// RAM_TEST_NIGHTLY is set, as it is by make nightly, or the test is in the share of the commit (see InShare), or in the
// suite of a feature that the commit changes (see .ci/features). With -short, the test is always skipped.
func Nightly(t testing.TB) {
	t.Helper()
	if !testing.Short() && isSelected(t.Name()) {
		return
	}
	OnlyNightly(t)
}

// isSelected reports whether the commit under test selects a nightly test or subtest.
func isSelected(name string) bool {
	inName := func(word string) bool { return strings.Contains(name, word) }
	if slices.ContainsFunc(strings.Fields(os.Getenv(suitesVariable)), inName) {
		return true
	}
	test, _, _ := strings.Cut(name, "/") // a test and its subtests are in the same share
	_, hasCommit := commitNumber()
	return hasCommit && InShare(numberOf(test), nightlyShares)
}

// OnlyNightly is like Nightly, but no commit selects the test. It is for tests that take many minutes, or that need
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

// InShare divides numbered items into shares, and reports whether an item is in the one that the commit under test
// selects. Consecutive commits select consecutive shares, and the same commit always selects the same one, so a failure
// can be repeated. Without a commit, and in a nightly run, every item is selected.
func InShare(item, shares uint64) bool {
	commit, hasCommit := commitNumber()
	if !hasCommit || IsNightly() {
		return true
	}
	return item%shares == commit%shares
}

// commitNumber returns the number of the commit under test, or false if there is none. It panics if the variable is not
// a number, because the tests would otherwise pass without the intended share.
func commitNumber() (uint64, bool) {
	text := os.Getenv(shareVariable)
	if text == "" {
		return 0, false
	}
	number, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(shareVariable + " must be a number: " + err.Error())
	}
	return number, true
}

// numberOf returns a number that depends only on a text, and is evenly distributed.
func numberOf(text string) uint64 {
	digest := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(digest[:])
}
