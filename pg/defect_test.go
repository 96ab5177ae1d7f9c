package pg_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestDefectAffects(t *testing.T) {
	for _, c := range []struct {
		defect        pg.Defect
		with, without string
	}{
		{pg.DefectOlderWALHangs, "14.23 15.18 16.14", "13.23 15.17 15.19 17.10 18.4"},
		{pg.DefectUnloggedSequences, "15.0 15.18 17.10 18beta1 18.4", "14.23 15.19 18.6"},
		{pg.DefectTornControlFile, "13.23 15.19 17.11 18.6", "15.20 17.12 18.7"},
	} {
		for _, version := range strings.Fields(c.with + " " + c.without) {
			want := slices.Contains(strings.Fields(c.with), version)
			if got := c.defect.Affects(pg.ParseRelease(version + " (Debian 1-1)")); got != want {
				t.Errorf("%q affects %s = %v, want %v", c.defect, version, got, want)
			}
		}
	}
}

func TestUnknownReleasesHaveNoDefects(t *testing.T) {
	for _, version := range []string{"", "unknown", "15.99", "18.99", "99.0"} {
		if found := pg.DefectsOf(pg.ParseRelease(version)); len(found) > 0 {
			t.Errorf("%q has the defects %q", version, found)
		}
	}
}

func TestDefectWarningNamesRemedy(t *testing.T) {
	for version, want := range map[string]string{
		"15.18": "pg_control: install 15.20 or later",
		"13.23": "pg_control: upgrade to a later major version, because 13 receives no more fixes",
	} {
		if got := pg.DefectTornControlFile.Warning(pg.ParseRelease(version)); !strings.HasSuffix(got, want) {
			t.Errorf("the warning for %s is %q, want the ending %q", version, got, want)
		}
	}
}
