package gitops

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// giteaRepo is the API path of the repository, which is private.
const giteaRepo = "/repos/ops/databases"

// giteaConfig has placeholders for the HTTP port and the SSH port. Webhooks may only reach this machine.
//
// See https://docs.gitea.com/administration/config-cheat-sheet.
const giteaConfig = `[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = %d
DOMAIN = 127.0.0.1
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_LISTEN_HOST = 127.0.0.1
SSH_PORT = %d
SSH_SERVER_HOST_KEYS = host.key
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 60000
LOG_SQL = false
[security]
INSTALL_LOCK = true
[webhook]
ALLOWED_HOST_LIST = loopback
DELIVER_TIMEOUT = 60
[actions]
ENABLED = false
[cron.update_checker]
ENABLED = false
`

// gitea is a Gitea server with one repository.
type gitea struct {
	t testing.TB
	// dir belongs to the server's user. Webhooks trust the certificates in its file ca.crt.
	dir string
	// httpURL is the root of the server, and sshURL the repository.
	httpURL, sshURL string
	password        string
	// These are the paths of a read-only SSH key, a known_hosts file, and an access token with the scope
	// write:repository.
	deployKey, knownHosts, token string
}

// startGitea starts a server, and makes its empty repository the remote "origin" of repo. It skips the test if Gitea
// cannot be installed.
func startGitea(t testing.TB, repo *gittest.Repo) *gitea {
	cluster.NeedPrograms(t, "ssh", "ssh-keygen")
	program := testenv.Provide(t, "gitea")
	if program == "" {
		t.Skip("missing: Gitea can be installed only with micromamba")
	}
	httpPort, sshPort := pgtest.FreePort(t), pgtest.FreePort(t)
	secrets := t.TempDir()
	g := &gitea{
		t: t, dir: gittest.TempDir(t), password: rand.Text(),
		httpURL:   fmt.Sprintf("http://127.0.0.1:%d", httpPort),
		sshURL:    fmt.Sprintf("ssh://git@127.0.0.1:%d/ops/databases.git", sshPort),
		deployKey: filepath.Join(secrets, "deploy.key"), knownHosts: filepath.Join(secrets, "known_hosts"),
		token: filepath.Join(secrets, "gitea.token"),
	}
	g.copyFile(program, "gitea") // the server's user may be unable to reach the cache
	g.must(os.MkdirAll(filepath.Join(g.dir, "data"), 0o755))
	g.must(os.WriteFile(filepath.Join(g.dir, "app.ini"), fmt.Appendf(nil, giteaConfig, httpPort, sshPort), 0o600))
	hostKey := g.newKey(filepath.Join(g.dir, "data", "host.key"))
	g.must(os.WriteFile(g.knownHosts, fmt.Appendf(nil, "[127.0.0.1]:%d %s\n", sshPort, hostKey), 0o644))
	g.serve()

	userKey := filepath.Join(secrets, "user.key")
	g.call("POST", "/user/repos", object{"name": "databases", "private": true, "default_branch": "main"}, nil)
	g.call("POST", "/user/keys", object{"title": "ann", "key": g.newKey(userKey)}, nil)
	g.call("POST", giteaRepo+"/keys", object{"title": "ram", "key": g.newKey(g.deployKey), "read_only": true}, nil)
	var token struct{ SHA1 string }
	g.call("POST", "/users/ops/tokens", object{"name": "ram", "scopes": []string{"write:repository"}}, &token)
	g.must(os.WriteFile(g.token, []byte(token.SHA1+"\n"), 0o600))
	repo.Git("remote", "add", "origin", g.sshURL)
	repo.Git("config", "core.sshCommand",
		fmt.Sprintf("ssh -F none -o BatchMode=yes -o IdentitiesOnly=yes -o UserKnownHostsFile='%s' -i '%s'",
			g.knownHosts, userKey))
	return g
}

// serve creates the database and the user "ops", and runs the server until the test ends. Gitea does not run as root.
func (g *gitea) serve() {
	var user *syscall.Credential
	if os.Geteuid() == 0 {
		const daemon = 1 // not "nobody", because ramd runs git as that user
		user = &syscall.Credential{Uid: daemon, Gid: daemon}
		g.must(filepath.WalkDir(g.dir, func(path string, _ fs.DirEntry, _ error) error {
			return os.Chown(path, daemon, daemon)
		}))
	}
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(g.dir, "gitea"),
			append([]string{"--config", filepath.Join(g.dir, "app.ini")}, args...)...)
		cmd.Dir, cmd.SysProcAttr = g.dir, &syscall.SysProcAttr{Credential: user}
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + g.dir, "SSL_CERT_FILE=" + filepath.Join(g.dir, "ca.crt")}
		return cmd
	}
	g.run(command("migrate"))
	g.run(command("admin", "user", "create", "--username", "ops", "--email", "ops@example.org", "--password", g.password,
		"--must-change-password=false"))
	testenv.Start(g.t, command("web"))
	testenv.Await(g.t, func() error { return g.try("GET", "/user", nil, nil) })
}

func (g *gitea) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *gitea) run(cmd *exec.Cmd) {
	g.t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		g.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// copyFile copies a file into the server's directory.
func (g *gitea) copyFile(from, name string) {
	g.t.Helper()
	g.run(exec.Command("install", "-m", "0755", from, filepath.Join(g.dir, name)))
}

// newKey writes a private SSH key to a file, and returns the public key.
func (g *gitea) newKey(file string) string {
	g.run(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", file))
	public, err := os.ReadFile(file + ".pub")
	g.must(err)
	return strings.TrimSpace(string(public))
}

// sshSource returns the attributes of a source block that fetches the repository with the deploy key.
func (g *gitea) sshSource() string {
	return fmt.Sprintf("url = %q\nssh_key_file = %q\nknown_hosts_file = %q\n", g.sshURL, g.deployKey, g.knownHosts)
}

// sshFlags returns the flags of ramd start that match sshSource, besides the URL.
func (g *gitea) sshFlags() []string {
	return []string{"--git-ssh-key-file", g.deployKey, "--git-known-hosts-file", g.knownHosts}
}

// object is the body of a request.
type object = map[string]any

// call sends a request to the API as the owner of the repository. out receives the response unless it is nil.
func (g *gitea) call(method, path string, in object, out any) {
	g.t.Helper()
	g.must(g.try(method, path, in, out))
}

func (g *gitea) try(method, path string, in object, out any) error {
	body, _ := json.Marshal(in)
	request, err := http.NewRequestWithContext(g.t.Context(), method, g.httpURL+"/api/v1"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.SetBasicAuth("ops", g.password)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	switch {
	case response.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, body)
	case err != nil || out == nil:
		return err
	}
	return json.Unmarshal(body, out)
}
