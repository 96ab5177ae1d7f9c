// Package gittest creates Git repositories for tests.
package gittest

import (
	"net/http"
	"net/http/cgi"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Author is the author of all commits.
const Author = "Ann Author <ann@example.org>"

// Repo is a repository with a work tree, on the branch main. Every user can read it.
type Repo struct {
	t   testing.TB
	Dir string
}

// TempDir returns a temporary directory that every user can enter.
func TempDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "git")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// New creates an empty repository. The arguments are passed to git init.
func New(t testing.TB, args ...string) *Repo {
	t.Helper()
	r := &Repo{t: t, Dir: TempDir(t)}
	r.Git(append([]string{"init", "--quiet", "--initial-branch=main", "--shared=all"}, args...)...)
	r.Git("config", "user.name", "Ann Author")
	r.Git("config", "user.email", "ann@example.org")
	return r
}

// URL returns the file URL of the repository.
func (r *Repo) URL() string { return "file://" + r.Dir }

// Git runs git in the work tree and returns its output without surrounding space.
func (r *Repo) Git(args ...string) string {
	r.t.Helper()
	return run(r.t, r.Dir, "git", args...)
}

func run(t testing.TB, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GIT_CONFIG_NOSYSTEM=1", "GIT_CONFIG_GLOBAL=/dev/null")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

// Write writes a file in the work tree.
func (r *Repo) Write(name, content string) {
	r.t.Helper()
	path := filepath.Join(r.Dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		r.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		r.t.Fatal(err)
	}
}

// Commit commits the work tree and returns the ID of the commit. The arguments are passed to git commit.
func (r *Repo) Commit(subject string, args ...string) string {
	r.t.Helper()
	r.Git("add", "--all")
	r.Git(append([]string{"commit", "--quiet", "--allow-empty", "--message", subject}, args...)...)
	return r.Git("rev-parse", "HEAD")
}

// NewSSHSigner creates an SSH key. It returns the argument that makes Commit sign with the key, and the key's line for
// an allowed signers file.
func (r *Repo) NewSSHSigner(principal string) (sign, line string) {
	r.t.Helper()
	key := filepath.Join(r.t.TempDir(), "key")
	run(r.t, r.Dir, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", key)
	r.Git("config", "gpg.format", "ssh")
	return "--gpg-sign=" + key, principal + " " + run(r.t, r.Dir, "ssh-keygen", "-y", "-f", key) + "\n"
}

// Handler serves the repository at the path /.git with Git's smart HTTP protocol, to clients whose password is token.
func (r *Repo) Handler(token string) http.Handler {
	backend := &cgi.Handler{
		Path: filepath.Join(r.Git("--exec-path"), "git-http-backend"),
		Env:  []string{"GIT_PROJECT_ROOT=" + r.Dir, "GIT_HTTP_EXPORT_ALL=1"},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if _, password, _ := request.BasicAuth(); password != token {
			w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		backend.ServeHTTP(w, request)
	})
}
