package differences

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/template"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var update = flag.Bool("update", false, "rewrite the page of differences")

const page = "../../examples/guides/reference/differences.md"

// difference has the two values of a fact. A value is empty if that server lacks the fact.
type difference struct{ plain, ram string }

// The template of the page must name each difference, and nothing else. Remove a new difference from ram, or give its
// reason there.
func TestEveryDifferenceFromAPlainServerHasAReason(t *testing.T) {
	t.Parallel()
	found := map[string]difference{}
	compared := 0
	majors := []int{15, 18}
	for _, major := range majors {
		pgtest.BinDirOf(t, major) // skips the whole test, because the page needs both versions
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			c := cluster.New(t, "")
			declared, primary := startCluster(t, c, major)
			plain := startPlain(t, c.Dir("plain"), declared)
			for name, d := range compare(plain.observe(t), primary.observe(t)) {
				if earlier, seen := found[name]; seen && earlier != d {
					d = difference{plain: varies, ram: varies}
				}
				found[name] = d
			}
			// The owner of a database can restore its own dump.
			db, dump := declared.Databases[0], filepath.Join(c.Dir("plain"), "dump")
			primary.run(t, "pg_dump", "--role", db.Owner, "-Fc", "-f", dump, db.Name)
			primary.run(t, "pg_restore", "--role", db.Owner, "--single-transaction", "-d", db.Name, dump)
			compared++
		})
	}
	if compared < len(majors) {
		t.Fatal("not all versions were compared")
	}
	got := explain(t, found)
	if *update && !t.Failed() {
		must(t, os.WriteFile(page, []byte(got), 0o644))
	}
	want, err := os.ReadFile(page)
	must(t, err)
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("make golden updates %s (-page +servers):\n%s", page, diff)
	}
}

// varies replaces values that are not the same in all comparisons.
const varies = "varies"

// compare returns the differences, by the name of the fact.
func compare(plain, ram facts) map[string]difference {
	found := map[string]difference{}
	for _, side := range []facts{plain, ram} {
		for name := range side {
			if plain[name] != ram[name] {
				found[name] = difference{plain[name], ram[name]}
			}
		}
	}
	return found
}

// explain returns the page. It fails the test unless the template names exactly the given differences.
func explain(t *testing.T, found map[string]difference) string {
	unexplained := maps.Clone(found)
	listing := func(separator string, format func(name string, d difference) string) func(...string) string {
		return func(names ...string) string {
			var items []string
			for _, name := range names {
				d, differs := found[name]
				if !differs {
					t.Errorf("the page explains %q, which does not differ", name)
				}
				delete(unexplained, name)
				items = append(items, format(name, d))
			}
			return strings.Join(items, separator)
		}
	}
	text, err := template.New("differences.tmpl").Funcs(template.FuncMap{
		"values": listing("<br>", func(name string, d difference) string {
			return fmt.Sprintf("`%s`: `%s` (`%s`)", name, d.ram, d.plain)
		}),
		// names is for values that depend on the machine, and for facts without a value.
		"names": listing("<br>", func(name string, _ difference) string { return "`" + name + "`" }),
		// covers is for facts that the text describes in its own words.
		"covers": listing("", func(string, difference) string { return "" }),
	}).ParseFiles("testdata/differences.tmpl")
	must(t, err)
	var out strings.Builder
	must(t, text.Execute(&out, nil))
	for _, name := range slices.Sorted(maps.Keys(unexplained)) {
		t.Errorf("%q is %q under ram and %q on a plain server, without a reason", name, found[name].ram, found[name].plain)
	}
	return out.String()
}
