package main

import (
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"gotest.tools/gotestsum/testjson"
)

// optionalPrefix begins the skip reason of a test that runs only on request, such as one that takes hours.
const optionalPrefix = "optional:"

// missingPrefix begins the skip reason of a test that needs a program which the scripts in .ci cannot install on every
// machine, such as one from conda-forge.
const missingPrefix = "missing:"

// shortReason is the skip reason of tests that -short leaves to make test-integration. They are counted, not named.
const shortReason = "integration test"

// shortExplanation replaces shortReason in the summary.
const shortExplanation = "they are slow, or need root or further programs; make test-integration runs them"

// nightlyReason is the skip reason of testenv.Nightly. These tests are counted too.
const nightlyReason = "optional: make release-check"

// A report prints the progress and the summary of one run of go test.
type report struct {
	out       io.Writer
	options   options
	formatter testjson.EventFormatter
	execution *testjson.Execution
	began     time.Time
	// keptDir is the directory with the files of failed tests, or empty.
	keptDir string
}

func newReport(out io.Writer, o options) *report {
	format := "pkgname"
	if o.tests {
		format = "testname"
	}
	if o.verbose {
		format = "standard-verbose"
	}
	formatter := testjson.NewEventFormatter(out, format, testjson.FormatOptions{HideEmptyPackages: true, Icons: "text"})
	return &report{out: out, options: o, formatter: formatter, began: time.Now()}
}

// scan reads the output of go test -json to its end.
func (r *report) scan(events io.Reader) (err error) {
	r.execution, err = testjson.ScanTestOutput(testjson.ScanConfig{Stdout: events, Handler: r, IgnoreNonJSONOutputLines: true})
	return err
}

// Event implements testjson.EventHandler.
func (r *report) Event(event testjson.TestEvent, execution *testjson.Execution) error {
	if event.Action == testjson.ActionAttr || event.Action.IsTerminal() && testjson.TestName(event.Test).IsSubTest() {
		return nil
	}
	return r.formatter.Format(event, execution)
}

// Err implements testjson.EventHandler.
func (r *report) Err(text string) error {
	_, err := fmt.Fprintln(r.out, text)
	return err
}

// summarize prints the summary and reports whether the run has passed. A leaked process counts as a failed
// test, and so does a skipped test in strict mode.
func (r *report) summarize(run result) bool {
	testjson.PrintSummary(r.out, r.execution, testjson.SummarizeFailed|testjson.SummarizeErrors|testjson.SummarizeOutput)
	r.printTimes()
	passed := 0
	for _, name := range r.execution.Packages() {
		passed += len(r.execution.Package(name).Passed)
	}
	forbidden := r.printSkips()
	failed := len(r.execution.Failed()) + forbidden + len(run.leaked)
	r.printFailures()
	for _, process := range run.leaked {
		fmt.Fprintf(r.out, "FAIL: a test left this process running: %s\n", process)
	}
	if failed == 0 && run.failed {
		fmt.Fprintln(r.out, "FAIL: go test reported an error")
		failed++
	}
	if failed == 0 && r.execution.Total() == 0 {
		fmt.Fprintln(r.out, "FAIL: no test was selected")
		failed++
	}
	if r.keptDir != "" {
		fmt.Fprintf(r.out, "The files of failed tests are kept in %s\n", r.keptDir)
	}
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", passed, failed, len(r.execution.Skipped())-forbidden)
	return failed == 0
}

// printFailures lists the failed tests, each with the beginning of its last messages. In the full output, the error of
// a cluster test is followed by hundreds of lines of logs, and a CI system may show only the end.
func (r *report) printFailures() {
	const maxMessages, maxLines = 3, 4
	for _, test := range r.execution.Failed() {
		fmt.Fprintf(r.out, "FAIL: %s %s\n", testjson.RelativePackagePath(test.Package), test.Test.Name())
		found := messages(r.execution.OutputLines(test))
		for _, lines := range found[max(0, len(found)-maxMessages):] {
			fmt.Fprint(r.out, strings.Join(lines[:min(len(lines), maxLines)], ""))
		}
	}
}

// messages returns the lines of each message from t.Log or t.Error in the output of a test.
func messages(output []string) (found [][]string) {
	for _, line := range output {
		switch {
		case messageStart.MatchString(line):
			found = append(found, []string{line})
		case len(found) > 0 && strings.HasPrefix(line, continuationIndent):
			found[len(found)-1] = append(found[len(found)-1], line)
		}
	}
	return found
}

// printSkips lists the skipped tests by reason, and returns how many of them the options forbid.
func (r *report) printSkips() (forbidden int) {
	byReason := map[string][]string{}
	for _, test := range r.execution.Skipped() {
		reason := skipReason(r.execution.OutputLines(test))
		byReason[reason] = append(byReason[reason], testjson.RelativePackagePath(test.Package)+" "+test.Test.Name())
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		tests := byReason[reason]
		switch {
		case r.options.forbidsSkip(reason):
			forbidden += len(tests)
			fmt.Fprintf(r.out, "FAIL: %d must run, but skipped: %s\n", len(tests), reason)
		case reason == shortReason:
			fmt.Fprintf(r.out, "%d skipped: %s\n", len(tests), shortExplanation)
			continue
		case reason == nightlyReason:
			fmt.Fprintf(r.out, "%d skipped: %s\n", len(tests), reason)
			continue
		default:
			fmt.Fprintf(r.out, "%d skipped: %s\n", len(tests), reason)
		}
		for _, test := range tests {
			fmt.Fprintf(r.out, "    %s\n", test)
		}
	}
	return forbidden
}

// forbidsSkip reports whether a test that is skipped for the reason counts as failed.
func (o options) forbidsSkip(reason string) bool {
	if strings.HasPrefix(reason, missingPrefix) {
		return o.requireAll
	}
	return o.strict && !strings.HasPrefix(reason, optionalPrefix)
}

// messageStart matches the first line of a message from t.Log, t.Error or t.Skip.
var messageStart = regexp.MustCompile(`^ {4}\S+\.go:\d+: (.*)`)

// continuationIndent begins the other lines of a message.
const continuationIndent = "        "

// skipReason returns the first line of the last message in the output of a skipped test.
func skipReason(output []string) string {
	for _, line := range slices.Backward(output) {
		if match := messageStart.FindStringSubmatch(line); match != nil {
			return match[1]
		}
	}
	return "no reason given"
}
