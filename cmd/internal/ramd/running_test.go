package ramd

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// dataDirOf returns a data directory that names a process as its ramd.
func dataDirOf(t *testing.T, pid int) string {
	t.Helper()
	dir := t.TempDir()
	b, err := json.Marshal(statedir.Running{PID: pid, Address: "127.0.0.1:1", Node: "a", Cluster: "demo"})
	if err != nil {
		t.Fatal(err)
	}
	for path, text := range map[string][]byte{statedir.RunningPath(dir): b, daemon.LockPath(dir): nil} {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestStopIgnoresReusedPID(t *testing.T) {
	other := exec.Command("sleep", "60")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	dir := dataDirOf(t, other.Process.Pid)
	for _, args := range [][]string{{"stop"}, {"stop", "--postgres"}, {"stop", "--force"}, {"restart"}, {"log-level", "debug"}} {
		code, _, stderr := run(t, append(args, "--data-dir", dir)...)
		if code != exitNotRunning || !strings.Contains(stderr, "was killed") {
			t.Errorf("ramd %s: exit code %d, %s", strings.Join(args, " "), code, stderr)
		}
	}
	_ = other.Process.Kill()
	_ = other.Wait()
	if got := other.ProcessState.String(); got != "signal: killed" {
		t.Errorf("the other process ended with %s", got)
	}
}

func TestRunningRamdIsFoundByItsLock(t *testing.T) {
	dir := dataDirOf(t, os.Getpid())
	lock, err := os.Open(daemon.LockPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	l := localRamd{Options: daemon.Options{DataDir: filepath.Join(dir, ".")}}
	if _, r, err := l.find(); err != nil || r.PID != os.Getpid() {
		t.Errorf("find = %+v, %v; want this process", r, err)
	}
}

func TestRunningInListsRunningRamds(t *testing.T) {
	parent := t.TempDir()
	create := func(node string) string {
		dir := filepath.Join(parent, "demo", node)
		if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.Rename(dataDirOf(t, os.Getpid()), dir)); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	a, b := create("a"), create("b")
	for _, test := range []struct {
		run  []string
		want string
	}{{nil, ""}, {[]string{b}, b}, {[]string{a, b}, a + " " + b}} {
		for _, dir := range test.run {
			lock, err := os.Open(daemon.LockPath(dir))
			if err != nil {
				t.Fatal(err)
			}
			defer lock.Close()
		}
		if got := strings.Join(runningIn(parent), " "); got != test.want {
			t.Errorf("of %q: %q, want %q", test.run, got, test.want)
		}
	}
}

func TestEmptyEnvironmentVariablesAreIgnored(t *testing.T) {
	t.Setenv("RAMD_WATCH", "")
	t.Setenv("RAMD_VAR", "")
	t.Setenv("RAMD_NODE", "b")
	cmd := startCommand()
	if err := setFromEnvironment(cmd); err != nil {
		t.Fatal(err)
	}
	if vars, err := cmd.Flags().GetStringArray("var"); err != nil || len(vars) > 0 || cmd.Flags().Lookup("node").Value.String() != "b" {
		t.Errorf("var %q, node %s, %v", vars, cmd.Flags().Lookup("node").Value, err)
	}
}

func TestStopReportsTheEffectOnPostgreSQL(t *testing.T) {
	report := &state.Report{Server: pg.Server{State: pg.ServerRunning, PID: 7, Guarded: true}, Data: pg.DataDirectory{State: pg.DirCluster}}
	outside := &state.Report{Server: pg.Server{State: pg.ServerRunning, PID: 7}, Data: pg.DataDirectory{State: pg.DirCluster}}
	for _, test := range []struct {
		info  api.Info
		known bool
		flags stopFlags
		want  string
	}{
		{api.Info{}, false, stopFlags{}, "PostgreSQL keeps running"},
		{api.Info{Report: report}, true, stopFlags{}, "PostgreSQL keeps running"},
		{api.Info{Report: report, Lease: 5 * time.Second}, true, stopFlags{}, "STOPS WITHIN 5s"},
		{api.Info{Report: &state.Report{}}, true, stopFlags{}, "no PostgreSQL"},
		{api.Info{Report: report}, true, stopFlags{postgres: true}, "so has PostgreSQL"},
		{api.Info{Report: outside}, true, stopFlags{postgres: true}, "PostgreSQL keeps running"},
	} {
		if got := describeAfterStop(test.info, test.known, test.flags); !strings.Contains(got, test.want) {
			t.Errorf("%+v: %q, want %q", test.info, got, test.want)
		}
	}
}

func TestRequestToANonMemberReportsTheBlocker(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		api.WriteData(w, peer.NodeInfo{Node: "a", WaitsFor: "waiting for ramd on c"})
	}))
	defer s.Close()
	r := statedir.Running{PID: 7, Address: strings.TrimPrefix(s.URL, "http://")}
	_, err := clientOf(t.Context(), t.TempDir(), r)
	if err == nil || !strings.Contains(err.Error(), "not a member of a cluster yet: waiting for ramd on c") {
		t.Error(err)
	}
}

func TestStatusReportsMissingParts(t *testing.T) {
	for _, test := range []struct {
		info api.Info
		want string
	}{
		{api.Info{RaftState: "follower"}, "raft  follower, no leader is known"},
		{api.Info{RaftState: "follower", Leader: "b"}, "raft  follower, the leader is b"},
		{api.Info{Report: &state.Report{Server: pg.Server{State: pg.ServerRunning, Recovery: true}, Data: pg.DataDirectory{State: pg.DirCluster}}}, "postgresql  standby, running\n"},
		{api.Info{Report: &state.Report{Server: pg.Server{State: pg.ServerStopped}, Data: pg.DataDirectory{State: pg.DirAbsent}}}, "postgresql  stopped, it has no data here\n"},
	} {
		var out bytes.Buffer
		if err := printStatus(&out, test.info); err != nil {
			t.Fatal(err)
		}
		if got := regexp.MustCompile(" {2,}").ReplaceAllString(out.String(), "  "); !strings.Contains(got, test.want) {
			t.Errorf("no %q in:\n%s", test.want, got)
		}
	}
}

func TestLogLevelIsSignaledAndAppliedOnce(t *testing.T) {
	dir := dataDirOf(t, os.Getpid())
	lock, err := os.Open(daemon.LockPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	log, err := logs.Open(os.Stderr, logs.Options{Format: "json", Level: "error"})
	if err != nil {
		t.Fatal(err)
	}
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)

	if code, _, stderr := run(t, "log-level", "raft", "info", "--data-dir", dir); code != 0 {
		t.Fatalf("exit code %d, %s", code, stderr)
	}
	<-hup
	if err := takeLogLevel(logLevelFile(dir), log, zerolog.Nop()); err != nil {
		t.Fatal(err)
	}
	for component, want := range map[logs.Component]bool{logs.Raft: true, logs.Daemon: false} {
		var out bytes.Buffer
		logger := log.Component(component).Output(&out)
		logger.Info().Msg("a message")
		if got := out.Len() > 0; got != want {
			t.Errorf("%s logs at the level info: %t, want %t", component, got, want)
		}
	}
	if _, err := os.Stat(logLevelFile(dir)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the next SIGHUP would apply the level again: %v", err)
	}
}

// The web interface shows a command for ramctrl backup open, which an operator runs in an ordinary SSH session.
func TestOnlyOtherUsersThanRootAreAdvisedToUseSudo(t *testing.T) {
	for parent, want := range map[string]bool{statedir.System: false, "/home/ann/.local/state/ram": true} {
		err := notRunningIn(parent)
		if !errors.Is(err, daemon.ErrNotRunning) || strings.Contains(err.Error(), "use sudo") != want {
			t.Errorf("%s: got %q, want ErrNotRunning, with advice to use sudo: %t", parent, err, want)
		}
	}
}
