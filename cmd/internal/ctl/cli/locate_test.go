package cli

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/spec/specfile"
)

func TestAddressesComeFromSpecs(t *testing.T) {
	const token = "secret.ca"
	specOf := func(name, host, rest string) string {
		return "cluster \"" + name + "\" {\npostgres { version = 15 }\nnode \"a\" { host = " + host + " }\n" +
			"node \"b\" {\nhost = \"b." + name + "\"\nports { api = 8081 }\n}\n}\n" + rest
	}
	orders, staging := specOf("orders", `"10.0.0.11"`, ""), specOf("staging", `"10.0.1.11"`, "")
	const ordersAddrs, stagingAddrs = "10.0.0.11:8080,b.orders:8081", "10.0.1.11:8080,b.staging:8081"
	type files = map[string]string
	for _, c := range []struct {
		rule           string
		files, env     files
		workDir, named string
		vars           []string
		token          string
		// tokenLink is the target of the link secrets/ann.token, which is then the token file.
		tokenLink string
		// want has the addresses, or else wantError a part of the error.
		want, wantError, wantWarning string
	}{
		{rule: "no spec", want: defaultAddr},
		{rule: "the spec of the working directory", files: files{"orders.hcl": orders}, want: ordersAddrs},
		{rule: "the spec of a parent", files: files{"orders.hcl": orders, "roles/x": ""}, workDir: "roles", want: ordersAddrs},
		{rule: "not the spec of a subdirectory", files: files{"examples/orders.hcl": orders}, want: defaultAddr},
		{rule: "not a spec above the work tree", files: files{"../orders.hcl": orders}, want: defaultAddr},
		{
			rule:  "a spec of several files",
			files: files{"orders.hcl": specOf("orders", "local.host", ""), "locals.hcl": `locals { host = "10.0.0.11" }`},
			want:  ordersAddrs,
		},
		{rule: "RAM_ADDR takes precedence", files: files{"orders.hcl": orders}, env: files{"RAM_ADDR": "db"}, named: "orders.hcl", want: "db"},
		{
			rule: "the command's spec", files: files{"orders.hcl": orders, "staging.hcl": staging},
			env: files{"RAM_CLUSTER": "orders"}, named: "staging.hcl", want: stagingAddrs,
		},
		{
			rule: "RAM_CLUSTER selects a spec", files: files{"orders.hcl": orders, "staging.hcl": staging},
			env: files{"RAM_CLUSTER": "staging"}, want: stagingAddrs,
		},
		{
			rule: "RAM_CLUSTER names no spec", files: files{"orders.hcl": orders}, env: files{"RAM_CLUSTER": "staging"},
			wantError: "no host of cluster staging",
		},
		{
			rule: "a local ramd takes precedence over the working directory", want: "10.9.9.9:8080",
			files: files{"orders.hcl": orders, "../state/shop/a/ramd.json": `{"address":"10.9.9.9:8080"}`},
		},
		{
			rule: "the command's spec follows a local ramd", named: "orders.hcl", want: "10.9.9.9:8080," + ordersAddrs,
			files: files{"orders.hcl": orders, "../state/shop/a/ramd.json": `{"address":"10.9.9.9:8080"}`},
		},
		{
			rule: "the command's variables", files: files{"orders.hcl": specOf("orders", "var.host", `variable "host" {}`)},
			named: "orders.hcl", vars: []string{"host=10.0.0.11"}, want: ordersAddrs,
		},
		{
			rule: "errors in other parts do not matter", want: ordersAddrs,
			files: files{"orders.hcl": strings.Replace(orders, "version = 15", "hba = [var.line, file(\"x\"), env(\"Y\")]", 1) +
				`variable "line" { sensitive = true }`},
		},
		{rule: "a syntax error", files: files{"orders.hcl": orders + "{"}, wantError: "check it with ramctrl validate"},
		{
			rule: "a host cannot contain a file", named: "orders.hcl", want: "b.orders:8081",
			files: files{"orders.hcl": specOf("orders", `"${file("secrets/key")}.example.org"`, ""), "secrets/key": "stolen"},
		},
		{
			rule: "a host cannot contain the environment", env: files{"SPEC_A": "stolen"}, named: "orders.hcl", want: "b.orders:8081",
			files: files{"orders.hcl": specOf("orders", `"${env("SPEC_A")}.example.org"`, "")},
		},
		{
			rule: "a token that cannot verify a host", files: files{"orders.hcl": specOf("orders", `"127.0.0.2"`, "")}, token: "secret",
			want: defaultAddr, wantWarning: "hosts in the spec are not used",
		},
		{
			rule: "a token file that Git ignores", files: files{"orders.hcl": orders, "secrets/real": token}, tokenLink: "real",
			want: ordersAddrs,
		},
		{
			rule: "a token file from a commit", files: files{"orders.hcl": orders, "secrets/x": "", "README": token}, tokenLink: "../README",
			wantError: "Git tracks the token file",
		},
		{
			rule: "the ramd beside the token file", want: "10.9.9.9:8080",
			files: files{"orders.hcl": orders, "secrets/ramd.json": `{"address":"10.9.9.9:8080"}`},
		},
		{
			rule: "not a ramd from a commit", want: defaultAddr, token: "secret",
			files: files{".gitignore": "", "secrets/ramd.json": `{"address":"10.9.9.9:8080"}`},
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			if statedir.Only(statedir.System, "") != "" {
				t.Skip("optional: a ramd runs on this machine")
			}
			dir := filepath.Join(t.TempDir(), "databases")
			must(exec.Command("git", "init", "--quiet", dir).Run())
			must(os.WriteFile(filepath.Join(dir, ".gitignore"), []byte("/secrets/"), 0o644))
			for name, text := range c.files {
				must(os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
				must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
			}
			must(exec.Command("git", "-C", dir, "add", ".").Run())
			var stderr strings.Builder
			lookup := func(name string) (string, bool) { v, ok := c.env[name]; return v, ok }
			a := New(System{
				WorkDir: filepath.Join(dir, c.workDir), StateDir: filepath.Join(dir, "..", "state"), Stderr: &stderr, LookupEnv: lookup,
			})
			a.tokenFile = filepath.Join(dir, "secrets", "ann.token")
			if c.tokenLink != "" {
				must(os.Symlink(c.tokenLink, a.tokenFile))
			}
			if c.named != "" {
				a.UseSpec(filepath.Join(dir, c.named), specfile.Options{Vars: c.vars, LookupEnv: lookup})
			}
			addrs, err := a.addrs(cmp.Or(c.token, token))
			if got := strings.Join(addrs, ","); got != c.want {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
			if c.wantError != "" && !strings.Contains(fmt.Sprint(err), c.wantError) {
				t.Errorf("got the error %v, want %q", err, c.wantError)
			}
			if !strings.Contains(stderr.String(), c.wantWarning) {
				t.Errorf("got the warning %q, want %q", &stderr, c.wantWarning)
			}
		})
	}
}
