package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
)

func TestLocalRamdIsDiscovered(t *testing.T) {
	parent := t.TempDir()
	run := func(node, running string) string {
		dir := filepath.Join(parent, "orders", node)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		for path, text := range map[string]string{statedir.RunningPath(dir): running, filepath.Join(dir, statedir.AdminToken): "token-" + node} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return filepath.Join(dir, statedir.AdminToken)
	}
	env := map[string]string{}
	a := App{Sys: System{StateDir: parent, LookupEnv: func(name string) (string, bool) { v, ok := env[name]; return v, ok }}}
	check := func(rule, wantToken, wantAddr string) {
		t.Helper()
		token, err := a.token()
		if token != wantToken || (err != nil) != (wantToken == "") {
			t.Errorf("%s: token %q, %v", rule, token, err)
		}
		if addrs, err := a.addrs(token); strings.Join(addrs, ",") != wantAddr {
			t.Errorf("%s: addresses %s, %v", rule, addrs, err)
		}
	}
	check("no ramd", "", defaultAddr)
	run("a", `{"pid":1,"address":"10.0.0.11:8080","node":"a","cluster":"orders"}`)
	check("one ramd", "token-a", "10.0.0.11:8080")
	env["RAM_TOKEN_FILE"] = filepath.Join(t.TempDir(), "viewer.token")
	if err := os.WriteFile(env["RAM_TOKEN_FILE"], []byte("viewer"), 0o600); err != nil {
		t.Fatal(err)
	}
	check("one ramd and a token file elsewhere", "viewer", "10.0.0.11:8080")
	clear(env)
	env["RAM_TOKEN"] = "viewer"
	check("one ramd and a token", "viewer", "10.0.0.11:8080")
	clear(env)
	other := run("b", " ")
	check("a second ramd that has stopped", "token-a", "10.0.0.11:8080")
	run("b", `{"address":"10.0.0.12:8080"}`)
	check("two ramds", "", defaultAddr)
	env["RAM_TOKEN_FILE"] = other
	check("two ramds and a token file", "token-b", "10.0.0.12:8080")
	env["RAM_ADDR"] = "db-3"
	check("two ramds, a token file and an address", "token-b", "db-3")
}
