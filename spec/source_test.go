package spec_test

import (
	"testing"

	"github.com/ramhq/ram/spec"
)

func TestGitScheme(t *testing.T) {
	for url, want := range map[string]string{
		"ssh://git@example.org:2222/ops/db.git": "ssh",
		"ssh://git@[::1]/ops/db.git":            "ssh",
		"git@example.org:ops/db.git":            "ssh",
		"https://deploy@example.org/ops/db.git": "https",
		"file:///srv/git/db.git":                "file",

		"http://example.org/db.git":              "",
		"git://example.org/db.git":               "",
		"helper::address":                        "",
		"HTTPS://example.org/db.git":             "",
		"/srv/git/db.git":                        "",
		"file://srv/git/db.git":                  "",
		"https://ann:secret@example.org/db.git":  "",
		"https://example.org/db.git?token=value": "",
		"ssh://-v/db.git":                        "",
		"ssh://-v@example.org/db.git":            "",
		"git@example.org:-v":                     "",
		"https://example.org/db%0A.git":          "",
		"https://example.org":                    "",
	} {
		if got, err := spec.GitScheme(url); got != want || (err == nil) != (want != "") {
			t.Errorf("GitScheme(%q) = %q, %v; want %q", url, got, err, want)
		}
	}
}

func TestATokenIsNotAcceptedAsTheUserOfASource(t *testing.T) {
	s := spec.NewSource()
	s.URL = "https://name@example.org/ops/db.git"
	if problems := s.Validate(); len(problems) != 1 || !problems[0].Secret {
		t.Errorf("without a token_file: %+v", problems)
	}
	s.TokenFile = "/etc/ram/git.token"
	if problems := s.Validate(); len(problems) > 0 {
		t.Errorf("with a token_file: %+v", problems)
	}
}
