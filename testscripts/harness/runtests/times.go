package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"gotest.tools/gotestsum/testjson"
)

// maxSlowest is the number of tests whose times are printed.
const maxSlowest = 15

// timed is the time that a test has taken.
type timed struct {
	name    string
	elapsed time.Duration
}

// printTimes prints the slowest tests and the time of the whole run, including compilation, if the run has a name.
func (r *report) printTimes() {
	if r.options.area == "" {
		return
	}
	var tests []testjson.TestCase
	for _, name := range r.execution.Packages() {
		p := r.execution.Package(name)
		tests = slices.Concat(tests, p.Passed, p.Failed)
	}
	for i, test := range slowest(tests) {
		if i == 0 {
			fmt.Fprintln(r.out, "slowest tests:")
		}
		fmt.Fprintf(r.out, "%6.0f s  %s\n", test.elapsed.Seconds(), test.name)
	}
	fmt.Fprintf(r.out, "area %s took %.0f s\n", r.options.area, time.Since(r.began).Seconds())
}

// slowest returns up to maxSlowest tests that took at least a second, the slowest first. The attribute "queued" is the
// time for which a test waited for its turn to start a cluster, and is not counted. Subtests that have that attribute
// are listed instead of their top-level test.
func slowest(tests []testjson.TestCase) (found []timed) {
	replaced := map[[2]string]bool{}
	for _, test := range tests {
		if root, sub := test.Test.Split(); sub != "" && test.Attributes["queued"] != "" {
			replaced[[2]string{test.Package, root}] = true
		}
	}
	for _, test := range tests {
		queued, err := time.ParseDuration(test.Attributes["queued"])
		listed := err == nil || !test.Test.IsSubTest() && !replaced[[2]string{test.Package, test.Test.Name()}]
		if elapsed := test.Elapsed - queued; listed && elapsed >= time.Second {
			found = append(found, timed{testjson.RelativePackagePath(test.Package) + " " + test.Test.Name(), elapsed})
		}
	}
	slices.SortStableFunc(found, func(a, b timed) int { return cmp.Compare(b.elapsed, a.elapsed) })
	return found[:min(len(found), maxSlowest)]
}
