package gitrepo

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec/gitrepo/gittest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newMirror returns a mirror below a directory with mode 0700, like ramd's data directory.
func newMirror(t *testing.T) *Mirror {
	t.Helper()
	private := filepath.Join(gittest.TempDir(t), "state dir")
	must(t, os.Mkdir(private, 0o700))
	m, err := OpenMirror(filepath.Join(private, "git"))
	must(t, err)
	return m
}

func fetch(t *testing.T, m *Mirror, remote Remote) Commit {
	t.Helper()
	head, _, err := m.Fetch(t.Context(), remote)
	must(t, err)
	return head
}

func TestFetchFollowsABranch(t *testing.T) {
	for _, format := range []string{"sha1", "sha256"} {
		t.Run(format, func(t *testing.T) {
			origin, m := gittest.New(t, "--object-format="+format), newMirror(t)
			remote := Remote{URL: origin.URL(), Branch: "main"}
			first := origin.Commit("first")
			second := origin.Commit("second \x1b[31m")
			got := fetch(t, m, remote)
			want := Commit{ID: second, Parent: first, Author: gittest.Author, Subject: "second  [31m", Time: got.Time}
			if diff := cmp.Diff(want, got); diff != "" || got.Time.Year() < 2020 {
				t.Errorf("head at %s (-want +got):\n%s", got.Time, diff)
			}
			rewritten := origin.Commit("rewritten", "--amend")
			if got := fetch(t, m, Remote{URL: origin.URL()}); got.ID != rewritten {
				t.Errorf("the default branch is at %s after a force-push, want %s", got.ID, rewritten)
			}
			for ancestor, want := range map[string]bool{first: true, rewritten: true, second: false} {
				if got, err := m.IsAncestor(t.Context(), ancestor, rewritten); got != want || err != nil {
					t.Errorf("IsAncestor(%s) = %t, %v; want %t", ancestor, got, err, want)
				}
			}
			if _, err := m.IsAncestor(t.Context(), strings.Repeat("1", len(first)), rewritten); !errors.Is(err, ErrNotFound) {
				t.Errorf("IsAncestor of an unknown commit: %v", err)
			}
			if _, _, err := m.Fetch(t.Context(), Remote{URL: origin.URL(), Branch: "gone"}); !errors.Is(err, ErrNotFound) {
				t.Errorf("fetch of a missing branch: %v", err)
			}
			info, err := os.Stat(filepath.Join(m.dir, headRef))
			must(t, err)
			if info.Sys().(*syscall.Stat_t).Uid == 0 {
				t.Error("git ran as root")
			}
		})
	}
}

func TestFetchSelectsTheHighestTagInTheRange(t *testing.T) {
	origin, m := gittest.New(t), newMirror(t)
	commits := map[string]string{}
	for _, tag := range []string{"v1.10.0", "v1.9.0", "v1.11.0-rc.1", "v2.0.0", "nightly"} {
		commits[tag] = origin.Commit(tag)
		origin.Git("tag", "--annotate", "--message", tag, tag)
	}
	check := func(versions, want string) {
		t.Helper()
		head, tag, err := m.Fetch(t.Context(), Remote{URL: origin.URL(), Tags: versions})
		if tag != want || head.ID != commits[want] || errors.Is(err, ErrNotFound) != (want == "") {
			t.Errorf("range %q selects %q at %s, %v; want %q", versions, tag, head.ID, err, want)
		}
	}
	check("v1.*", "v1.10.0")
	check(">=1.2 <1.10", "v1.9.0")
	check("v3.*", "")
	origin.Git("tag", "--delete", "v1.10.0")
	check("v1.*", "v1.9.0")
}

func TestFetchOverHTTPS(t *testing.T) {
	origin, m := gittest.New(t), newMirror(t)
	want := origin.Commit("first")
	mux := http.NewServeMux()
	mux.Handle("/.git/", origin.Handler("s3cret"))
	mux.HandleFunc("/hangs/", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	server := httptest.NewTLSServer(mux)
	defer server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if got := fetch(t, m, Remote{URL: server.URL + "/.git", Token: []byte("s3cret\n"), CA: ca}); got.ID != want {
		t.Errorf("fetched %s, want %s", got.ID, want)
	}
	for message, remote := range map[string]Remote{
		"check the token_file":  {URL: server.URL + "/.git", Token: []byte("wrong"), CA: ca},
		"certificate":           {URL: server.URL + "/.git", Token: []byte("s3cret")},
		"did not finish within": {URL: server.URL + "/hangs", CA: ca, Timeout: 300 * time.Millisecond},
		"must begin with":       {URL: "git://127.0.0.1/x"},
		"not a valid branch":    {URL: origin.URL(), Branch: "a:b"},
	} {
		if _, _, err := m.Fetch(t.Context(), remote); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("got error %v, want %q", err, message)
		}
	}
	if left, _ := os.ReadDir(m.tmp); len(left) > 0 {
		t.Errorf("credentials were left in %v", left)
	}
}

func TestCAReplacesTheSystemCAs(t *testing.T) {
	origin, m := gittest.New(t), newMirror(t)
	origin.Commit("first")
	server := httptest.NewTLSServer(origin.Handler(""))
	defer server.Close()
	encode := func(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}) }
	system := gittest.TempDir(t) // stands in for the default that is compiled into libcurl
	must(t, os.WriteFile(filepath.Join(system, "server.pem"), encode(server.Certificate().Raw), 0o644))
	m.env = append(m.env, "GIT_SSL_CAPATH="+system)

	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, Subject: pkix.Name{CommonName: "another CA"}}
	other, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(t, err)
	_, _, err = m.Fetch(t.Context(), Remote{URL: server.URL + "/.git", CA: encode(other)})
	if err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("got error %v, want one about the server's certificate", err)
	}
	fetch(t, m, Remote{URL: server.URL + "/.git", CA: encode(server.Certificate().Raw)})
}

func TestFetchRecovers(t *testing.T) {
	origin, m := gittest.New(t), newMirror(t)
	origin.Write("random", rand.Text())
	origin.Commit("first")
	if _, _, err := m.Fetch(t.Context(), Remote{URL: origin.URL(), MaxBytes: 100}); !errors.Is(err, ErrTooLarge) {
		t.Errorf("fetch beyond the size limit: %v", err)
	}
	if size, _ := m.scan(); size != 0 {
		t.Errorf("the mirror keeps %d bytes after exceeding its limit", size)
	}
	fetch(t, m, Remote{URL: origin.URL()})
	for name, damage := range map[string]func() error{
		"a stale lock":   func() error { return os.WriteFile(filepath.Join(m.dir, headRef+".lock"), nil, 0o644) },
		"a missing HEAD": func() error { return os.Remove(filepath.Join(m.dir, "HEAD")) },
		"lost objects": func() error {
			packs, _ := filepath.Glob(filepath.Join(m.dir, "objects", "pack", "*.pack"))
			return os.Remove(packs[0])
		},
	} {
		must(t, damage())
		want := origin.Commit(name)
		if got, _, err := m.Fetch(t.Context(), Remote{URL: origin.URL()}); got.ID != want {
			t.Errorf("after %s: fetched %q, %v", name, got.ID, err)
		}
	}
}

func TestFetchRecoversFromAPowerLoss(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	origin := gittest.New(t)
	want := origin.Commit("first")
	for _, pattern := range []string{"config", "HEAD", headRef, "objects/pack/*.idx", "objects/pack/*.pack"} {
		for kind, damage := range map[string]func([]byte) []byte{
			"empty":       func([]byte) []byte { return nil },
			"zero-filled": func(content []byte) []byte { return make([]byte, len(content)) },
			"truncated":   func(content []byte) []byte { return content[:len(content)/2] },
		} {
			m := newMirror(t)
			fetch(t, m, Remote{URL: origin.URL()})
			files, err := filepath.Glob(filepath.Join(m.dir, pattern))
			must(t, err)
			content, err := os.ReadFile(files[0])
			must(t, errors.Join(err, os.Chmod(files[0], 0o600), os.WriteFile(files[0], damage(content), 0o600)))
			if got, _, err := m.Fetch(t.Context(), Remote{URL: origin.URL()}); got.ID != want {
				t.Errorf("%s is %s: fetched %q, %v", pattern, kind, got.ID, err)
			}
		}
	}
}

func TestFirstParentsOmitsMergedBranches(t *testing.T) {
	origin := gittest.New(t)
	base := origin.Commit("base")
	origin.Git("switch", "--quiet", "--create", "topic")
	origin.Commit("topic")
	origin.Git("switch", "--quiet", "main")
	origin.Commit("direct")
	origin.Git("merge", "--no-ff", "--message", "merge", "topic")
	repo, _, err := OpenLocal(t.Context(), origin.Dir)
	must(t, err)
	head, err := repo.Resolve(t.Context(), "main")
	must(t, err)
	commits, err := repo.FirstParents(t.Context(), base, head.ID)
	must(t, err)
	if len(commits) != 2 || commits[0].Subject != "direct" || commits[0].Parent != base || commits[1] != head {
		t.Errorf("got %+v, want direct and merge", commits)
	}
	for _, revision := range []string{"missing", "--all", "^main"} {
		if _, err := repo.Resolve(t.Context(), revision); !errors.Is(err, ErrNotFound) {
			t.Errorf("Resolve(%q): %v", revision, err)
		}
	}
}

func TestExportWritesStoredContentAndOmitsEscapingLinks(t *testing.T) {
	origin := gittest.New(t)
	origin.Write("clusters/a.hcl", "$Format:%H$\n")
	origin.Write(".gitattributes", "*.hcl export-subst export-ignore\n")
	outside := filepath.Join(t.TempDir(), "outside")
	must(t, os.WriteFile(outside, []byte("outside"), 0o644))
	for link, target := range map[string]string{"inside": "clusters/a.hcl", "absolute": outside, "up": "..", "indirect": "up"} {
		must(t, os.Symlink(target, filepath.Join(origin.Dir, link)))
	}
	commit := origin.Commit("first")
	origin.Write("clusters/a.hcl", "not committed")
	repo, top, err := OpenLocal(t.Context(), filepath.Join(origin.Dir, "clusters"))
	must(t, err)
	if top != origin.Dir {
		t.Errorf("the top directory is %s, want %s", top, origin.Dir)
	}
	dir := t.TempDir()
	must(t, repo.Export(t.Context(), commit, dir))
	got := map[string]string{}
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			content, _ := os.ReadFile(filepath.Join(dir, name))
			got[name] = string(content)
		}
		return err
	}))
	want := map[string]string{
		"clusters/a.hcl": "$Format:%H$\n", "inside": "$Format:%H$\n", ".gitattributes": "*.hcl export-subst export-ignore\n",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("exported files (-want +got):\n%s", diff)
	}
	if content, err := repo.ReadFile(t.Context(), commit, "clusters/a.hcl"); string(content) != want["clusters/a.hcl"] {
		t.Errorf("ReadFile = %q, %v", content, err)
	}
	for _, name := range []string{"missing", "clusters", "inside", "clusters/*"} {
		if _, err := repo.ReadFile(t.Context(), commit, name); !errors.Is(err, ErrNotFound) {
			t.Errorf("ReadFile(%s): %v", name, err)
		}
	}
}

func TestVerify(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	origin, m := gittest.New(t), newMirror(t)
	t.Setenv("GNUPGHOME", t.TempDir())
	t.Cleanup(func() { _ = exec.Command("gpgconf", "--kill", "all").Run() })
	newOpenPGPKey := func(user string) string {
		must(t, exec.Command("gpg", "--batch", "--passphrase", "", "--quick-generate-key", user, "ed25519").Run())
		key, err := exec.Command("gpg", "--armor", "--export", user).Output()
		must(t, err)
		return string(key)
	}
	signers := newOpenPGPKey("Pat <pat@example.org>")
	newOpenPGPKey("Eve <eve@example.org>")
	want := map[string]string{
		origin.Commit("unsigned"): "",
		origin.Commit("listed OpenPGP key", "--gpg-sign=pat@example.org"): "Pat <pat@example.org>",
		origin.Commit("other OpenPGP key", "--gpg-sign=eve@example.org"):  "",
	}
	sam, line := origin.NewSSHSigner("sam@example.org")
	other, _ := origin.NewSSHSigner("eve@example.org")
	want[origin.Commit("listed SSH key", sam)] = "sam@example.org"
	want[origin.Commit("other SSH key", other)] = ""
	fetch(t, m, Remote{URL: origin.URL()})
	for commit, want := range want {
		got, err := m.Verify(t.Context(), commit, []byte(signers+line))
		if got != want || errors.Is(err, ErrBadSignature) != (want == "") {
			t.Errorf("%s: signer %q, %v; want %q", origin.Git("log", "-1", "--format=%s", commit), got, err, want)
		}
	}
}

func TestMirrorIsDiscardedIfItsHeadIsUnreadable(t *testing.T) {
	origin, m := gittest.New(t), newMirror(t)
	want := origin.Commit("first")
	origin.Git("tag", "v1.0.0", "HEAD^{tree}")
	remote := Remote{URL: origin.URL(), Tags: "v1.*"}
	if head, _, err := m.Fetch(t.Context(), remote); err == nil {
		t.Fatalf("the tag of a tree has selected %+v", head)
	}
	if _, err := os.Stat(m.dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the mirror remains: %v", err)
	}
	origin.Git("tag", "v1.0.1")
	if got := fetch(t, m, remote); got.ID != want {
		t.Errorf("the next fetch has selected %s, want %s", got.ID, want)
	}
}

func TestIncompleteHomeLeavesNoCredentials(t *testing.T) {
	m := newMirror(t)
	_, err := m.home(map[string][]byte{"key": []byte("s3cret"), "no_such/file": nil})
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want the error of the file that cannot be written", err)
	}
	if left, err := os.ReadDir(m.tmp); err != nil || len(left) != 0 {
		t.Errorf("the temporary directory has %v, %v; want an empty directory", left, err)
	}
}
