package interfaces

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// workstation has a Git repository with specs, and a token, but no other configuration.
type workstation struct {
	t   *testing.T
	c   *cluster.Cluster
	dir string
	env []string
}

func (w workstation) with(env ...string) workstation {
	w.env = append(w.env[:len(w.env):len(w.env)], env...)
	return w
}

// expect runs ramctrl, and checks its exit code and that its output has all texts.
func (w workstation) expect(code int, texts []string, args ...string) cluster.Result {
	w.t.Helper()
	r := w.c.CtlIn(w.dir, w.env, args...)
	if r.Code != code {
		w.t.Fatalf("ramctrl %q: want exit code %d, got %s", args, code, r)
	}
	for _, text := range texts {
		if !strings.Contains(r.Stdout+r.Stderr, text) {
			w.t.Errorf("ramctrl %q: want %q, got %s", args, text, r)
		}
	}
	return r
}

func (w workstation) git(args ...string) {
	w.t.Helper()
	if out, err := exec.Command("git", append([]string{"-C", w.dir}, args...)...).CombinedOutput(); err != nil {
		w.t.Fatalf("git %q: %v\n%s", args, err, out)
	}
}

// checkClone uses the cluster from a repository that also has the spec of another one, whose host is hostile.
func checkClone(t *testing.T, c *cluster.Cluster, base cluster.Spec) {
	var requests atomic.Int32
	impostor := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer impostor.Close()
	_, impostorPort, _ := strings.Cut(impostor.Listener.Addr().String(), ":")

	home := t.TempDir()
	dir := filepath.Join(home, "databases")
	tokenFile := filepath.Join(dir, "secrets", "ann.token")
	if err := os.MkdirAll(filepath.Dir(tokenFile), 0o700); err != nil {
		t.Fatal(err)
	}
	w := workstation{t, c, dir, []string{"HOME=" + home, "XDG_CONFIG_HOME=", "RAM_TOKEN_FILE=" + tokenFile}}
	writeSpec := func(s cluster.Spec) { cluster.WriteFile(t, filepath.Join(dir, "orders.hcl"), c.Text(s.String())) }
	w.git("init", "--quiet")
	writeSpec(base)
	cluster.WriteFile(t, filepath.Join(dir, "hostile.hcl"), fmt.Sprintf(
		"cluster \"hostile\" {\npostgres { version = 15 }\nnode \"a\" {\nhost = \"127.0.0.1\"\nports { api = %s }\n}\n}\n", impostorPort))
	cluster.WriteFile(t, tokenFile, c.CtlOK("secrets", "token", "create", "ann", "--role", "admin"))
	// A ca.crt beside the token is not trusted, because a commit can supply it.
	cluster.WriteFile(t, filepath.Join(dir, "secrets", "ca.crt"), "the CA of another cluster")

	// A command finds the hosts in its own spec, or else selects among the directory's specs by the token.
	w.expect(0, nil, "plan", "orders.hcl")
	w.expect(0, []string{"Cluster " + cluster.Name}, "status")
	inSubdirectory := w
	inSubdirectory.dir = filepath.Join(dir, "secrets")
	inSubdirectory.expect(0, nil, "nodes")
	outside := w
	outside.dir = home
	outside.expect(1, []string{"run ramctrl in the directory of the cluster's spec"}, "status")
	w.expect(2, []string{"specify the node"}, "nodes", "reserve")

	unverified := []string{"could not reach any ramd of this cluster", impostorPort}
	w.expect(1, unverified, "plan", "hostile.hcl")
	w.with("RAM_CLUSTER=hostile").expect(1, unverified, "status")
	if n := requests.Load(); n > 0 {
		t.Errorf("the host of the other spec received %d requests", n)
	}

	uri := strings.TrimSpace(w.expect(0, []string{"sslmode=verify-full", "sslrootcert=" + filepath.Join(home, ".config", "ram")},
		"connect", "dsn", "--user", "postgres").Stdout)
	if got := psql(t, c, uri); got != "f" {
		t.Errorf("pg_is_in_recovery is %s with %s", got, uri)
	}

	viewer := strings.TrimSpace(c.CtlOK("secrets", "token", "create", "bob", "--role", "viewer"))
	w.with("RAM_TOKEN="+viewer).expect(0, []string{uri}, "connect", "dsn", "--user", "postgres")
	w.with("RAM_TOKEN="+viewer).expect(1, []string{"ramctrl connect dsn --user ROLE"}, "connect", "psql")

	// The superuser is admitted from the loopback addresses, so a line must take the place of another machine.
	withHBA := func(lines string) cluster.Spec {
		s := base
		s.Postgres += fmt.Sprintf("hba_first = true\nhba = [%s%q]\n", lines, "host all postgres 127.0.0.1/32 reject")
		return s
	}
	writeSpec(withHBA(""))
	w.expect(0, nil, "apply", "orders.hcl", "--auto-approve")
	query := []string{"connect", "psql", "--", "-Atc", "SELECT 'ssl ' || ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"}
	rejected := w.expect(1, []string{"do not admit the superuser postgres", "ssh -t "}, query...)
	advised := regexp.MustCompile(`"hostssl .*"`).FindString(rejected.Stderr)
	writeSpec(withHBA(advised + ", "))
	w.expect(0, nil, "apply", "orders.hcl", "--auto-approve")
	w.expect(0, []string{"ssl true"}, query...)

	writeSpec(base)
	w.expect(0, nil, "apply", "orders.hcl", "--auto-approve")
	w.git("add", "secrets/ann.token")
	w.expect(1, []string{"Git tracks the token file"}, "plan", "orders.hcl")
}
