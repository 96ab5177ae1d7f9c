package testscripts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/cluster"
)

// ctlIn runs ramctrl in a directory, without an address or a token.
func ctlIn(t testing.TB, dir string, args ...string) (code int, output string) {
	t.Helper()
	programs, err := cluster.Programs()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), filepath.Join(programs, "ramctrl"), args...)
	cmd.Dir, cmd.Env = dir, cluster.Environment()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(out)
}

// checkRecursive runs status and plan with --recursive. At first the directory contains only changed, a modified spec
// of the converged cluster c. Later it also contains the spec of a cluster that is not running.
func checkRecursive(t *testing.T, c *cluster.Cluster, changed string) {
	c.CheckHealthy()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "tokens"), fmt.Sprintf("test %s\ndown %s\n", c.TokenFile("a"), c.Token()))
	writeFile(t, filepath.Join(dir, "clusters/test/cluster.hcl"), c.Text(changed))
	check := func(wantCode int, want string, args ...string) {
		t.Helper()
		code, out := ctlIn(t, dir, append(args, "--recursive", "clusters", "--tokens-file", "tokens")...)
		if code != wantCode || !strings.Contains(out, want) {
			t.Errorf("%v: exit code %d, want %d and %q:\n%s", args, code, wantCode, want, out)
		}
	}
	check(0, "1 cluster: 1 healthy, 0 with problems.", "status")
	check(2, "1 cluster: 1 changed.", "plan", "--detailed-exitcode")
	invalid, line := withMissingExtension(c.Text(changed))
	writeFile(t, filepath.Join(dir, "clusters/test/cluster.hcl"), invalid)
	check(1, line, "plan")
	writeFile(t, filepath.Join(dir, "clusters/test/cluster.hcl"), c.Text(changed))
	writeFile(t, filepath.Join(dir, "clusters/down/cluster.hcl"),
		c.Text("cluster \"down\" {\n  postgres { version = 15 }\n  node \"a\" { host = \"@d\" }\n}\n"))
	check(1, "2 clusters: 1 healthy, 1 with problems.", "status")
	check(1, "**2 clusters: 1 failed, 1 changed.**", "plan", "-o", "markdown")
}

// BenchmarkOfflinePlan compares one ramctrl plan --base --recursive of 1,000 clusters with 1,000 runs of ramctrl
// validate, one after the other. The ratio must be at most 0.2, whether one spec changes or all of them do.
func BenchmarkOfflinePlan(b *testing.B) {
	const clusters = 1000
	text, err := os.ReadFile("../examples/production.hcl")
	if err != nil {
		b.Fatal(err)
	}
	repo := gittest.New(b)
	path := func(i int) string { return fmt.Sprintf("clusters/c%d/cluster.hcl", i) }
	for i := range clusters {
		repo.Write(path(i), string(text))
	}
	repo.Commit("Add the clusters")
	timed := func(b *testing.B, want string, args ...string) time.Duration {
		begun := time.Now()
		if code, out := ctlIn(b, repo.Dir, args...); code != 0 || !strings.Contains(out, want) {
			b.Fatalf("%v: exit code %d, want %q:\n%s", args, code, want, out[max(0, len(out)-2000):])
		}
		return time.Since(begun)
	}
	timed(b, "is valid", "validate", path(0)) // builds the binary
	for _, changed := range []int{1, clusters} {
		b.Run(fmt.Sprintf("changed=%d", changed), func(b *testing.B) {
			for i := range changed {
				repo.Write(path(i), strings.Replace(string(text), "parameters = {", "parameters = {\nwal_buffers = \"32MB\"", 1))
			}
			for b.Loop() {
				var validate time.Duration
				for i := range clusters {
					validate += timed(b, "is valid", "validate", path(i))
				}
				plan := timed(b, fmt.Sprintf(": %d changed", changed), "plan", "--base", "main", "--recursive", "clusters")
				b.ReportMetric(plan.Seconds(), "s-plan")
				b.ReportMetric(validate.Seconds(), "s-validate")
				b.ReportMetric(plan.Seconds()/validate.Seconds(), "ratio")
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}
