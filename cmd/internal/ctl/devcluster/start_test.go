package devcluster

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRamdEnviron(t *testing.T) {
	got := ramdEnviron([]string{"PATH=/bin", "RAMD_DATA_DIR=/x", "RAMD_LOG_LEVEL=debug", "RAM_TOKEN=secret", "RAM_ADDR=h:1", "ZONE=north"})
	want := []string{"PATH=/bin", "RAMD_LOG_LEVEL=debug", "RAM_ADDR=h:1", "ZONE=north"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("environment (-want +got):\n%s", diff)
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
		if got := shellWord(word); got != want {
			t.Errorf("shellWord(%q) = %s, want %s", word, got, want)
		}
	}
}
