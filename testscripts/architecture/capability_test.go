package architecture

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// attributeUsers are the files and directories that define the capabilities, or that parse, validate or generate the
// attributes.
var attributeUsers = []string{
	"spec/capability.go", "spec/hclspec/", "spec/validate_cascade.go", "reconcile/state/decision.go",
	"reconcile/sim/", "cmd/internal/ctl/ctltest/",
	"cmd/internal/ramd/notifier/sender.go", // has its own field of that name
}

func TestLayeringDecisionsUseTheCapabilitiesOfNodes(t *testing.T) {
	attribute := regexp.MustCompile(`\.Witness\b|\.Priority (==|!=|>|<=) 0\b`)
	repository, unused := os.DirFS("../.."), slices.Clone(attributeUsers)
	check := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(repository, path)
		if use := attribute.Find(source); use != nil {
			covers := func(user string) bool { return strings.HasPrefix(path, user) }
			unused = slices.DeleteFunc(unused, covers)
			if !slices.ContainsFunc(attributeUsers, covers) {
				t.Errorf("%s has %q; use a method of %s", path, use, attributeUsers[0])
			}
		}
		return err
	}
	for _, root := range []string{"cmd", "pg", "reconcile", "spec"} {
		if err := fs.WalkDir(repository, root, check); err != nil {
			t.Fatal(err)
		}
	}
	if len(unused) > 0 {
		t.Errorf("found no use in %v", unused)
	}
}
