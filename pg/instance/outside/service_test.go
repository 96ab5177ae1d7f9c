package outside

import "testing"

func TestWithStartChangesStartMode(t *testing.T) {
	const withRam = "# auto: at boot\n# disabled: never\n\ndisabled # a comment\n"
	const without = "# auto: at boot\n# disabled: never\n\nauto # a comment\n"
	if got := withStart(withRam, "disabled", "auto"); got != without {
		t.Errorf("got this start.conf, want disabled changed to auto:\n%s", got)
	}
	if got := withStart(without, "auto", "disabled"); got != withRam {
		t.Errorf("got this start.conf, want auto changed to disabled:\n%s", got)
	}
	if got := withStart("manual\n", "auto", "disabled"); got != "manual\n" {
		t.Errorf("got %s, want manual to stay unchanged", got)
	}
}
