package speccmd

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/spec/hclspec"
)

func TestNeedsOfASpec(t *testing.T) {
	for _, test := range []struct{ postgres, blocks, want string }{
		{`locale = "C.UTF-8"`, "", "{[postgresql-17] 17 [] false}"},
		{`locale = "sv_SE.UTF-8"`, "", "{[postgresql-17 locales-all] 17 [] false}"},
		{"", `database "d" { lc_ctype = "sv_SE.UTF-8" }`, "{[postgresql-17 locales-all] 17 [] false}"},
		{`parameters = { lc_time = "sv_SE.UTF-8" }`, "", "{[postgresql-17 locales-all] 17 [] false}"},
		{`bin_dir = "/opt/pg/bin"`, "pooler {}", "{[pgbouncer] 0 [] false}"},
		{"", `endpoint { address = "10.0.0.10" }`, "{[postgresql-17] 17 [] true}"},
		{"", `endpoint { names = ["db.example.org"] }`, "{[postgresql-17] 17 [] false}"},
		{
			`parameters = { shared_preload_libraries = "$libdir/pgaudit, /opt/own" }`,
			"database \"d\" {\nextension \"vector\" {}\n}", "{[postgresql-17] 17 [pgaudit vector] false}",
		},
	} {
		text := fmt.Sprintf("cluster \"x\" {\npostgres {\nversion = 17\n%s\n}\nnode \"a\" { host = \"h\" }\n%s\n}\n",
			test.postgres, test.blocks)
		c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "x.hcl", Text: []byte(text)}}, hclspec.Options{})
		if diagnostics.HasErrors() {
			t.Fatalf("%v\n%s", diagnostics.Error(), text)
		}
		if got := fmt.Sprint(*needsOf(c)); got != test.want {
			t.Errorf("got %s, want %s for\n%s", got, test.want, text)
		}
	}
}
