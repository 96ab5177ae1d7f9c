package buildinfo

import "testing"

func TestDescribeOmitsUnknownParts(t *testing.T) {
	cases := []struct{ name, version, commit, date, want string }{
		{"plain go build", "dev", "", "", "dev"},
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
		{"v1.2.0", "0123456789ab", "v1.2.0"}, {"dev", "0123456789ab", "dev-0123456789ab"}, {"dev", "", "dev"},
	} {
		if got := short(c.version, c.commit); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
