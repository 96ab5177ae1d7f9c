package buildinfo

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestDescribeOmitsUnknownParts(t *testing.T) {
	cases := []struct{ name, version, commit, date, want string }{
		{"plain go build", "v1.2.0-dev", "", "", "v1.2.0-dev"},
		{"no date", "dev", "0123456789ab", "", "dev (commit 0123456789ab)"},
		{
			"stamped release", "v1.2.0", "0123456789ab", "2026-11-22T00:47:00Z",
			"v1.2.0 (commit 0123456789ab, 2026-11-22T00:47:00Z)",
		},
		{"a date without a commit is omitted", "v1.2.0", "", "2026-11-22T00:47:00Z", "v1.2.0"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if got := describe(c.version, c.commit, c.date); got != c.want {
				t.Errorf("describe = %q, want %q", got, c.want)
			}
		})
	}
}

func TestDevBuildsIncludeTheCommit(t *testing.T) {
	for _, c := range []struct{ version, commit, want string }{
		{"v1.2.0", "0123456789ab", "v1.2.0"},
		{"v1.2.0-dev", "0123456789ab", "v1.2.0-dev+0123456789ab"},
		{"v1.2.0-dev", "", "v1.2.0-dev"},
	} {
		if got := short(c.version, c.commit); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// A commit that kept the version of a release would build a package that no host takes for an upgrade.
func TestTheVersionFollowsTheChangelog(t *testing.T) {
	changelog, err := os.ReadFile("../../../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	latest := string(regexp.MustCompile(`(?m)^## (\S+)`).FindSubmatch(changelog)[1])
	if latest != "Unreleased" {
		if Version != "v"+latest {
			t.Errorf("the changelog begins with release %s, but Version is %s", latest, Version)
		}
		return
	}
	next := regexp.MustCompile(`^v(\d+\.\d+\.\d+)-dev$`).FindStringSubmatch(Version)
	if next == nil || strings.Contains(string(changelog), "\n## "+next[1]+" ") {
		t.Errorf("the changelog has unreleased changes, so Version must be the next release with -dev, not %s", Version)
	}
}
