package notifier

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// sender returns a Sender for a host that allows the commands. URL files are in dir.
func sender(t *testing.T, commands string) (s Sender, dir string) {
	t.Helper()
	dir = t.TempDir()
	file := filepath.Join(dir, "host.hcl")
	if err := os.WriteFile(file, []byte("commands = ["+commands+"]"), 0o644); err != nil {
		t.Fatal(err)
	}
	return Sender{Transport: transport.NewExternal(), Host: hostfile.New(file, dir), User: func() (sysuser.User, error) { return sysuser.LookUp("") }}, dir
}

func send(t *testing.T, s Sender, n spec.Notify) (string, error) {
	t.Helper()
	return s.Send(t.Context(), n, notify.Test("orders", n, "ann"))
}

const secretPath = "/services/T0AAAAAAA/B0AAAAAAA/x1x2x3x4x5x6x7x8x9x0x1x2"

// Viewers see the error in the status, and operators see the response. Neither may learn the URL.
func TestSecretURLIsRedacted(t *testing.T) {
	s, dir := sender(t, "")
	elsewhere := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch {
		case r.URL.Path == "/elsewhere":
			elsewhere++
		case r.URL.Path != secretPath || !strings.Contains(string(body), "this is a test by ann"):
			t.Errorf("%s %s: %s", r.Method, r.URL, body)
		case r.URL.RawQuery == "moved=1":
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		case r.URL.RawQuery == "":
			http.Error(w, "Cannot POST "+r.URL.Path+strings.Repeat(" ", 300)+"at all\nsecond line", http.StatusNotFound)
		default:
			fmt.Fprint(w, "internal data")
		}
	}))
	defer server.Close()
	closed := httptest.NewServer(nil)
	closed.Close()
	n := spec.NewNotify("chat")
	n.URLFile = filepath.Join(dir, "chat.url")
	for _, c := range []struct{ address, reply, err string }{
		{server.URL + secretPath + "?ok", "HTTP 200 OK", ""},
		{server.URL + secretPath, "Cannot POST ...", "returned HTTP 404 Not Found"},
		{server.URL + secretPath + "?moved=1", "", "ramd does not follow"},
		{closed.URL + secretPath, "", "connection refused"},
		{"x1x2x3x4x5x6x7x8x9x0x1x2", "", "does not contain a valid URL"},
		{"https://x1x2x3x4x5x6x7x8x9x0x1x2%zz/", "", "does not contain a valid URL"},
	} {
		if err := os.WriteFile(n.URLFile, []byte(c.address+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		reply, err := send(t, s, n)
		output := fmt.Sprint(reply, " ", err)
		if reply != c.reply || (err == nil) != (c.err == "") || !strings.Contains(output, c.err) ||
			strings.Contains(output, "x1x2x3") || strings.Contains(output, "T0AAAAAAA") {
			t.Errorf("%s: %s", c.address, output)
		}
	}
	if elsewhere != 0 {
		t.Error("a redirect was followed")
	}
	if err := os.Chmod(n.URLFile, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := s.Check(n); err == nil || !strings.Contains(err.Error(), "chmod 0600") {
		t.Errorf("a world-readable file: %v", err)
	}
}

func TestServerCertificateIsVerified(t *testing.T) {
	s, _ := sender(t, "")
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the unverified server received a request") }))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	n := spec.NewNotify("chat")
	n.URL = server.URL
	if _, err := send(t, s, n); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("an unknown CA: %v", err)
	}
}

func script(t *testing.T, text string) string {
	t.Helper()
	dir := testenv.TempDir(t)
	name := filepath.Join(dir, "page")
	if err := testenv.WriteProgram(name, []byte("#!/bin/sh\n"+text)); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestACommandGetsTheMessageAndIsNeverRoot(t *testing.T) {
	program := script(t, `cat; id -u; echo "$1"; echo token-in-an-error >&2; exit "$2"`)
	s, _ := sender(t, strconv.Quote(program))
	n := spec.NewNotify("page")
	n.Command = []string{program, "with space", "0"}
	reply, err := send(t, s, n)
	lines := strings.Split(reply, "\n")
	if err != nil || len(lines) != 4 || !strings.Contains(lines[0], `"text":"orders: this is a test by ann.`) || lines[1] == "0" || lines[2] != "with space" {
		t.Errorf("got %q, %v; want the message, a user ID other than 0, the argument and the error output", reply, err)
	}
	n.Command[2] = "3"
	if _, err := send(t, s, n); err == nil || err.Error() != "page: exit status 3" {
		t.Errorf("got %v, want only the name of the command and exit status 3", err)
	}
	if os.Geteuid() == 0 {
		n.Command = []string{"/bin/sh", "-c", "true"}
		if _, err := send(t, s, n); err == nil || !strings.Contains(err.Error(), "write commands = ") {
			t.Errorf("a program that the host does not allow: %v", err)
		}
	}
}

// Some mail commands return immediately and send the mail from a background process.
func TestBackgroundProcessesOfACommandSurvive(t *testing.T) {
	program := script(t, `(sleep 1; echo sent > "$0.sent") > /dev/null 2>&1 &`)
	s, _ := sender(t, strconv.Quote(program))
	n := spec.NewNotify("mail")
	n.Command = []string{program}
	if _, err := send(t, s, n); err != nil {
		t.Fatal(err)
	}
	await(t, "the mail is sent", func() bool {
		text, _ := os.ReadFile(program + ".sent")
		return string(text) == "sent\n"
	})
}

func TestCommandIsKilledWithItsChildren(t *testing.T) {
	program := script(t, `sleep 1000 & echo $! > "$0.child"; wait`)
	s, _ := sender(t, strconv.Quote(program))
	n := spec.NewNotify("page")
	n.Command = []string{program}
	ctx, end := context.WithCancel(t.Context())
	defer end()
	sent := make(chan error)
	go func() {
		_, err := s.Send(ctx, n, notify.Test("orders", n, "ann"))
		sent <- err
	}()
	child := 0
	await(t, "the command runs", func() bool {
		text, _ := os.ReadFile(program + ".child")
		child, _ = strconv.Atoi(strings.TrimSpace(string(text)))
		return child > 0
	})
	end() // as when this node no longer leads
	if err := <-sent; err == nil {
		t.Error("the message counts as delivered")
	}
	await(t, "the child process has exited", func() bool {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", child))
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
}

func await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}

func TestCommitStatusesThatAForgeRejects(t *testing.T) {
	s, dir := sender(t, "")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.EscapedPath() {
		case "/projects/ops%2Fdb/statuses/known":
		case "/projects/ops%2Fdb/statuses/repeated":
			http.Error(w, `{"message":"Cannot transition status via :enqueue from :pending"}`, http.StatusBadRequest)
		default:
			http.Error(w, r.Header.Get("Authorization"), http.StatusNotFound)
		}
	}))
	defer server.Close()
	n := spec.Notify{Format: spec.NotifyGitLab, URL: server.URL + "/projects/ops%2Fdb", TokenFile: filepath.Join(dir, "forge.token")}
	if err := os.WriteFile(n.TokenFile, []byte("MARKER\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for commits, delivered := range map[string]bool{"known": true, "repeated": true, "gone known": true, "known gone": false} {
		var m notify.Message
		for _, commit := range strings.Fields(commits) {
			m.Statuses = append(m.Statuses, notify.CommitStatus{Commit: commit})
		}
		if response, err := s.Send(t.Context(), n, m); (err == nil) != delivered || strings.Contains(response, "MARKER") {
			t.Errorf("%s: %q, %v", commits, response, err)
		}
	}
}
