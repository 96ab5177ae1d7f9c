package ramdconf

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec/hclspec"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// Each file in testdata has the keys of a known file of the legacy ramd, with different values. The expected result is
// next to it.
func TestLegacyFiles(t *testing.T) {
	files, err := filepath.Glob("testdata/*.conf")
	if err != nil || len(files) < 3 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			imported, err := Read(text, 0, func(string) int { return 15 })
			if err != nil {
				t.Fatal(err)
			}
			var got strings.Builder
			got.Write(hclspec.Encode(imported.Spec))
			got.WriteString("\n")
			for _, k := range imported.Keys {
				got.WriteString("# " + k.String() + ": " + k.Equivalent + "\n")
				if strings.Contains(k.Equivalent, "unknown") {
					t.Errorf("%s is not known", k)
				}
			}
			if strings.Contains(got.String(), "hidden") {
				t.Error("the result contains a secret from the file")
			}
			_, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec", Text: []byte(got.String())}}, hclspec.Options{})
			if diagnostics.HasErrors() {
				t.Errorf("the spec is not valid: %v", diagnostics)
			}
			golden := strings.TrimSuffix(file, ".conf") + ".hcl"
			if *update {
				if err := os.WriteFile(golden, []byte(got.String()), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(golden)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), got.String()); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestHostSettings(t *testing.T) {
	for _, test := range []struct {
		text    string
		want    Import // without the spec
		wantErr string // a part of the error
	}{
		{"[cluster]\nNODE_ID = 2\nlog_level = DEBUG\n", Import{NodeID: 2, LogLevel: "DEBUG"}, ""},
		{"[ramd]\nlog_file = /var/log/ramd.log\n", Import{LogFile: "/var/log/ramd.log"}, ""},
		{"[cluster]\nnode_id = many\n", Import{}, ""},
		{"", Import{}, "no settings"},
		{"[cluster\nnode_id = 1", Import{}, "INI"},
		{"node_1_hostname = a\nnode_3_hostname = c\n", Import{}, "node_2_hostname is missing"},
	} {
		got, err := Read([]byte(test.text), 15, nil)
		if err != nil || test.wantErr != "" {
			if err == nil || test.wantErr == "" || !strings.Contains(err.Error(), test.wantErr) {
				t.Errorf("%q: %v, want %q", test.text, err, test.wantErr)
			}
			continue
		}
		if n := got.Spec.Nodes[0]; got.NodeID > 0 && n.ID != got.NodeID {
			t.Errorf("%q: the only node has ID %d", test.text, n.ID)
		}
		if got.NodeID != test.want.NodeID || got.LogLevel != test.want.LogLevel || got.LogFile != test.want.LogFile {
			t.Errorf("%q: %+v", test.text, got)
		}
	}
}

func TestSettingsWithoutEquivalent(t *testing.T) {
	got, err := Read([]byte("[cluster]\ncluster_size = 1\nmystery = 1\n[security]\nblocked_ips = 10.0.0.5, office\nrate_limit = 100\n"), 15, nil)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"[cluster] mystery", "[security] blocked_ips"}, got.LeftOut()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestVersionOfPostgreSQL(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "PG_VERSION"), []byte("14\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int{
		"postgresql_bin_dir = /usr/local/pgsql.17/bin":          17,
		"postgresql_bin_dir = /usr/lib/postgresql/16/bin":       16,
		"postgresql_bin_dir = /opt/pgsql/bin\nnode_id = 1":      13,
		"postgresql_data_dir = " + dir:                          14,
		"[postgresql]\nhost = 10.0.0.1\n[api]\nport = 8080\n\n": 13,
	} {
		got, err := Read([]byte(text), 0, func(dataDir string) int {
			if dataDir != "" {
				return Installed(dataDir)
			}
			return 13
		})
		if err != nil || got.Spec.Postgres.Version != want {
			t.Errorf("%q: %+v, %v; want version %d", text, got.Spec, err, want)
		}
	}
	if _, err := Read([]byte("node_id = 1"), 0, func(string) int { return 0 }); err == nil || !strings.Contains(err.Error(), "--postgres-version") {
		t.Error(err)
	}
}

// FuzzRead checks that Read never panics, and that its result survives encoding and parsing.
func FuzzRead(f *testing.F) {
	files, err := filepath.Glob("testdata/*.conf")
	if err != nil {
		f.Fatal(err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Add([]byte("[cluster]\nreplica_hosts = [::1]:5433,,b\nprimary_port=0\n"))
	f.Add([]byte("a = %(a)s\nnode_99_port = 1\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		imported, err := Read(text, 15, nil)
		if err != nil {
			return
		}
		_, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec", Text: hclspec.Encode(imported.Spec)}}, hclspec.Options{})
		for _, d := range diagnostics {
			if strings.Contains(d.Summary, "syntax") {
				t.Errorf("%+v", d)
			}
		}
	})
}
