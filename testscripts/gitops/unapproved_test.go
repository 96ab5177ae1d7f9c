package gitops

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/cluster"
)

// outside has a server and files that a spec can name, and records any access to them.
type outside struct {
	dir  string
	port int
	// events is an inotify descriptor for dir.
	events      int
	connections atomic.Int32
	// passwords has those that the server has received as keys.
	passwords sync.Map
}

func newOutside(t *testing.T, dir string) *outside {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	certified := httptest.NewTLSServer(nil) // only for its certificate
	certified.Close()
	o := &outside{dir: dir}
	must(os.MkdirAll(dir, 0o755))
	for name, content := range map[string]string{
		"ca.pem":     string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certified.Certificate().Raw})),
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

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	t.Cleanup(func() { listener.Close() })
	o.port = listener.Addr().(*net.TCPAddr).Port
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			o.connections.Add(1)
			go o.requestPassword(conn, &tls.Config{Certificates: certified.TLS.Certificates})
		}
	}()
	return o
}

func (o *outside) path(name string) string { return filepath.Join(o.dir, name) }

// requestPassword acts as a PostgreSQL server with the method password, and then disconnects.
func (o *outside) requestPassword(conn net.Conn, config *tls.Config) {
	defer conn.Close()
	const sslRequestBytes = 8
	if _, err := io.CopyN(io.Discard, conn, sslRequestBytes); err != nil {
		return
	}
	if _, err := conn.Write([]byte("S")); err != nil {
		return
	}
	encrypted := tls.Server(conn, config)
	backend := pgproto3.NewBackend(encrypted, encrypted)
	if _, err := backend.ReceiveStartupMessage(); err != nil {
		return
	}
	backend.Send(&pgproto3.AuthenticationCleartextPassword{})
	if err := backend.Flush(); err != nil {
		return
	}
	message, _ := backend.Receive()
	if received, ok := message.(*pgproto3.PasswordMessage); ok {
		o.passwords.Store(received.Password, true)
	}
}

// origin returns a database block whose origin is the server.
func (o *outside) origin(passwordFile string) string {
	return fmt.Sprintf("database \"shop\" {\norigin {\nhost = \"127.0.0.1\"\nport = %d\nuser = \"migrator\"\n"+
		"password_file = %q\nca_file = %q\nreverse = false\n}\n}\n", o.port, passwordFile, o.path("ca.pem"))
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
		{effect: "database shop: origin", blocks: o.origin(g.TokenFile("a"))},
		{effect: "repository far: url", blocks: `repository "far" { url = "s3://bucket/path?endpoint=http://` + url + `" }`},
		{
			effect: "notify chat: token_file",
			blocks: fmt.Sprintf("notify \"chat\" {\nurl = \"http://%s\"\ntoken_file = %q\n}\n", url, o.path("chat.token")),
		},
		{effect: "notify page: command", blocks: fmt.Sprintf(`notify "page" { command = [%q] }`, o.path("hook"))},
		{effect: "postgres: bin_dir", binDir: o.dir},
		{effect: "shared_preload_libraries", parameters: fmt.Sprintf("shared_preload_libraries = %q", o.path("hook"))},
		// Local files need no approval of their own, but are not read while the commit awaits one for another reason.
		{
			effect: `removes "data" from protect`,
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
	// approveOrigin expects the commit to be rejected after its approval.
	approveOrigin := func(passwordFile, rejection string) {
		g.Blocks = o.origin(passwordFile)
		commit := g.Commit("log in with " + passwordFile)
		g.SyncTo(gitsync.AwaitingApproval, "database shop: origin")
		g.Ctl("source", "approve", commit, "--auto-approve")
		g.AwaitSource(gitsync.Failed, rejection)
	}

	g.Part("ram's own secrets are not sent even after an approval", func(t *testing.T) {
		symlink := filepath.Join(g.Dir("a"), "symlink")
		hardLink := filepath.Join(g.Dir("a"), "link")
		copied := filepath.Join(g.Dir("a"), "copy")
		secret, _, _ := strings.Cut(g.Token(), ".")
		for _, err := range []error{
			os.Symlink(g.TokenFile("a"), symlink), os.Link(g.TokenFile("a"), hardLink), os.WriteFile(copied, []byte(secret), 0o600),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, file := range []string{g.TokenFile("a"), symlink, hardLink, copied, filepath.Join(g.StateDir("a"), "identity.json")} {
			approveOrigin(file, file+" contains one of ram's own secrets")
		}
		if count := o.connections.Load(); count > 0 {
			t.Errorf("the server has received %d connections", count)
		}
	})
	g.Part("an approved origin receives its password", func(*testing.T) {
		approveOrigin(o.path("password"), "cannot log in to the origin")
		g.Until("the origin has the password", func() bool {
			_, received := o.passwords.Load("harmless")
			return received
		})
	})
	g.Part("a role with a password file needs no approval", func(*testing.T) {
		g.Blocks = role
		g.Sync(g.Commit("add a role"))
		g.CheckValue("SELECT count(*)::text FROM pg_authid WHERE rolname = 'app' AND rolpassword IS NOT NULL", "1")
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

	s.Cluster = o.origin(o.path("password")) +
		fmt.Sprintf("source \"git\" {\nurl = \"https://127.0.0.1:%d/specs.git\"\ntoken_file = %q\n}\n", o.port, o.path("chat.token"))
	w.write(t, s.String(), "a")
	w.awaitWatch("source: url", "database shop: origin")
	o.checkUntouched(t)
}
