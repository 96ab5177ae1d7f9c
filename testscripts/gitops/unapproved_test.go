package gitops

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// outside has a server and files that a spec can name, and records any access to them.
type outside struct {
	dir  string
	port int
	// events is an inotify descriptor for dir.
	events      int
	connections atomic.Int32
	// credentials has the Authorization headers that the server has received as keys.
	credentials sync.Map
}

func newOutside(t *testing.T, dir string) *outside {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	o := &outside{dir: dir}
	must(os.MkdirAll(dir, 0o755))
	for name, content := range map[string]string{
		"password":   "harmless",
		"chat.token": "harmless",
	} {
		must(os.WriteFile(o.path(name), []byte(content), 0o600))
	}
	for _, program := range []string{"postgres", "pg_config", "hook"} {
		must(testenv.WriteProgram(o.path(program), []byte("#!/bin/sh\nexit 1\n")))
	}
	var err error
	o.events, err = unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	must(err)
	t.Cleanup(func() { unix.Close(o.events) })
	_, err = unix.InotifyAddWatch(o.events, dir, unix.IN_OPEN|unix.IN_CREATE)
	must(err)

	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		o.credentials.Store(r.Header.Get("Authorization"), true)
	}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			o.connections.Add(1)
		}
	}
	server.Start()
	t.Cleanup(server.Close)
	o.port = server.Listener.Addr().(*net.TCPAddr).Port
	return o
}

func (o *outside) path(name string) string { return filepath.Join(o.dir, name) }

// receiver returns a notify block that sends a token to the server.
func (o *outside) receiver(tokenFile string) string {
	return fmt.Sprintf("notify \"chat\" {\nurl = \"http://127.0.0.1:%d\"\ntoken_file = %q\n}\n", o.port, tokenFile)
}

// checkUntouched checks that nothing was accessed since the last call.
func (o *outside) checkUntouched(t *testing.T) {
	t.Helper()
	if count := o.connections.Swap(0); count > 0 {
		t.Errorf("the server has received %d connections", count)
	}
	events := make([]byte, 1<<16)
	if n, _ := unix.Read(o.events, events); n > 0 {
		names := strings.FieldsFunc(string(events[:n]), func(r rune) bool { return r <= ' ' || r > '~' })
		t.Errorf("files were opened or created: %q", slices.Compact(names))
	}
}

func TestAnUnapprovedCommitDoesNotActOnTheOutside(t *testing.T) {
	t.Parallel()
	base := cluster.Spec{Nodes: []string{"a"}}
	g := &cluster.GitCluster{Cluster: cluster.New(t, ""), Repo: gittest.New(t), Spec: base}
	g.Source = fmt.Sprintf("url = %q\ninterval = \"1h\"\n", g.Repo.URL())
	first := g.Commit("create the cluster")
	g.SetFlags("a", "--git-url", g.Repo.URL(), "--git-path", cluster.GitSpecDir)
	g.Start("a")
	g.AwaitFormed()
	g.AwaitCommit(first)
	o := newOutside(t, g.Dir("outside"))
	url := fmt.Sprintf("127.0.0.1:%d", o.port)
	role := fmt.Sprintf("role \"app\" {\nlogin = true\npassword_file = %q\n}\n", o.path("password"))

	for _, c := range []struct{ effect, blocks, parameters, binDir string }{
		{effect: "adds repository.far", blocks: `repository "far" { url = "s3://bucket/path?endpoint=http://` + url + `" }`},
		{effect: "adds notify.chat", blocks: o.receiver(o.path("chat.token"))},
		{effect: "adds notify.page", blocks: fmt.Sprintf(`notify "page" { command = [%q] }`, o.path("hook"))},
		{effect: "postgres.bin_dir", binDir: o.dir},
		{effect: "shared_preload_libraries", parameters: fmt.Sprintf("shared_preload_libraries = %q", o.path("hook"))},
		// A password file needs no approval of its own, but is not read while the commit awaits one for another reason.
		{
			effect: "changes protect",
			blocks: fmt.Sprintf("protect = []\n%srepository \"near\" { url = \"file://%s\" }\narchive { repository = \"near\" }\n",
				role, o.path("backups")),
		},
	} {
		g.Part(c.effect, func(t *testing.T) {
			g.Blocks, g.Spec.Parameters, g.Spec.BinDir = c.blocks+"\n", c.parameters, c.binDir
			g.Commit("name something outside")
			g.SyncTo(gitsync.AwaitingApproval, c.effect)
			g.CtlOK("source", "status") // an approver's view checks the hosts again
			o.checkUntouched(t)
		})
	}
	g.Spec = base
	approveReceiver := func(tokenFile string) (commit string) {
		g.Blocks = o.receiver(tokenFile)
		commit = g.Commit("log in with " + tokenFile)
		g.SyncTo(gitsync.AwaitingApproval, "adds notify.chat")
		g.Ctl("source", "approve", commit, "--auto-approve")
		return commit
	}

	g.Part("ram's own secrets are not sent even after an approval", func(t *testing.T) {
		symlink := filepath.Join(g.Dir("a"), "symlink.token")
		hardLink := filepath.Join(g.Dir("a"), "link.token")
		copied := filepath.Join(g.Dir("a"), "copy.token")
		identity := filepath.Join(g.Dir("a"), "identity.token")
		secret, _, _ := strings.Cut(g.Token(), ".")
		for _, err := range []error{
			os.Symlink(g.TokenFile("a"), symlink), os.Link(g.TokenFile("a"), hardLink), os.WriteFile(copied, []byte(secret), 0o600),
			os.Link(filepath.Join(g.StateDir("a"), "identity.json"), identity),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, file := range []string{g.TokenFile("a"), symlink} {
			approveReceiver(file)
			g.AwaitSource(gitsync.Failed, "admin.token cannot be sent to a server")
		}
		for _, file := range []string{hardLink, copied, identity} {
			approveReceiver(file)
			g.AwaitSource(gitsync.Failed, file+" contains one of ram's own secrets")
		}
		if count := o.connections.Load(); count > 0 {
			t.Errorf("the server has received %d connections", count)
		}
	})
	g.Part("an approved receiver gets its token", func(*testing.T) {
		g.AwaitCommit(approveReceiver(o.path("chat.token")))
		g.CtlOK("tools", "notify", "test")
		g.Until("the server has the token", func() bool {
			_, received := o.credentials.Load("Bearer harmless")
			return received
		})
	})
	checkRoutine(g, role)
}

// checkRoutine adds a service with the block of its role app, and then commits changes that must wait.
func checkRoutine(g *cluster.GitCluster, role string) {
	others := g.Blocks + role
	kept := "" // the contents of the database that later parts keep
	declare := func(contents string) {
		g.Blocks = others + "database \"shop\" {\nowner = \"app\"\nschema \"sales\" {}\nextension \"citext\" {}\n" +
			"grant {\nrole = \"public\"\non = \"database\"\nprivileges = []\n}\n" +
			"grant {\nrole = \"public\"\non = \"tables\"\nschema = \"sales\"\nprivileges = [\"select\"]\n}\n" +
			kept + contents + "\n}\n"
	}
	const hba = "hba = [\"hostssl shop app 10.1.0.0/16 scram-sha-256\"]\n"
	g.Part("a new service and its tuning need no approval", func(*testing.T) {
		g.Spec.Postgres = hba
		declare("")
		g.Sync(g.Commit("add a service"))
		g.CheckValue("SELECT count(*)::text FROM pg_authid WHERE rolname = 'app' AND rolpassword IS NOT NULL", "1")
		declare(`parameters = { work_mem = "16MB" }`)
		g.Sync(g.Commit("tune it"))
	})
	g.Part("logging, a new schema and a trusted extension need no approval", func(t *testing.T) {
		g.Spec.Parameters = "log_connections = true\nlog_statement = \"ddl\"\nlog_line_prefix = \"%m %a \""
		kept = "parameters = { work_mem = \"16MB\" }\nschema \"audit\" { owner = \"app\" }\nextension \"pg_trgm\" {}\n"
		declare("")
		g.Sync(g.Commit("log more, and add a schema and an extension"))
		g.CheckValue("SHOW log_statement", "ddl")
		g.ExecIn("a", "shop", "CREATE TABLE audit.searches AS SELECT public.similarity('ram', 'ram')")
	})
	g.Part("the change of the effective value decides", func(t *testing.T) {
		const locks = "max_locks_per_transaction = 128"
		g.Spec.Node = map[string]string{"a": `parameters = { shared_buffers = "256MB" }`}
		g.Spec.Parameters = locks
		g.Sync(g.Commit("raise two values"))

		g.Spec.Node = map[string]string{"a": `parameters = { shared_buffers = "16MB" }`}
		g.Commit("mistype shared_buffers")
		g.SyncTo(gitsync.AwaitingApproval, "lowers node.a.parameters.shared_buffers to less than half")
		g.CheckValue("SHOW shared_buffers", "256MB")

		g.Spec.Node = map[string]string{"a": `parameters = { shared_buffers = "256MB" }`}
		g.Spec.Parameters = ""
		removal := g.Commit("remove max_locks_per_transaction")
		g.SyncTo(gitsync.AwaitingApproval, "removes postgres.parameters.max_locks_per_transaction, which lowers its value")
		g.CheckValue("SHOW max_locks_per_transaction", "128")
		g.CtlOK("source", "approve", removal[:7], "--auto-approve")
		g.AwaitCommit(removal)
		cluster.CheckContains(t, g.CtlOK("events", "audit"), "(commit "+removal+")")
	})
	g.Part("other changes wait with their reasons", func(*testing.T) {
		g.Exec("a", "CREATE ROLE legacy")
		g.ExecIn("a", "shop", "CREATE SCHEMA archive")
		g.ExecIn("a", "shop", "CREATE TABLE public.keyless (n int); CREATE EXTENSION dblink SCHEMA public")
		for reason, c := range map[string]struct{ postgres, parameters, contents, blocks string }{
			"changes postgres.ident":                    {postgres: `ident = ["admins ann postgres"]`},
			"parameters.autovacuum":                     {parameters: "autovacuum = false"},
			"adds database.shop.publication.p":          {contents: `publication "p" { all_tables = true }`},
			"database.shop.schema.archive.owner":        {contents: `schema "archive" { owner = "app" }`},
			"role legacy, which already exists":         {blocks: `role "legacy" {}`},
			"database postgres, which already exists":   {blocks: `database "postgres" {}`},
			"causes a warning: role bi can log in only": {blocks: `role "bi" { login = true }`},
			"changes database.shop.grant": {
				contents: "grant {\nrole = \"app\"\non = \"functions\"\nschema = \"public\"\n" +
					"objects = [\"dblink_connect_u(text)\"]\nprivileges = [\"execute\"]\n}",
			},
		} {
			g.Spec.Postgres = hba + c.postgres + "\n"
			g.Spec.Parameters = c.parameters
			declare(c.contents)
			g.Blocks += c.blocks + "\n"
			g.Commit("make a mistake")
			g.SyncTo(gitsync.AwaitingApproval, reason)
		}
	})
}

func TestAnUnapprovedEditDoesNotActOnTheOutside(t *testing.T) {
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a"}}
	w := watched{Cluster: cluster.New(t, s.String())}
	w.copies = map[string]specCopy{"a": plainFile{w.SpecFile("a")}}
	w.write(t, s.String(), "a")
	w.start("a")
	w.AwaitFormed()
	w.awaitRevision(1)
	o := newOutside(t, w.Dir("outside"))

	s.Cluster = o.receiver(o.path("chat.token")) +
		fmt.Sprintf("source \"git\" {\nurl = \"https://127.0.0.1:%d/specs.git\"\ntoken_file = %q\n}\n", o.port, o.path("chat.token"))
	w.write(t, s.String(), "a")
	w.awaitWatch("adds source", "adds notify.chat")
	o.checkUntouched(t)
}
