package hclspec

import "testing"

func TestNearestAcceptsMisspellingsButNotOtherWords(t *testing.T) {
	for name, want := range map[string]string{
		"ndoe": "node", "nodes": "node", "postgresql": "postgres", "role": "", "zone": "", "host": "", "hooks": "",
	} {
		if got := nearest(name, []string{"node", "slot", "postgres"}); got != want {
			t.Errorf("nearest(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestLabelledBlockIsNotAMisplacedAttribute(t *testing.T) {
	if got := misplacedHint("zone", true); got != "" {
		t.Errorf("hint for a labelled zone block: %q", got)
	}
	if misplacedHint("zone", false) == "" {
		t.Error("no hint for a misplaced zone attribute")
	}
}
