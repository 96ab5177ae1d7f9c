package instance_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest"
)

func TestConfigErrors(t *testing.T) {
	a := pgtest.StartPrimary(t)
	files, err := a.Data.Conf.Read()
	if err != nil {
		t.Fatal(err)
	}
	check := func(rule string, want ...string) {
		t.Helper()
		if err := a.Data.Conf.Write(files); err != nil {
			t.Fatal(err)
		}
		errs, err := a.Monitor.ConfigErrors(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range errs {
			got = append(got, fmt.Sprintf("%s:%d %s", e.File, e.Line, e.Parameter))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", rule, diff)
		}
	}
	check("a new server")
	files.HBA = "hostssl all all 10.0.0.0/8 reject\n" + files.HBA
	files.Auto = "max_connections = 77\ndefault_text_search_config = 'public.of_another_database'\ntemp_tablespaces = 'no_such'\n"
	check("a line that cannot match, a pending restart and objects of other databases")
	files.HBA = "host all all 10.0.0.0/8 no_such\n" + files.HBA
	files.Auto = "TimeZone = 'No/Such'\n"
	check("an invalid rule and value", "pg_hba.conf:1 ", "postgresql.auto.conf:1 timezone")
	files.Auto = "\nno_such = 1\n"
	want := []string{"pg_hba.conf:1 ", "postgresql.auto.conf:2 no_such"}
	if a.Binaries().Major >= 15 {
		files.Ident = "broken /( postgres\n" + files.Ident
		want = []string{want[0], "pg_ident.conf:1 ", want[1]}
	}
	check("an invalid mapping and an unknown parameter", want...)
}

func TestConfigErrorsOfALibrarysSettingThatNeedsARestart(t *testing.T) {
	n := pgtest.NewPrimary(t)
	write := func(size string) {
		t.Helper()
		err := n.Data.Conf.Write(pgtest.Files("shared_preload_libraries = 'pg_stat_statements'", "pg_stat_statements.max = "+size))
		if err != nil {
			t.Fatal(err)
		}
	}
	write("1000")
	n.MustStart(t)
	// The server has not reloaded, as if the signal were late.
	for _, step := range []struct {
		size   string
		errors int
	}{{"5", 1}, {"1000", 0}, {"2000", 0}} {
		write(step.size)
		errs, err := n.Monitor.ConfigErrors(t.Context())
		if err != nil || len(errs) != step.errors {
			t.Errorf("%+v: got %+v, %v", step, errs, err)
		}
	}
}
