package testenv

import (
	"fmt"
	"testing"
)

func TestEachCommitSelectsOneShare(t *testing.T) {
	t.Setenv("RAM_TEST_NIGHTLY", "")
	selections := map[uint64]int{} // by item
	for commit := range 200 {
		t.Setenv(commitVariable, fmt.Sprintf("%040x", commit))
		var selected []uint64
		for item := range uint64(nightlyShares) {
			if InShare(item, nightlyShares) {
				selected = append(selected, item)
				selections[item]++
			}
		}
		if len(selected) != 1 {
			t.Errorf("commit %d selects the shares %v", commit, selected)
		}
	}
	if len(selections) != nightlyShares {
		t.Errorf("some shares are never selected: %v", selections)
	}
}
