package upgrade

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestWarningsOfPgUpgradeAreReportedWithTheirFiles(t *testing.T) {
	const report = "data/pg_upgrade_output.d/20270101T120000.000/unicode_dependent_rels.txt"
	const output = `Checking for prepared transactions                            ok
Checking for objects affected by Unicode update               warning

Some relations may be affected.
A list is in the file:
    /srv/data.ram-upgrade/` + report + `
Creating dump of global objects                               ok
Checking for extension updates                                notice

Run the file
    update_extensions.sql
to update them.

Checking for something else                                   notice

Do something.

Upgrade Complete
----------------
Run vacuumdb.
`
	var got []string
	for _, note := range warningsIn(output, map[string]string{report: "In database: shop\n  public.names\n"}) {
		got = append(got, note.String())
	}
	want := []string{
		"pg_upgrade.1: Checking for objects affected by Unicode update warning: Some relations may be affected. " +
			"A list is in the file: unicode_dependent_rels.txt (In database: shop; public.names)",
		"pg_upgrade.2: Checking for something else notice: Do something",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
