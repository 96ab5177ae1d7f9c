package membership

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// nobody is the UID of an unprivileged user.
const nobody = 65534

// checkHostPolicy checks that a spec author cannot gain root privileges through custom binaries, or through
// directories that only root could create. base is the spec of a cluster whose node a is running.
func checkHostPolicy(c *cluster.Cluster, base cluster.Spec) {
	if os.Geteuid() != 0 {
		return // ramd then has no more privileges than the spec's author
	}
	rejected := func(t *testing.T, spec, attribute string, parts ...string) {
		t.Helper()
		r := c.TryApply(spec)
		for _, part := range append(parts, "Rejected:", attribute+" = [", cluster.HostFile(filepath.Dir(c.Dir("a")))) {
			if r.Code != 1 || !strings.Contains(r.Stdout, part) {
				t.Errorf("%q is missing from: %s", part, r)
			}
		}
	}

	c.Part("binaries that another user can change are rejected and never run", func(t *testing.T) {
		evil, ran := filepath.Join(c.Dir("a"), "evil"), filepath.Join(c.Dir("a"), "ran")
		cluster.WriteFile(t, ran, "")
		for _, name := range []string{"postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_waldump"} {
			cluster.WriteFile(t, filepath.Join(evil, name), "#!/bin/sh\nid >> "+ran+"\n")
			if err := os.Chmod(filepath.Join(evil, name), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		for path, mode := range map[string]os.FileMode{evil: 0o755, ran: 0o666} {
			if err := os.Chmod(path, mode); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.Chown(evil, nobody, nobody); err != nil {
			t.Fatal(err)
		}
		spec := regexp.MustCompile(` +bin_dir = .*\n`).ReplaceAllString(c.Text(base.String()), "")
		spec = strings.Replace(spec, "  postgres {\n", fmt.Sprintf("  postgres {\n    bin_dir = %q\n", evil), 1)
		rejected(t, spec, "bin_dirs", "belongs to another user")
		if text, err := os.ReadFile(ran); err != nil || len(text) > 0 {
			t.Errorf("the programs ran as %s %v", text, err)
		}
	})

	const location = "/etc/ram-test/ssh.service.d"
	checkNotCreated := func(t *testing.T) {
		t.Helper()
		if _, err := os.Lstat(filepath.Dir(location)); err == nil {
			os.RemoveAll(filepath.Dir(location))
			t.Errorf("ramd has created %s", location)
		}
	}
	s := base.With("b")
	s.Cluster = "  replication { mode = \"async\" }\n"
	s.Node = map[string]string{"a": base.Node["a"], "b": fmt.Sprintf("data_dir = %q", location)}
	c.Part("a data directory in a system directory is not created", func(t *testing.T) {
		c.WriteSpec("b", s.String())
		if r := c.TryApply(s.String(), "--detach"); r.Code != 0 { // the host of b cannot be queried yet
			t.Fatal(r)
		}
		c.Start("b")
		c.Await("node b reports why it does not start", func(now status.Status) error {
			if text := fmt.Sprintf("%+v", now); !strings.Contains(text, "is not an allowed location for a data directory") {
				return fmt.Errorf("the output is %s", text)
			}
			return nil
		})
		checkNotCreated(t)
	})

	c.Part("a repository outside the allowed directories is rejected", func(t *testing.T) {
		s := base
		s.Cluster += "  repository \"main\" { url = \"file:///etc/ram-test\" }\n  archive { repository = \"main\" }\n"
		rejected(t, s.String(), "backup_dirs", "/etc/ram-test")
		checkNotCreated(t)
	})
}
