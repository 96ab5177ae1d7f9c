package objects_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// Each file of testdata has three parts: the inside of a cluster block, the rest of an objects.Input as JSON, and the
// plan. Without Pending in the JSON, all declared objects are pending.
func TestGoldenPlans(t *testing.T) {
	paths, _ := filepath.Glob("testdata/*.txtar")
	if len(paths) == 0 {
		t.Fatal("no golden files")
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			archive, err := txtar.ParseFile(path)
			if err != nil {
				t.Fatal(err)
			}
			text := fmt.Appendf(nil, "cluster \"test\" {\nnode \"a\" { host = \"127.0.0.1\" }\n%s}\n", archive.Files[0].Data)
			c, findings := hclspec.Parse([]hclspec.Source{{Name: path, Text: text}}, hclspec.Options{})
			if findings.HasErrors() {
				t.Fatal(findings.Error())
			}
			in := objects.Input{Spec: c, Pending: spec.PendingObjects(spec.NewCluster(""), c, nil)}
			if err := json.Unmarshal(archive.Files[1].Data, &in); err != nil {
				t.Fatal(err)
			}
			got := describe(objects.Diff(in))
			if again := describe(objects.Diff(in)); again != got {
				t.Errorf("the same input gives a different plan:\n%s", cmp.Diff(got, again))
			}
			if *update {
				archive.Files[2].Data = []byte(got)
				if err := os.WriteFile(path, txtar.Format(archive), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(string(archive.Files[2].Data), got); diff != "" {
				t.Errorf("run go test ./reconcile/config/objects -update (-want +got):\n%s", diff)
			}
		})
	}
}

func describe(p objects.Plan) string {
	var out strings.Builder
	for _, s := range p.Statements {
		fmt.Fprintf(&out, "%d %s: %s", s.Phase, s.Database, s.SQL)
		for i, set := range []bool{s.Drift, s.AfterRestart, s.Destructive} {
			if set {
				out.WriteString([]string{" [drift]", " [after restart]", " [destructive]"}[i])
			}
		}
		out.WriteString(strings.Join(append([]string{""}, s.Details...), "\n    ") + "\n")
	}
	for _, c := range p.Conflicts {
		fmt.Fprintf(&out, "conflict: %s: %s\n", c.Path, c.Text)
	}
	for _, d := range p.Kept {
		fmt.Fprintf(&out, "kept: %s: %s\n", d.Path, d.Want)
	}
	for i, list := range [][]string{p.Problems, p.Warnings, p.Undeclared} {
		for _, text := range list {
			fmt.Fprintf(&out, "%s: %s\n", []string{"problem", "warning", "undeclared"}[i], text)
		}
	}
	return out.String()
}

func TestOnlyPeriodicReportsAreShortened(t *testing.T) {
	var statement objects.Statement
	statement.SQL = "GRANT SELECT ON TABLE " + strings.Repeat("s.t, ", 10_000) + "s.u TO r"
	statement.Details = make([]string, 1000)
	plan := objects.Plan{Statements: []objects.Statement{statement, statement, statement}}
	if full := plan.FullReport(); len(full.Changes) != 3 || full.Omitted != 0 || !cmp.Equal(full.Changes[2], statement.ObjectChange) {
		t.Error("the report for an operator's plan is shortened")
	}
	r := plan.ShortReport(2)
	if sql := r.Changes[1].SQL; len(r.Changes) != 2 || r.Omitted != 1 || len(sql) > 1100 || !strings.HasSuffix(sql, "s.u TO r") {
		t.Errorf("ShortReport(2) = %+v, want two shortened statements and one omitted", r)
	}
	if details := r.Changes[1].Details; len(details) != 3 || details[2] != "and 998 more" {
		t.Errorf("got %d details, want two and a count of the others", len(details))
	}
}

func TestManualChangesHaveOneBoundedEntryForEachObject(t *testing.T) {
	statements := make([]objects.Statement, 8)
	for i := range statements {
		statements[i].Path, statements[i].SQL, statements[i].Drift = "role.app", fmt.Sprint("S", i), i > 0
	}
	const want = "S1; S2; S3; S4; S5; /* 2 further statements */"
	if got := objects.ManualChanges(statements); len(got) != 1 || got[0].Want != want {
		t.Errorf("got %+v, want one change with %q", got, want)
	}
}

func TestHold(t *testing.T) {
	renamed := spec.Database{Name: "shop", RenamedFrom: "orders"}
	dropped := spec.Database{Name: "orders", Ensure: spec.Absent}
	for _, c := range []struct {
		rule               string
		declared           spec.Database
		users              string
		waiting, requested bool
		held               string
	}{
		{rule: "an unused database is renamed on request", declared: renamed, requested: true},
		{rule: "a session holds a rename", declared: renamed, users: `, "Sessions": 2`, requested: true, held: "has 2 sessions"},
		{rule: "a new primary does not rename", declared: renamed, held: "its clients may return"},
		{rule: "another commit does not release it", declared: renamed, waiting: true, requested: true, held: "its clients may return"},
		{rule: "a new primary continues a drop, despite sessions", declared: dropped, users: `, "Sessions": 2`},
		{rule: "a consumer holds a drop", declared: dropped, users: `, "ActiveSlots": 1`, requested: true, held: "1 active logical slot"},
		{rule: "a drop stays held when its consumer disconnects", declared: dropped, waiting: true, held: "its clients may return"},
	} {
		in := objects.Input{Spec: spec.NewCluster("test"), Pending: []string{spec.DatabasePath(c.declared.Name)}}
		in.Spec.Databases = []spec.Database{c.declared}
		observed := `{"Server": [{}], "Contents": {"orders": {}}, "Databases": [{"Name": "orders", "ConnectionLimit": -1` + c.users + `}]}`
		if err := json.Unmarshal([]byte(observed), &in.Catalog); err != nil {
			t.Fatal(err)
		}
		var waiting []string
		if c.waiting {
			waiting = in.Pending
		}
		plan := objects.Diff(in).Hold(waiting, c.requested)
		runs := len(plan.Statements) == 1
		if runs != (c.held == "") || !strings.Contains(fmt.Sprint(plan.Held), c.held) || len(plan.Unfinished) != 1 {
			t.Errorf("%s: got %s, held %v, unfinished %q", c.rule, describe(plan), plan.Held, plan.Unfinished)
		}
	}
}
