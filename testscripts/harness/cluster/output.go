package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// CheckContains checks that text contains each of parts.
func CheckContains(t testing.TB, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

// HasLine reports whether one line of text contains all of parts.
func HasLine(text string, parts []string) bool {
	for line := range strings.Lines(text) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			return true
		}
	}
	return false
}

// FailedWith returns nil if the command exited with code 1 and printed reason, and otherwise an error.
func (r Result) FailedWith(reason string) error {
	if r.Code != 1 || !strings.Contains(r.Stdout+r.Stderr, reason) {
		return errors.New("want " + reason + " and exit code 1: " + r.String())
	}
	return nil
}
