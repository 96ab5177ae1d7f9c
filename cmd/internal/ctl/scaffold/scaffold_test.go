package scaffold

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/review/checklist"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

func operator(t *testing.T) ctltest.Operator {
	commands := func(a *cli.App) []*cobra.Command { return []*cobra.Command{Command(a)} }
	return ctltest.Operator{Cluster: ctltest.NewCluster(t, commands), Env: map[string]string{"KEY": "a\"b: #{{ c }}\n"}}
}

// arguments returns a complete command line. A flag in more replaces the earlier one.
func arguments(dir, more string) []string {
	required := "--name orders --hosts 10.0.0.11,10.0.0.12,10.0.0.13 --postgres 17 --memory 16GB --cpus 4 --disk 500GB " +
		"--clients 10.0.0.0/16 --backup-url file:///mnt/backups "
	return append([]string{"init", dir}, strings.Fields(required+more)...)
}

func read(t *testing.T, path ...string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func readYAML(t *testing.T, into any, path ...string) {
	t.Helper()
	if err := yaml.Unmarshal(read(t, path...), into); err != nil {
		t.Fatal(path, err)
	}
}

// readSpec returns the one spec in dir, which must be formatted and valid without warnings.
func readSpec(t *testing.T, dir string) *spec.Cluster {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, "*.hcl"))
	if len(paths) != 1 {
		t.Fatalf("specs: %q", paths)
	}
	text := read(t, paths[0])
	if formatted, err := hclspec.Format(paths[0], text); err != nil || string(formatted) != string(text) {
		t.Errorf("not formatted (%v):\n%s", err, text)
	}
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: paths[0], Text: text}}, hclspec.Options{})
	if len(diagnostics) > 0 {
		t.Fatal(diagnostics)
	}
	return c
}

func TestEveryVariantMeetsTheChecklist(t *testing.T) {
	for _, variant := range []string{
		"",
		"--postgres 13", "--postgres 14", "--postgres 15", "--postgres 16", "--postgres 18", "--postgres 19",
		"--name eu-orders-2", "--name no", "--name all", "--name replication", "--name " + strings.Repeat("x", 50),
		"--hosts db1.example.org,db2.example.org,db3.example.org --zones north,south,west",
		"--hosts fd00::1,fd00::2,fd00::3 --clients fd00::/64,10.0.3.7,10.1.2.3/16",
		"--hosts 127.0.0.1,127.0.0.2,127.0.0.3",
		"--hosts h1,h2,h3,h4,h5", "--hosts h1,h2,h3,h4,h5 --zones x,y,z,x,y",
		"--locale sv_SE.UTF-8 --timezone Europe/Stockholm --endpoint 10.0.0.10", "--endpoint a.example.org,fd00::9,b.example.org",
		"--memory 256MB --cpus 1 --disk 2GB", "--memory 4TB --cpus 256 --disk 100TB",
		"--backup-url s3://backups/orders?region=eu-north-1 --backup-env KEY",
		"--backup-url gs://backups/orders", "--backup-url azblob://backups/orders", `--backup-url file:///mnt/${a}"b`,
	} {
		t.Run(variant, func(t *testing.T) {
			dir := t.TempDir()
			if got := operator(t).Run(t.Context(), arguments(dir, variant)...); got.Code != 0 || got.Stderr != "" {
				t.Fatalf("%+v", got)
			}
			c := readSpec(t, dir)
			if misses := checklist.Check(c); len(misses) > 0 {
				t.Errorf("%+v", misses)
			}

			var inventory struct {
				RAM struct{ Hosts, Vars map[string]any }
			}
			readYAML(t, &inventory, dir, "inventory.yml")
			for _, n := range c.Nodes {
				if _, listed := inventory.RAM.Hosts[n.Host]; !listed {
					t.Errorf("the inventory lacks %s", n.Host)
				}
			}
			client := map[string]any{"user": c.Roles[0].Name, "dbname": c.Databases[0].Name}
			if vars := inventory.RAM.Vars; vars["ram_cluster"] != c.Name || !cmp.Equal(vars["ram_client"], any(client)) {
				t.Errorf("the inventory has %v", vars)
			}
		})
	}
}

func TestTheSpecHasTheLocaleTheTimeZoneAndTheEndpoint(t *testing.T) {
	dir := t.TempDir()
	operator(t).Run(t.Context(), arguments(dir, "--locale sv_SE.UTF-8 --timezone Asia/Tokyo --endpoint db.example.org,10.0.0.10")...)
	c := readSpec(t, dir)
	got := append([]string{c.Postgres.Locale, c.Parameter(c.Nodes[0], "timezone"), c.Backups[0].Timezone}, c.EndpointHosts()...)
	if want := []string{"sv_SE.UTF-8", "Asia/Tokyo", "Asia/Tokyo", "db.example.org", "10.0.0.10"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyALargeDiskIsClonedFromBackups(t *testing.T) {
	for disk, want := range map[string]spec.CloneSource{"999GB": "", "1000GB": spec.CloneFromBackup} {
		dir := t.TempDir()
		operator(t).Run(t.Context(), arguments(dir, "--disk "+disk)...)
		if got := readSpec(t, dir).Replication.CloneFrom; got != want {
			t.Errorf("with --disk %s, clone_from is %q, want %q", disk, got, want)
		}
	}
}

func TestFurtherClustersShareNoPortAndNoFile(t *testing.T) {
	dir := t.TempDir()
	operator(t).Run(t.Context(), arguments(dir, "--endpoint 10.0.0.10")...)
	for flags, want := range map[string]string{
		"--name orders": "--name: the directory already has a cluster orders",
		"--name staging --backup-url file:///mnt/backups/": "--backup-url: cluster orders has its backups there",
		"--name staging --endpoint 10.0.0.10":              "--endpoint: cluster orders uses 10.0.0.10",
	} {
		if got := operator(t).Run(t.Context(), arguments(dir, flags)...); got.Code != 2 || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: got %+v, want the error %q", flags, got, want)
		}
	}
	for _, test := range []struct {
		name, hosts string
		want        spec.Ports
	}{
		{"staging", "10.0.0.13,10.0.0.14,10.0.0.15", spec.Ports{Postgres: 5433, API: 8081, Raft: 7401, Metrics: 9091}},
		{"apart", "10.0.1.1,10.0.1.2,10.0.1.3", spec.Ports{Postgres: 5432, API: 8080, Raft: 7400, Metrics: 9090}},
		{"named", "db1,db2,db3", spec.Ports{Postgres: 5434, API: 8082, Raft: 7402, Metrics: 9092}},
	} {
		flags := "--name " + test.name + " --hosts " + test.hosts + " --backup-url file:///mnt/" + test.name
		if got := operator(t).Run(t.Context(), arguments(dir, flags)...); got.Code != 0 || got.Stderr != "" {
			t.Fatalf("%s: %+v", flags, got)
		}
		text := read(t, dir, test.name+".hcl")
		c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec.hcl", Text: text}}, hclspec.Options{})
		if len(diagnostics) > 0 {
			t.Fatal(diagnostics)
		}
		for _, n := range c.Nodes {
			if n.Ports != test.want {
				t.Errorf("%s: node %s has the ports %+v, want %+v", flags, n.Name, n.Ports, test.want)
			}
		}
		var inventory struct{ RAM struct{ Vars map[string]any } }
		readYAML(t, &inventory, dir, "inventory-"+test.name+".yml")
		want := "/etc/ram/" + test.name
		for _, got := range []any{
			inventory.RAM.Vars["ram_secrets_dest"], filepath.Dir(c.Roles[0].PasswordFile),
			filepath.Dir(c.Repositories[0].Encryption.KeyFile),
		} {
			if got != want {
				t.Errorf("%s: got secrets in %v, want %s", flags, got, want)
			}
		}
	}
}

func TestAKeywordIsQuotedInHBA(t *testing.T) {
	dir := t.TempDir()
	operator(t).Run(t.Context(), arguments(dir, "--name all --clients 10.0.3.7")...)
	want := []string{`hostssl "all" app 10.0.3.7/32 scram-sha-256`}
	if got := readSpec(t, dir).Postgres.HBA; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestListedLocales(t *testing.T) {
	const list = "en_GB.UTF-8 UTF-8\nen_GB ISO-8859-1\nen_IN UTF-8\nsr_RS@latin UTF-8\n"
	for locale, want := range map[string]bool{
		"": true, "C": true, "C.UTF-8": true, "en_GB.UTF-8": true, "en_GB.utf8": true, "en_GB": true,
		"en_IN.UTF-8": true, "sr_RS.UTF-8@latin": true,
		"en_UK.UTF-8": false, "en_GB.UFT-8": false, "en_gb.UTF-8": false, "en_GB@latin": false,
	} {
		if got := isListedLocale(locale, list); got != want {
			t.Errorf("%q: got %t, want %t", locale, got, want)
		}
	}
}

func TestAnUnknownLocaleIsAWarning(t *testing.T) {
	_, err := os.Stat(supportedLocalesFile)
	got := operator(t).Run(t.Context(), arguments(t.TempDir(), "--locale en_UK.UTF-8")...)
	if warns := strings.Contains(got.Stderr, "en_UK.UTF-8 is not in"); got.Code != 0 || warns != (err == nil) {
		t.Errorf("%+v", got)
	}
}

func TestStatementsAreDeclaredInDatabasePostgres(t *testing.T) {
	for _, name := range []string{"orders", "postgres"} {
		dir := t.TempDir()
		operator(t).Run(t.Context(), arguments(dir, "--name "+name)...)
		databases := readSpec(t, dir).Databases
		last := databases[len(databases)-1]
		isStatements := func(e spec.Extension) bool { return e.Name == "pg_stat_statements" }
		if last.Name != "postgres" || !slices.ContainsFunc(last.Extensions, isStatements) {
			t.Errorf("%s: got the databases %+v", name, databases)
		}
	}
}

func TestTooFewZonesAreReported(t *testing.T) {
	got := operator(t).Run(t.Context(), arguments(t.TempDir(), "--zones north,north,south")...)
	if got.Code != 0 || !strings.Contains(got.Stdout, "orders.hcl misses 1 item of the production checklist:\n  zones: ") {
		t.Errorf("%+v", got)
	}
}

func TestOneHostIsAClusterThatMissesTheChecklist(t *testing.T) {
	dir := t.TempDir()
	got := operator(t).Run(t.Context(), arguments(dir, "--hosts 10.0.0.11")...)
	if got.Code != 0 || !strings.Contains(got.Stdout, "orders.hcl misses ") {
		t.Fatalf("%+v", got)
	}
	if nodes := readSpec(t, dir).Nodes; len(nodes) != 1 {
		t.Errorf("got the nodes %v, want one", nodes)
	}
	if extensions := readSpec(t, dir).Databases[0].Extensions; len(extensions) > 0 {
		t.Errorf("got the extensions %v, want none without standbys", extensions)
	}
}

func TestSecretsArePrivate(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	o := operator(t)
	got := o.Run(t.Context(), arguments(dir, "--backup-env KEY -o json")...)
	o.Run(t.Context(), arguments(other, "")...)
	var r result
	ctltest.DecodeOnly(t, got.Stdout, &r)

	const passwordFile, environmentFile = "secrets/orders/app.password", "secrets/environment.yml"
	password := strings.TrimSpace(string(read(t, dir, passwordFile)))
	if len(password) < 20 || strings.Contains(string(read(t, other, passwordFile)), password) {
		t.Errorf("the password %q is not random", password)
	}
	var environment map[string]string
	readYAML(t, &environment, dir, environmentFile)
	if diff := cmp.Diff(o.Env, environment); diff != "" {
		t.Errorf("environment (-want +got):\n%s", diff)
	}
	for _, name := range []string{"secrets", "secrets/orders", passwordFile, environmentFile} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is not private: %v", name, err)
		}
	}
	public := got.Stdout + got.Stderr
	for _, name := range r.Files {
		if !strings.HasPrefix(name, "secrets/") {
			public += string(read(t, dir, name))
		}
	}
	if len(r.Files) < 10 || strings.Contains(public, password) || strings.Contains(public, "{{ c }}") {
		t.Errorf("a secret is in the output, or in one of %q", r.Files)
	}
}

func TestInvalidValuesWriteNothing(t *testing.T) {
	for flags, want := range map[string]string{
		"--name ../orders":               "--name: use at most 50 lower-case letters",
		"--name backup":                  "--name: /etc/ram/backup.key is the backup key",
		"--name=":                        "--name: a value is required",
		"--hosts a,b":                    "--hosts: two hosts cannot fail over",
		"--hosts a,b,A":                  "--hosts: A is listed twice",
		"--hosts a,Localhost,c":          "--hosts: the other hosts cannot reach Localhost",
		"--hosts 127.0.0.1,b,c":          "--hosts: the other hosts cannot reach 127.0.0.1",
		"--hosts a,b,::1":                "--hosts: the other hosts cannot reach ::1",
		"--hosts a,b,c:5432":             "--hosts: ",
		"--zones north,south":            "--zones: list one zone for each of the 3 hosts",
		"--postgres 9":                   "--postgres: ",
		"--locale en_US":                 `--locale: "en_US" is not a locale for UTF-8`,
		"--timezone Europe/Stokholm":     "--timezone: ",
		"--timezone Local":               "--timezone: ",
		"--endpoint db.example.org":      "--endpoint: list one IP address",
		"--endpoint 10.0.0.11":           `--endpoint: "10.0.0.11" already denotes node a`,
		"--memory 16":                    "--memory: 16B is too small",
		"--cpus 0":                       "--cpus: ",
		"--disk 1.5TB":                   "--disk: size",
		"--clients 10/8":                 `--clients: "10/8" is not an IP address`,
		"--backup-url /mnt/backups":      "--backup-url: ",
		"--backup-url s3://a:hunter2@b/": "--backup-url: ",
		"--backup-env KEY,A=hunter2":     "--backup-env: variable 2 of the list is not set",
		"--packages /missing":            "--packages: /missing has no file ram_*.deb",
	} {
		dir := filepath.Join(t.TempDir(), "new")
		got := operator(t).Run(t.Context(), arguments(dir, flags)...)
		if got.Code != 2 || !strings.Contains(got.Stderr, "invalid "+want) || strings.Contains(got.Stderr, "hunter2") {
			t.Errorf("%s: %+v", flags, got)
		}
		if _, err := os.Stat(dir); err == nil {
			t.Errorf("%s: the directory was created", flags)
		}
	}
}

func TestPromptsEqualFlags(t *testing.T) {
	prompted, flagged := t.TempDir(), t.TempDir()
	o := operator(t)
	o.Run(t.Context(), arguments(flagged, "--locale sv_SE.UTF-8 --timezone Asia/Tokyo --endpoint 10.0.0.10")...)

	// The memory needs three attempts, the zones are left empty, and a directory needs no credentials.
	answers := "orders\n10.0.0.11, 10.0.0.12, 10.0.0.13\n\n17\nsv_SE.UTF-8\nAsia/Tokyo\n\n16\n16GB\n500GB\n" +
		"10.0.0.0/16\n10.0.0.10\nfile:///mnt/backups\n"
	o.Input = &answers
	got := o.Run(t.Context(), "init", prompted, "--cpus", "4")
	if got.Code != 0 || strings.Count(got.Stdout, "Not valid") != 2 {
		t.Fatalf("%+v", got)
	}
	if diff := cmp.Diff(string(read(t, flagged, "orders.hcl")), string(read(t, prompted, "orders.hcl"))); diff != "" {
		t.Errorf("(-flags +prompts):\n%s", diff)
	}

	answers = "orders\n"
	got = o.Run(t.Context(), "init", t.TempDir())
	if got.Code != 1 || !strings.Contains(got.Stderr, "no value for --hosts, so nothing was written") {
		t.Errorf("at the end of the input: %+v", got)
	}
}

// regularFiles returns the paths of the regular files below dir.
func regularFiles(t *testing.T, dir string) []string {
	t.Helper()
	var paths []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func TestNoFileIsOverwritten(t *testing.T) {
	complete := t.TempDir()
	operator(t).Run(t.Context(), arguments(complete, "")...)
	names := regularFiles(t, complete)
	if len(names) == 0 {
		t.Fatal("no file was written")
	}
	for _, name := range names {
		dir := t.TempDir()
		if err := (file{name, 0o600, []byte("mine")}).create(dir); err != nil {
			t.Fatal(err)
		}
		got := operator(t).Run(t.Context(), arguments(dir, "")...)
		if got.Code != 1 || !strings.Contains(got.Stderr, name+" already exists") {
			t.Errorf("%s: %+v", name, got)
		}
		if after := regularFiles(t, dir); len(after) != 1 || string(read(t, dir, name)) != "mine" {
			t.Errorf("%s: the directory has changed: %q", name, after)
		}
	}
}

func TestAFailureRemovesTheNewFiles(t *testing.T) {
	dir := t.TempDir()
	// A link to nothing contains no conflicting file, but no directory can be created in its place.
	if err := os.Symlink("missing", filepath.Join(dir, "roles")); err != nil {
		t.Fatal(err)
	}
	got := operator(t).Run(t.Context(), arguments(dir, "")...)
	if left := regularFiles(t, dir); got.Code != 1 || !strings.Contains(got.Stderr, "could not write") || len(left) > 0 {
		t.Errorf("%+v, and these files remain: %q", got, left)
	}
}

func TestTheWorkflowInstallsTheSameRelease(t *testing.T) {
	for version, want := range map[string]string{"v1.2.0": "v1.2.0", "v1.2.0-5-g0123abc": "main", "v1.2.0-dev": "main"} {
		files, err := commonFiles(version)
		if err != nil {
			t.Fatal(err)
		}
		script := files[slices.IndexFunc(files, func(f file) bool { return f.path == "install-ramctrl.sh" })]
		if !strings.Contains(string(script.content), "\nrevision="+want+"\n") || script.mode&0o100 == 0 {
			t.Errorf("%s: mode %o:\n%s", version, script.mode, script.content)
		}
	}
}

func TestAFurtherClusterSortsAndTellsTheTimeLikeTheFirst(t *testing.T) {
	dir := t.TempDir()
	operator(t).Run(t.Context(), arguments(dir, "--locale sv_SE.UTF-8 --timezone Asia/Tokyo")...)
	for _, test := range []struct{ name, flags, want string }{
		{"staging", "", "sv_SE.UTF-8 Asia/Tokyo"},
		{"test", " --locale C.UTF-8 --timezone UTC", "C.UTF-8 UTC"},
	} {
		flags := "--name " + test.name + " --backup-url file:///mnt/" + test.name + test.flags
		if got := operator(t).Run(t.Context(), arguments(dir, flags)...); got.Code != 0 {
			t.Fatalf("%s: %+v", flags, got)
		}
		text := read(t, dir, test.name+".hcl")
		c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "spec.hcl", Text: text}}, hclspec.Options{})
		if len(diagnostics) > 0 {
			t.Fatal(diagnostics)
		}
		if got := c.Postgres.InitialLocale() + " " + c.Parameter(c.Nodes[0], "timezone"); got != test.want {
			t.Errorf("%s: got %s, want %s", flags, got, test.want)
		}
	}
}
