package outside

import "testing"

func TestHostStartsTheServerAtBootOnlyWithoutRam(t *testing.T) {
	const withRam = "# auto: at boot\n# disabled: never\n\ndisabled # a comment\n"
	const without = "# auto: at boot\n# disabled: never\n\nauto # a comment\n"
	if got := withStart(withRam, "disabled", "auto"); got != without {
		t.Errorf("a server that ram releases has start.conf\n%s", got)
	}
	if got := withStart(without, "auto", "disabled"); got != withRam {
		t.Errorf("after a failed adoption, start.conf is\n%s", got)
	}
	if got := withStart("manual\n", "auto", "disabled"); got != "manual\n" {
		t.Errorf("manual has become %s", got)
	}
}
