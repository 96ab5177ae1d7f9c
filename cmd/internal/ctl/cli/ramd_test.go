package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestFindRamd(t *testing.T) {
	dir := t.TempDir()
	at := func(parts ...string) string { return filepath.Join(append([]string{dir}, parts...)...) }
	for _, file := range []string{"both/ramctrl", "both/ramd", "alone/ramctrl", "path/ramd"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(at(file)), 0o755), testenv.WriteProgram(at(file), nil)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(
		os.Mkdir(at("plain"), 0o755), os.WriteFile(at("plain", "ramd"), nil, 0o644),
		os.MkdirAll(at("folder", "ramd"), 0o755),
		os.Symlink(at("both", "ramctrl"), at("ramctrl")),
	); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ rule, ramctrl, path, want string }{
		{"the ramd beside ramctrl takes precedence", "both/ramctrl", at("path"), "both/ramd"},
		{"a link to ramctrl is resolved first", "ramctrl", at("path"), "both/ramd"},
		{"PATH is the fallback", "alone/ramctrl", at("nowhere") + ":" + at("path"), "path/ramd"},
		{"entries that are not executable are skipped", "alone/ramctrl", at("plain") + ":" + at("folder") + ":" + at("path"), "path/ramd"},
	} {
		t.Run(test.rule, func(t *testing.T) {
			got, err := FindRamd(at(test.ramctrl), test.path)
			if err != nil || got != at(test.want) {
				t.Errorf("got %s, %v; want %s", got, err, at(test.want))
			}
		})
	}
	_, err := FindRamd(at("alone", "ramctrl"), ".:relative:"+at("plain"))
	if err == nil || !strings.Contains(err.Error(), at("alone")) || !strings.Contains(err.Error(), "make build") {
		t.Errorf("no ramd anywhere: %v", err)
	}
}
