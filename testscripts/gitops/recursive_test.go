package gitops

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/cluster"
)

// BenchmarkOfflinePlan compares one ramctrl plan --base --recursive of 1,000 clusters with 1,000 runs of ramctrl
// validate, one after the other. The ratio must be at most 0.2, whether one spec changes or all of them do.
func BenchmarkOfflinePlan(b *testing.B) {
	const clusters = 1000
	text, err := os.ReadFile("../../examples/production.hcl")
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
		if code, out := cluster.CtlIn(b, repo.Dir, args...); code != 0 || !strings.Contains(out, want) {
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
