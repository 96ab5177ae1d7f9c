package wal

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// newTestService starts a service backed by the given functions and returns its socket.
func newTestService(t *testing.T, push func(context.Context, string) error, get func(context.Context, string) (*os.File, error)) string {
	t.Helper()
	socket := filepath.Join(testenv.TempDir(t), "s")
	s, err := Listen(ServiceConfig{Socket: socket, Push: push, Fetch: get, Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	run(t, s.Serve)
	return socket
}

func TestExitCodesOfPush(t *testing.T) {
	for _, c := range []struct {
		rule    string
		err     error
		code    int
		wantErr string
	}{
		{"archived", nil, 0, ""},
		{"failed", errors.New("the disk is full"), 1, "ramd wal push: " + segmentFile(1) + ": the disk is full\n"},
		{"not yet archived", ErrNotYetArchived, 1, "the primary has not archived this file yet"},
		{"stopping", ErrStopping, 255, "the server is shutting down"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			socket := newTestService(t, func(_ context.Context, file string) error {
				if file != segmentFile(1) {
					t.Errorf("unexpected file %q", file)
				}
				return c.err
			}, nil)
			var stderr bytes.Buffer
			if code := PushVia(socket, segmentFile(1), &stderr); code != c.code || !strings.Contains(stderr.String(), c.wantErr) || strings.Count(stderr.String(), "\n") > 1 {
				t.Errorf("unexpected exit code %d or output %s", code, stderr.String())
			}
		})
	}
}

func TestExitCodesOfFetch(t *testing.T) {
	content := func(context.Context, string) (*os.File, error) {
		path := filepath.Join(testenv.TempDir(t), "content")
		if err := os.WriteFile(path, []byte("WAL"), 0o600); err != nil {
			t.Fatal(err)
		}
		return os.Open(path)
	}
	for _, c := range []struct {
		rule    string
		get     func(context.Context, string) (*os.File, error)
		code    int
		wantErr string
		strict  bool
	}{
		{"fetched", content, 0, "", false},
		{"fetched with --strict", content, 0, "", true},
		{"missing prints nothing", func(context.Context, string) (*os.File, error) { return nil, ErrNotFound }, 1, "", false},
		{"missing is a valid result with --strict", func(context.Context, string) (*os.File, error) { return nil, ErrNotFound }, 1, "", true},
		{"unknown", func(context.Context, string) (*os.File, error) { return nil, errors.New("no route to host") }, 1, "no route to host", false},
	} {
		t.Run(c.rule, func(t *testing.T) {
			socket := newTestService(t, nil, c.get)
			to := filepath.Join(testenv.TempDir(t), "RECOVERYXLOG")
			var stderr bytes.Buffer
			code := FetchVia(socket, segmentFile(1), to, c.strict, &stderr)
			if code != c.code || c.wantErr == "" && stderr.Len() > 0 || !strings.Contains(stderr.String(), c.wantErr) {
				t.Errorf("unexpected exit code %d or output %s", code, stderr.String())
			}
			got, err := os.ReadFile(to)
			if c.code == 0 && string(got) != "WAL" || c.code != 0 && err == nil {
				t.Errorf("the target file has %q, %v; want it to exist only after a success", got, err)
			}
		})
	}
}

func TestClientFailsWithoutRamd(t *testing.T) {
	var stderr bytes.Buffer
	if code := PushVia(filepath.Join(testenv.TempDir(t), "none"), segmentFile(1), &stderr); code != 1 || !strings.Contains(stderr.String(), "is it running?") {
		t.Errorf("unexpected exit code %d or output %s", code, stderr.String())
	}
	if code := FetchVia(filepath.Join(testenv.TempDir(t), "none"), segmentFile(1), "x", false, &stderr); code != 1 {
		t.Error(code)
	}
}

func TestClientWaitsForALongPush(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test") // takes longer than a keepalive interval
	}
	socket := newTestService(t, func(context.Context, string) error {
		time.Sleep(keepaliveInterval + 500*time.Millisecond)
		return nil
	}, nil)
	if code := PushVia(socket, segmentFile(1), os.Stderr); code != 0 {
		t.Error(code)
	}
}

func TestClientDisconnectCancelsPush(t *testing.T) {
	ended := make(chan struct{})
	socket := newTestService(t, func(ctx context.Context, _ string) error {
		<-ctx.Done()
		close(ended)
		return ctx.Err()
	}, nil)
	conn, err := net.Dial("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	if err := send(conn, request{V: 1, Op: opPush, File: segmentFile(1)}); err != nil {
		t.Fatal(err)
	}
	conn.Close()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Error("the push was not canceled")
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	socket := newTestService(t, func(context.Context, string) error { return nil }, nil)
	for _, text := range []string{
		"\n", "GET / HTTP/1.1\n", `{"v":2,"op":"push"}` + "\n", `{"v":1,"op":"delete"}` + "\n", strings.Repeat("x", 5000),
		`{"v":1,"op":"push","file":"` + segmentFile(1) + `","new_field":1}` + "\n",
	} {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write([]byte(text))
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
		resp := make([]byte, 1000)
		n, _ := conn.Read(resp)
		conn.Close()
		if !strings.Contains(string(resp[:n]), `"refused"`) {
			t.Errorf("%.40q: %s", text, resp[:n])
		}
	}
}

func TestOnlyRamdAndPostgreSQLMayUseTheSocket(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change the user")
	}
	socket := filepath.Join(testenv.TempDir(t), "s")
	uid := postgres(t).uid
	s, err := Listen(ServiceConfig{Socket: socket, User: postgres(t).user(), Push: func(context.Context, string) error { return nil }, Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	run(t, s.Serve)
	push := func(uid int) int {
		cmd := account{uid, uid}.command(testBinary(t), "wal", "push", "--socket", socket, segmentFile(1))
		_ = cmd.Run()
		return cmd.ProcessState.ExitCode()
	}
	if got := []int{push(0), push(uid), push(65534)}; !cmp.Equal(got, []int{0, 0, 1}) {
		t.Error(got)
	}
	// The service also checks the user of the client.
	if err := os.Chmod(socket, 0o666); err != nil {
		t.Fatal(err)
	}
	if code := push(65534); code != 1 {
		t.Error("another user was accepted after the socket's mode was relaxed")
	}
}

func TestSocketPath(t *testing.T) {
	listen := func(path string) error {
		s, err := Listen(ServiceConfig{Socket: path, Logger: zerolog.Nop()})
		if err == nil {
			s.listener.Close()
		}
		return err
	}
	dir := testenv.TempDir(t)
	wantError(t, listen(filepath.Join(dir, strings.Repeat("x", 108-len(dir)-1))), nil, "107 are possible", "--data-dir")
	if err := listen(filepath.Join(dir, strings.Repeat("x", 107-len(dir)-1))); err != nil {
		t.Error(err)
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantError(t, listen(file), nil, "not a socket")
	wantError(t, listen(newTestService(t, nil, nil)), nil, "another ramd uses the socket")
	left, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "left"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	left.SetUnlinkOnClose(false)
	left.Close()
	if err := listen(filepath.Join(dir, "left")); err != nil {
		t.Error("the socket of a killed ramd:", err)
	}
}

func TestCommandsAreQuotedForPostgreSQLAndTheShell(t *testing.T) {
	dir := filepath.Join(testenv.TempDir(t), `it's "100%" $HOME \ here`)
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	// This ramd writes its arguments to a file.
	ramd, called := filepath.Join(dir, "ramd %f"), filepath.Join(testenv.TempDir(t), "called")
	script := "#!/bin/sh\nfor a; do printf '%s\\n' \"$a\"; done >" + called + "\n"
	if err := testenv.WriteProgram(ramd, []byte(script)); err != nil {
		t.Fatal(err)
	}
	socket, flag := filepath.Join(dir, "sock%p"), filepath.Join(dir, "flag")
	call := func(command string) (string, int) {
		t.Helper()
		_ = os.Remove(called)
		// PostgreSQL replaces these placeholders.
		command = strings.NewReplacer("%%", "%", "%f", segmentFile(1), "%p", "pg_wal/RECOVERYXLOG").Replace(command)
		cmd := exec.Command("sh", "-c", command)
		out, err := cmd.CombinedOutput()
		if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) || len(out) > 0 {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
		args, _ := os.ReadFile(called)
		return strings.Join(strings.Fields(strings.ReplaceAll(string(args), dir, "DIR")), " "), cmd.ProcessState.ExitCode()
	}
	check := func(command, want string, code int) {
		t.Helper()
		if got, c := call(command); got != want || c != code {
			t.Errorf("%s: called with %q, exit code %d", command, got, c)
		}
	}
	const fetchArgs = "wal fetch --socket DIR/sock%p " + "000000010000000000000001 pg_wal/RECOVERYXLOG"
	check(RestoreCommand(ramd, socket, ""), fetchArgs, 0)
	check(RestoreCommand(ramd, socket, flag), fetchArgs, 0)
	check(RecoveryCommand(ramd, socket, "/empty"), "wal fetch --strict --socket DIR/sock%p 000000010000000000000001 pg_wal/RECOVERYXLOG", 0)
	restoreSwitch := NewRestoreSwitch(sysuser.User{}, flag)
	for range 2 {
		if err := restoreSwitch.Disable(); err != nil || !restoreSwitch.Disabled() {
			t.Fatal(err)
		}
	}
	check(RestoreCommand(ramd, socket, flag), "", 1)
	for range 2 {
		if err := restoreSwitch.Enable(); err != nil || restoreSwitch.Disabled() {
			t.Fatal(err)
		}
	}
	check(RestoreCommand(ramd, socket, flag), fetchArgs, 0)

	const push = "wal push --socket DIR/sock%p 000000010000000000000001"
	check(ArchiveCommand(ramd, socket, ""), push, 0)
	check(ArchiveCommand(ramd, socket, dir), push, 0)
	if err := os.WriteFile(filepath.Join(dir, segmentFile(1)), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	check(ArchiveCommand(ramd, socket, dir), "", 0)
}

func TestClientTimesOutWhenRamdHangs(t *testing.T) {
	socket := filepath.Join(testenv.TempDir(t), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = client{socket, 100 * time.Millisecond}.exchange(request{V: 1, Op: opPush, File: segmentFile(1)}, nil)
	wantError(t, err, os.ErrDeadlineExceeded, "unresponsive")
}
