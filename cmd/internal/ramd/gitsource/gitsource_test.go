package gitsource

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/spec/hostfile"
)

// fixture is a repository, and the source state of a cluster that accepts every valid commit.
type fixture struct {
	*gittest.Repo
	t     *testing.T
	rules spec.Source
	from  state.Source
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{Repo: gittest.New(t), t: t, rules: spec.NewSource()}
	f.rules.URL, f.rules.Path = f.URL(), "orders"
	return f
}

// writeSpec writes a spec into dir. Its work_mem is the variable mem, and source is added to its source block.
func (f *fixture) writeSpec(dir, source string) {
	f.Write(dir+"/cluster.hcl", fmt.Sprintf(`variable "mem" { default = "1MB" }
variable "env" { default = "none" }
cluster "orders" {
  source "git" {
    url = %q
    %s
  }
  postgres {
    version    = 17
    parameters = { work_mem = var.mem }
  }
  node "a" { host = "10.0.0.1" }
}
`, f.URL(), source))
}

// read inspects the head as a new leader does, with an empty mirror.
func (f *fixture) read() gitsync.Candidate {
	f.t.Helper()
	c, err := Reader{Dir: filepath.Join(gittest.TempDir(f.t), "git")}.read(f.t.Context(), f.rules, f.from, gitsync.Candidate{})
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

func (f *fixture) accept() gitsync.Candidate {
	f.t.Helper()
	c := f.read()
	if c.Invalid != "" {
		f.t.Fatalf("commit %q is invalid: %s", c.Commit.Subject, c.Invalid)
	}
	f.rules, f.from = *c.Spec.Source, state.Source{Applied: c.Commit, Signers: c.Signers}
	return c
}

func (f *fixture) wantInvalid(reason string) {
	f.t.Helper()
	if c := f.read(); !strings.Contains(c.Invalid, reason) || c.Spec != nil {
		f.t.Errorf("commit %q is invalid because %q, want %q", c.Commit.Subject, c.Invalid, reason)
	}
}

func TestACommitIsEvaluatedWithItsOwnPathAndVarFiles(t *testing.T) {
	f := newFixture(t)
	wantMem := func(want string) {
		t.Helper()
		f.Commit(want)
		if got := f.accept().Spec.Postgres.Parameters["work_mem"]; got != want {
			t.Errorf("work_mem is %s, want %s", got, want)
		}
	}
	f.Write("env/a.vars", `mem = "2MB"`)
	f.writeSpec("orders", "path = \"orders\"\nvar_files = [\"env/a.vars\"]")
	wantMem("2MB")

	f.Git("rm", "--quiet", "env/a.vars") // a file is replaced in one commit
	f.Write("env/b.vars", "mem = \"3MB\"\nenv = \"b\"")
	f.writeSpec("orders", "path = \"orders\"\nvar_files = [\"env/b.vars\"]")
	wantMem("3MB")

	f.writeSpec("orders", "path = \"orders\"\nvar_files = [\"env/${var.env}.vars\"]") // the current list applies
	wantMem("3MB")

	f.Write("env/c.vars", `mem = "4MB"`)
	f.writeSpec("orders", `path = "moved"`)
	f.writeSpec("moved", "path = \"moved\"\nvar_files = [\"env/c.vars\"]")
	wantMem("4MB")

	f.Write("moved/cluster.hcl", "cluster {")
	f.Commit("syntax error")
	f.wantInvalid("the spec is not valid: moved/cluster.hcl:1")
	f.Git("mv", "moved/cluster.hcl", "moved/a\x1b[1mb.hcl")
	f.Commit("a file name with a control character")
	f.wantInvalid("moved/a [1mb.hcl:1")
	f.Git("rm", "--quiet", "-r", "moved")
	f.Commit("deleted")
	f.wantInvalid("the path moved does not exist")
}

func TestSignaturesAreCheckedAgainstThePreviousCommitsSigners(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixture(t)
	ann, annLine := f.NewSSHSigner("ann")
	bob, bobLine := f.NewSSHSigner("bob")
	const signed = "path = \"orders\"\nallowed_signers = \"signers\""
	reset := func() { f.Git("reset", "--quiet", "--hard", f.from.Applied.ID) }

	f.writeSpec("orders", signed)
	f.Write("signers", annLine)
	f.Commit("the first commit is not signed")
	f.wantInvalid("not signed")
	first := f.Commit("first", ann)
	if c := f.accept(); c.Commit.Signer != "ann" {
		t.Errorf("the signer is %q", c.Commit.Signer)
	}

	f.Write("signers", annLine+bobLine)
	f.Commit("bob adds himself", bob)
	f.wantInvalid("its key is not listed")
	reset()

	f.writeSpec("orders", `path = "orders"`)
	f.Commit("turns the check off")
	f.wantInvalid("not signed")
	reset()

	unsigned := f.Commit("unsigned")
	f.Commit("signed on top of it", ann)
	f.wantInvalid("commit " + unsigned[:10])
	reset()

	f.Git("rm", "--quiet", "signers")
	f.Commit("would lock everyone out", ann)
	f.wantInvalid("missing or empty")
	reset()

	f.Write("signers", bobLine)
	f.Commit("ann hands over to bob", ann)
	f.Git("switch", "--quiet", "--create", "topic")
	f.Commit("an unsigned commit on a merged branch")
	f.Git("switch", "--quiet", "main")
	f.Git("merge", "--no-ff", bob, "--message", "merge", "topic")
	if c := f.accept(); c.Commit.Signer != "bob" || c.Rewritten {
		t.Errorf("after the handover: %+v", c)
	}

	// Ann's key is retired. It is still listed in the first parent of these commits, but not in the applied commit.
	f.Git("reset", "--quiet", "--hard", first)
	f.Git("merge", "--no-ff", ann, "--message", "merge into an old commit", f.from.Applied.ID)
	f.wantInvalid("its key is not listed")
	f.Git("reset", "--quiet", "--hard", first)
	f.Commit("bob's branch from before the handover", bob)
	f.Git("merge", "--no-ff", ann, "--message", "merge into bob's branch", f.from.Applied.ID)
	f.wantInvalid("its key is not listed")
	f.Git("commit", "--amend", "--no-edit", bob)
	if c := f.read(); c.Invalid != "" || c.Rewritten {
		t.Errorf("bob's merge into his branch: %+v", c)
	}
	f.Git("reset", "--quiet", "--hard", first)
	f.Commit("force-push", ann)
	f.wantInvalid("its key is not listed")
	f.Commit("force-push by bob", "--amend", bob)
	if c := f.read(); c.Invalid != "" || !c.Rewritten {
		t.Errorf("a signed force-push: %+v", c)
	}
}

func TestOnlyTokenFilesAreSentToARemote(t *testing.T) {
	dir := t.TempDir()
	for name, allowed := range map[string]bool{"git.token": true, "admin.token": false, "orders.key": false} {
		file, link := filepath.Join(dir, name), filepath.Join(dir, name+".link.token")
		if err := os.WriteFile(file, []byte("secret\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(file, link); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{file, link} {
			remote, err := Reader{Host: hostfile.Host{StateDir: dir}}.remote(spec.Source{TokenFile: path})
			if (err == nil) != allowed || (string(remote.Token) == "secret") != allowed {
				t.Errorf("%s: token %q, %v", path, remote.Token, err)
			}
		}
	}
}

func TestWebhookAuthentication(t *testing.T) {
	// The secret, payload and signature are the test vector in GitHub's documentation.
	const secret, payload = "It's a Secret to Everybody", "Hello, World!"
	const signature = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
	for _, c := range []struct {
		header, value, body, secret string
		want                        bool
	}{
		{"X-Hub-Signature-256", "sha256=" + signature, payload, secret, true},
		{"X-Gitea-Signature", signature, payload, secret, true},
		{"X-Gitlab-Token", secret, payload, secret, true},
		{"X-Hub-Signature-256", "sha256=" + signature, "another payload", secret, false},
		{"X-Gitea-Signature", signature, payload, "another secret", false},
		{"X-Gitlab-Token", "another secret", payload, secret, false},
		{"X-Gitlab-Token", "", payload, secret, false},
		{"X-Gitlab-Token", "", payload, "", false},
	} {
		r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(c.body))
		r.Header.Set(c.header, c.value)
		if got := authentic(r, []byte(c.secret)); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestACommitReadsOnlyVariablesWithThePrefix(t *testing.T) {
	t.Setenv("SPEC_DIR", "orders")
	t.Setenv("OTHER_DIR", "orders")
	f := newFixture(t)
	f.writeSpec("orders", `path = env("SPEC_DIR")`)
	f.Commit("with the prefix")
	f.accept()
	for _, call := range []string{`env("OTHER_DIR")`, `env("OTHER_DIR", "orders")`} {
		f.writeSpec("orders", "path = "+call)
		f.Commit(call)
		f.wantInvalid("begin with SPEC_")
	}
}
