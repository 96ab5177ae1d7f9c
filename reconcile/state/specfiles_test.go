package state_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestAPasswordFileNeverReturnsToAnOlderVersionByItself(t *testing.T) {
	const path = "/etc/ram/app.password"
	// A step has the primary, the versions on a, b and c, and the version that must be current afterwards. A node with
	// "-" is down, and one with "?" has no usable file.
	for name, steps := range map[string][]string{
		"a change on all hosts":                  {"a 111 1", "a 222 2"},
		"a change on the primary only":           {"a 111 1", "a 211 2", "b -11 2", "b 211 2"},
		"a change on a standby only":             {"a 111 1", "a 121 1", "b -21 2"},
		"a host misses a change":                 {"a 111 1", "a 22- 2", "c 221 2", "c 222 2"},
		"it is promoted before its first report": {"a 111 1", "a 22- 2", "c --1 2", "c --1 2"},
		"it has a version that was skipped":      {"a 111 1", "a 33- 3", "c 332 3", "c 332 3"},
		"it gets an older version late":          {"a 111 1", "a 221 2", "a 331 3", "c 332 3"},
		"a new host has an unknown version":      {"a 22- 2", "a 22? 2", "c 221 2", "c 221 2"},
		"a host returns from a snapshot":         {"a 111 1", "a 222 2", "c 221 2", "c --1 2"},
		"a change after the last copy is lost":   {"a 111 1", "a 211 2", "b -11 2", "b -33 3"},
		"a failover during a change":             {"a 111 1", "a 12- 1", "c -22 2"},
		"all hosts return deliberately":          {"a 111 1", "a 222 2", "a 122 2", "a 111 1", "a 222 2"},
		"the primary's file is missing":          {"a 111 1", "a ?11 1", "a 211 2"},
	} {
		t.Run(name, func(t *testing.T) {
			c := spec.NewCluster("demo")
			c.Nodes = []spec.Node{spec.NewNode("a", 1), spec.NewNode("b", 2), spec.NewNode("c", 3)}
			c.Roles = []spec.Role{{Name: "app", PasswordFile: path}}
			rec := &state.Record{Format: state.RecordFormat, Spec: c}
			for _, step := range steps {
				fields := strings.Fields(step)
				rec.Primary = fields[0]
				obs := state.Observed{Nodes: map[string]state.NodeView{}}
				for i, n := range c.Nodes {
					version := state.FileVersion(strings.Trim(fields[1][i:i+1], "?"))
					report := state.Report{ConfigFacts: state.ConfigFacts{Files: map[string]state.FileVersion{path: version}}}
					obs.Nodes[n.Name] = state.NodeView{Reachable: version != "-", Report: report}
				}
				if change := state.PasswordFileChange(rec, obs); change != nil {
					rec.PasswordFiles = *change
				}
				if got := rec.PasswordFiles[path].Current; string(got) != fields[2] {
					t.Fatalf("after %q, version %q is current", step, got)
				}
				if again := state.PasswordFileChange(rec, obs); again != nil {
					t.Fatalf("after %q, the same reports cause another change: %+v", step, again)
				}
			}
		})
	}
}

func TestAFileVersionDependsOnTheClustersKey(t *testing.T) {
	version := func(key, content string) state.FileVersion {
		return state.Secrets{PasswordKey: key}.FileVersion("/etc/ram/app.password", []byte(content))
	}
	if version("one", "secret") == version("other", "secret") {
		t.Error("a guess can be tested without the key")
	}
	if version("one", "secret") != version("one", "secret\n") {
		t.Error("a line end changes the version, although the password is the same")
	}
	rotated := state.Secrets{PasswordKey: "three", RetiredPasswordKeys: "one two"}
	if rotated.FileVersion("/etc/ram/app.password", []byte("secret")) != version("one", "secret") {
		t.Error("a rotation of the key changes the version, although the password is the same")
	}
}

func TestEachHostNeedsOnlyTheFilesThatItUses(t *testing.T) {
	c := spec.NewCluster("demo")
	c.Postgres.Version = 17
	c.Nodes = []spec.Node{spec.NewNode("a", 1), spec.NewNode("b", 2), spec.NewNode("w", 3)}
	c.Nodes[1].Parameters = map[string]string{"ssl_ca_file": "/ca-of-b"}
	c.Nodes[2].Witness = true
	c.Postgres.Parameters = map[string]string{"ssl_ca_file": "/ca", "ssl_crl_file": "relative", "ssl_key_file": "/own"}
	c.Roles = []spec.Role{{Name: "app", PasswordFile: "/app"}, {Name: "old", PasswordFile: "/old", Ensure: spec.Absent}}
	c.Repositories = []spec.Repository{
		{Name: "main", Encryption: &spec.Encryption{KeyFile: "/key"}},
		{Name: "unused", Encryption: &spec.Encryption{KeyFile: "/unused"}},
	}
	c.Archive = &spec.Archive{Repository: "main"}
	c.Endpoint = &spec.Endpoint{Command: []string{"/move", "/argument"}}
	c.Notify = []spec.Notify{{Name: "chat", URLFile: "/url", TokenFile: "/app"}}
	for node, want := range map[string]string{
		"a": "/app /key /ca /move /url",
		"b": "/app /key /ca-of-b /move /url",
		"w": "/url /app",
	} {
		n, _ := c.Node(node)
		var paths []string
		for _, file := range state.SpecFilesOf(c, n) {
			paths = append(paths, file.Path)
		}
		if got := strings.Join(paths, " "); got != want {
			t.Errorf("node %s: got %q, want %q", node, got, want)
		}
	}
	// Only a password has versions in the cluster state, so that use must win.
	if got := state.SpecFilesOf(c, c.Nodes[0])[0]; got.Kind != spec.PasswordOfRole {
		t.Errorf("a file that is a password and a token: got %+v, want the kind PasswordOfRole", got)
	}
}
