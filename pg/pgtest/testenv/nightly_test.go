package testenv

import (
	"fmt"
	"testing"
)

func TestConsecutiveCommitsSelectEachTestOnce(t *testing.T) {
	t.Setenv("RAM_TEST_NIGHTLY", "")
	t.Setenv(suitesVariable, "")
	for first := range 40 {
		name := fmt.Sprint("TestNumber", first)
		var selecting []int
		for commit := first; commit < first+nightlyShares; commit++ {
			t.Setenv(shareVariable, fmt.Sprint(commit))
			if isSelected(name) {
				selecting = append(selecting, commit)
			}
			if isSelected(name+"/part") != isSelected(name) {
				t.Errorf("commit %d separates %s from its subtest", commit, name)
			}
		}
		if len(selecting) != 1 {
			t.Errorf("of the commits from %d on, %v select %s", first, selecting, name)
		}
	}
}

func TestTheSuitesOfChangedFeaturesAreSelected(t *testing.T) {
	t.Setenv(shareVariable, "")
	t.Setenv(suitesVariable, "Pool pooler")
	for name, want := range map[string]bool{
		"TestExternalPoolers":             true,
		"TestExternalPoolers/part":        true,
		"TestClients/under_poolers/fault": true,
		"TestClients/directly":            false,
		"TestSpool":                       false,
	} {
		if got := isSelected(name); got != want {
			t.Errorf("isSelected(%q) = %t, want %t", name, got, want)
		}
	}
}
