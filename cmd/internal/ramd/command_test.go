package ramd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// run runs ramd with the given arguments, and returns its exit code and output.
func run(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	dir := t.TempDir()
	file := func(name string) *os.File {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	out, errs := file("out"), file("err")
	defer out.Close()
	defer errs.Close()
	code = Main(args, strings.NewReader(""), out, errs)
	written := func(f *os.File) string {
		b, err := os.ReadFile(f.Name())
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	return code, written(out), written(errs)
}

const twoNodes = `cluster "demo" {
  postgres {
    version = 15
  }
  node "a" {
    host = "127.0.0.11"
  }
  node "b" {
    host = "127.0.0.12"
    ports {
      api = 8081
    }
  }
}
`

func specFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "cluster.hcl")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestConfigValidateReportsTheStartupConfiguration(t *testing.T) {
	spec := specFile(t, twoNodes)
	for _, test := range []struct {
		args     []string
		env      string // NAME=value
		code     int
		node     string
		wantText string // a part of the error
	}{
		{[]string{"--node", "a"}, "", 0, "a", ""},
		{[]string{"--node-id", "2"}, "", 0, "b", ""},
		{nil, "RAMD_NODE_ID=2", 0, "b", ""},
		{[]string{"--address", "127.0.0.12"}, "", 0, "b", ""},
		{nil, "RAMD_API_PORT=8081", 0, "b", ""},
		{[]string{"--node-id", "1", "--address", "127.0.0.11", "--port", "8080"}, "", 0, "a", ""},
		{[]string{"--node-id", "2", "--port", "8080"}, "", 1, "", "node b has ports.api = 8081 in the spec, not 8080"},
		{[]string{"--node-id", "3"}, "", 1, "", "the spec has no such node"},
		{[]string{"--node", "a", "--address", "10.0.0.1"}, "", 1, "", "node a has the host 127.0.0.11 in the spec, not 10.0.0.1"},
		{[]string{"--node", "a"}, "RAMD_CLUSTER_NAME=other", 1, "", `cluster "demo"`},
		{[]string{"--node", "a"}, "RAMD_CLUSTER_NAME=demo", 0, "a", ""},
		{nil, "RAMD_NODE_ID=one", 2, "", "RAMD_NODE_ID"},
	} {
		t.Run(test.env+strings.Join(test.args, " "), func(t *testing.T) {
			if name, value, ok := strings.Cut(test.env, "="); ok {
				t.Setenv(name, value)
			}
			code, stdout, stderr := run(t, append([]string{"config", "validate", "--spec", spec, "-o", "json"}, test.args...)...)
			var got validateOutput
			if stdout != "" {
				if err := json.Unmarshal([]byte(stdout), &got); err != nil {
					t.Fatal(err)
				}
			}
			if code != test.code || got.Node != test.node || got.Valid != (code == 0) || !strings.Contains(stderr, test.wantText) {
				t.Errorf("exit code %d, %+v, %s", code, got, stderr)
			}
		})
	}
}

// The codes are literals, because they are promised to scripts.
func TestExitCodes(t *testing.T) {
	nowhere := t.TempDir()
	for _, test := range []struct {
		args string
		want int
	}{
		{"status --data-dir " + nowhere, 3},
		{"health --data-dir " + nowhere, 3},
		{"info -o json --data-dir " + nowhere, 3},
		{"stop --force --data-dir " + nowhere, 3},
		{"restart --data-dir " + nowhere, 3},
		{"log-level debug --data-dir " + nowhere, 3},
		{"status -o yaml --data-dir " + nowhere, 2},
		{"log-level", 2},
		{"stop --force --postgres", 1},
		{"config validate --spec /nowhere.hcl", 1},
		{"version", 0},
	} {
		if code, _, stderr := run(t, strings.Fields(test.args)...); code != test.want {
			t.Errorf("ramd %s: exit code %d, want %d: %s", test.args, code, test.want, stderr)
		}
	}
}

func TestEveryFlagOfStartHasAVariable(t *testing.T) {
	exempt := []string{"foreground", "output", "config"} // RAMD_SPEC also covers --config
	startCommand().Flags().VisitAll(func(f *pflag.Flag) {
		if variables[f.Name] == "" && !slices.Contains(exempt, f.Name) {
			t.Errorf("--%s has no variable", f.Name)
		}
	})
	known := &cobra.Command{}
	known.Flags().AddFlagSet(startCommand().Flags())
	for name := range variables {
		if known.Flags().Lookup(name) == nil {
			t.Errorf("ramd start has no flag --%s", name)
		}
	}
}

func TestHealthNamesTheReasons(t *testing.T) {
	healthy := status.Status{Cluster: "demo", Revision: 1, Converged: true, Raft: status.RaftStatus{HasQuorum: true}}
	unhealthy := healthy
	unhealthy.Conditions = []state.Condition{{Severity: state.Failure, Message: "node b is stopped"}}
	for _, test := range []struct {
		now    status.Status
		format string
		want   string
		ok     bool
	}{
		{healthy, outputText, "Cluster demo is healthy.\n", true},
		{healthy, outputJSON, `{"cluster":"demo","healthy":true,"reasons":[]}` + "\n", true},
		{unhealthy, outputText, "Cluster demo is not healthy:\n  ! node b is stopped\n", false},
		{unhealthy, outputJSON, `{"cluster":"demo","healthy":false,"reasons":["node b is stopped"]}` + "\n", false},
	} {
		var out strings.Builder
		l := localRamd{output: test.format}
		if err := l.printHealth(&out, test.now); (err == nil) != test.ok || out.String() != test.want {
			t.Errorf("%v, %q; want %q", err, out.String(), test.want)
		}
	}
}

func TestLogFileIsIgnoredIfOthersCanEditTheLegacyFile(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "ramd.conf")
	if err := os.WriteFile(path, []byte("log_file = /var/log/ramd.log\npostgresql_bin_dir = /usr/lib/postgresql/15/bin\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for mode, want := range map[os.FileMode]string{0o644: "/var/log/ramd.log", 0o666: ""} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		var f startFlags
		f.SpecPath = path
		if rejected := f.useLegacyFile(startCommand()); f.log.File != want || (rejected == "") != (want != "") {
			t.Errorf("with mode %o the log file is %q: %s", mode, f.log.File, rejected)
		}
	}
}
