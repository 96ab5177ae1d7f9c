package localcopy

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// bareMachine has none of the directories, users and programs that a spec names.
func bareMachine() Machine {
	var nodes []string
	return Machine{
		Dir: "/dev-dir",
		Host: func(node string) string {
			nodes = append(nodes, node)
			return fmt.Sprintf("127.200.0.%d", len(nodes))
		},
		Port:    func(port int) int { return port },
		FindDir: func(string) (string, bool) { return "", false },
		HasUser: func(string) bool { return false },
	}
}

const marker = "/outside"

// fill gives v every block once, and sets each text except the labels to the marker.
func fill(v reflect.Value, field string) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(marker)
		if field == "Name" {
			v.SetString("label")
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), field)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), field)
	case reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"extension.anything": marker}))
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i), v.Type().Field(i).Name)
		}
	}
}

// A new attribute in spec.Cluster.References fails this test until Of replaces it.
func TestNoReferenceOfTheOriginalRemains(t *testing.T) {
	for major := pg.OldestKnownMajor; major <= pg.NewestKnownMajor; major++ {
		original := &spec.Cluster{}
		fill(reflect.ValueOf(original).Elem(), "")
		original.Postgres.Version = major
		for _, name := range pg.SettingNames(major) {
			setting, _ := pg.LookupSetting(name, major)
			if setting.Type == pg.SettingString && !slices.Contains(keptText, strings.ToLower(name)) {
				original.Postgres.Parameters[name] = marker
			}
		}
		for _, r := range original.References() {
			if !strings.Contains(r.Value, marker) {
				t.Fatalf("the test does not set %s", r)
			}
		}
		before := original.Digest()
		for _, r := range Of(original, bareMachine()).Spec.References() {
			if strings.Contains(r.Value, marker) {
				t.Errorf("version %d: the copy keeps %s: give it a rule in Of", major, r)
			}
		}
		if original.Digest() != before {
			t.Error("Of has modified the original")
		}
	}
}

func TestTheCopyOfEveryExampleIsValid(t *testing.T) {
	const top = "../../../../.."
	var paths []string
	for _, pattern := range []string{"examples/*.hcl", "examples/gitops/clusters/*"} {
		found, _ := filepath.Glob(filepath.Join(top, pattern))
		if len(found) == 0 {
			t.Fatalf("no file matches %s", pattern)
		}
		paths = append(paths, found...)
	}
	// These stories use every part of the language.
	stories, _ := filepath.Glob(filepath.Join(top, "testscripts/spec/valid-*.txtar"))
	for _, story := range stories {
		archive, err := txtar.ParseFile(story)
		if err != nil {
			t.Fatal(err)
		}
		// Such a story needs variables.
		if slices.ContainsFunc(archive.Files, func(f txtar.File) bool { return f.Name == "options" }) {
			continue
		}
		dir := t.TempDir()
		if err := txtar.Write(archive, dir); err != nil {
			t.Fatal(err)
		}
		paths = append(paths, dir)
	}
	for _, path := range paths {
		loaded, diagnostics, err := specfile.Load(t.Context(), []string{path}, specfile.Options{Root: specfile.WorkTree(path)})
		if err != nil || diagnostics.HasErrors() {
			t.Fatalf("%s: %v %v", path, err, diagnostics)
		}
		copied := Of(loaded.Spec, bareMachine()).Spec
		if got := parse(t, string(hclspec.Encode(copied))); got.Digest() != copied.Digest() {
			t.Errorf("%s: the file differs from the copy (-copy +file):\n%s", path, cmp.Diff(copied, got))
		}
	}
}

func parse(t *testing.T, text string) *spec.Cluster {
	t.Helper()
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec.hcl", Text: []byte(text)}}, hclspec.Options{Env: os.LookupEnv})
	if diagnostics.HasErrors() {
		t.Fatalf("%v\n%s", diagnostics, text)
	}
	return c
}

// local returns a spec with one node on this machine, and further content in its postgres and cluster blocks.
func local(t *testing.T, postgres, cluster string) *spec.Cluster {
	t.Helper()
	return parse(t, fmt.Sprintf(`
		variable "hidden" {
			sensitive = true
			default   = "hunter2"
		}
		cluster "c" {
			postgres {
				version = 15
				%s
			}
			node "a" { host = "127.0.0.11" }
			%s
		}`, postgres, cluster))
}

func TestACopyIsRequiredForAnyTarget(t *testing.T) {
	source := func(url string) string { return fmt.Sprintf("source \"git\" {\nurl = %q\npath = \"c.hcl\"\n}", url) }
	for _, test := range []struct {
		postgres, cluster string
		want              bool
	}{
		{"", "", false},
		{`parameters = { shared_buffers = "1GB", "pg_stat_statements.max" = 100 }`, "", false},
		{"", `role "app" { password_file = "/home/me/app.password" }`, false},
		{"", source("file:///home/me/specs"), false},
		{"", source("https://git.example.org/specs"), true},
		{"", `node "b" { host = "db2.example.org" }`, true},
		{"", `repository "main" { url = "file:///mnt/backups" }`, true},
		{"", `notify "chat" { url = "https://chat.example.org/hook" }`, true},
		{"", `endpoint { names = ["db.example.org"] }`, true},
		{`wal_dir = "/wal"`, "", true},
		{`parameters = { archive_mode = "on", archive_command = "cp %p /wal/%f" }`, "", true},
		{`parameters = { log_directory = "/var/log/postgresql" }`, "", true},
		{`parameters = { listen_addresses = "*" }`, "", true},
		{`parameters = { "cron.host" = "db1" }`, "", true},
	} {
		if got := Of(local(t, test.postgres, test.cluster), bareMachine()).IsRequired(); got != test.want {
			t.Errorf("%s%s: got %t, want %t", test.postgres, test.cluster, got, test.want)
		}
	}
}

// A pull request can add a library or a script to the checkout, and name it in the spec.
func TestTheCopyRunsNoCodeOfItsAuthor(t *testing.T) {
	for _, test := range []struct{ postgres, cluster string }{
		{`parameters = { shared_preload_libraries = "$libdir/../../../checkout/x" }`, ""},
		{`parameters = { shared_preload_libraries = "$libdir/plugins/../../checkout/x" }`, ""},
		{`parameters = { "plperl.on_init" = "system \"checkout\"" }`, ""},
		{`parameters = { "plperl.on_init" = "eval+pack+H99,checkout" }`, ""},
		{"", `role "app" { parameters = { session_preload_libraries = "$libdir/../checkout/x" } }`},
		{"", "slot \"s\" {\nplugin = \"/checkout/x\"\ndatabase = \"postgres\"\n}"},
	} {
		text := string(hclspec.Encode(Of(local(t, test.postgres, test.cluster), bareMachine()).Spec))
		if strings.Contains(text, "checkout") {
			t.Errorf("%s%s: the copy is\n%s", test.postgres, test.cluster, text)
		}
	}
}

func TestParametersAndLinesThatPostgreSQLCanCheckAreKept(t *testing.T) {
	copied := Of(local(t, `
		parameters = {
			timezone = "Europe/Stokholm", shared_buffers = 1048576, work_mem = "8MB", effective_cache_size = "96GB"
			shared_preload_libraries = "pg_stat_statements,/opt/lib/auto_explain.so", huge_pages = "on"
			"cron.timezone" = "Europe/Oslo", "auto_explain.sample_rate" = 0.5, "ext.peer" = "db.example.org"
			"pgaudit.log" = "all, -misc", "ext.size" = "1.5 GB", "ext.names" = "\"My-db\",other"
			session_preload_libraries = "$libdir/plugins/x", application_name = var.hidden
		}
		hba = [
			"hostssl all all 10.0.0.0/8 scram-sha-256",
			"local all all ldap ldapserver=ldap.example.org ldapprefix=cn=",
			"hostssl all all all scram-sha-256 clientcert=verify-full",
			"host all ${var.hidden} all reject",
			"host all ldap all reject # not pam",
		]`, ""), bareMachine())
	wantParameters := map[string]string{
		"TimeZone": "Europe/Stokholm", "shared_buffers": "128MB", "work_mem": "8MB", "effective_cache_size": "96GB",
		"shared_preload_libraries": `"pg_stat_statements","auto_explain"`,
		"cron.timezone":            "Europe/Oslo", "auto_explain.sample_rate": "0.5",
		"pgaudit.log": "all, -misc", "ext.size": "1.5 GB", "ext.names": `"My-db",other`,
		"session_preload_libraries": "$libdir/plugins/x",
	}
	if diff := cmp.Diff(wantParameters, copied.Spec.Postgres.Parameters); diff != "" {
		t.Errorf("parameters (-want +got):\n%s", diff)
	}
	wantLines := []string{
		"host all all 127.0.0.0/8 scram-sha-256", "hostssl all all 10.0.0.0/8 scram-sha-256", "host all ldap all reject # not pam",
	}
	if diff := cmp.Diff(wantLines, copied.Spec.Postgres.HBA); diff != "" {
		t.Errorf("hba (-want +got):\n%s", diff)
	}
	if text := fmt.Sprint(copied.Replaced); strings.Contains(text, "hunter2") {
		t.Errorf("the list has a secret: %s", text)
	}
}
