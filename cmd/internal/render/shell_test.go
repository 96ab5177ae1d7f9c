package render

import (
	"os/exec"
	"strings"
	"testing"
	"unicode"
)

func TestAShellReadsAQuotedWordBack(t *testing.T) {
	for _, text := range []string{
		"", "main", "2026-11-22T13:05:00.5Z", "before migration", "it's", `a\'; echo injected; '`, "$(echo injected)",
		"`echo injected`", "*", "~", "=ls", "a\necho injected", "\x03echo injected\r", "\x1b[201~", "größe", "\u202e", "\xff1",
	} {
		word := ShellWord(text)
		if strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("%q is quoted as %q, which a terminal would interpret", text, word)
		}
		out, err := exec.Command("bash", "-c", "printf '[%s]' "+word).CombinedOutput()
		if want := "[" + text + "]"; err != nil || string(out) != want {
			t.Errorf("bash reads %s as %q, want %q: %v", word, out, want, err)
		}
	}
}

func TestShellWord(t *testing.T) {
	for word, want := range map[string]string{
		"":                   "''",
		"/srv/a-b_c.hcl":     "/srv/a-b_c.hcl",
		"127.0.0.11:8080,::": "127.0.0.11:8080,::",
		"my spec.hcl":        "'my spec.hcl'",
		"it's":               `'it'\''s'`,
		"$(id)":              "'$(id)'",
	} {
		if got := ShellWord(word); got != want {
			t.Errorf("ShellWord(%q) = %s, want %s", word, got, want)
		}
	}
}
