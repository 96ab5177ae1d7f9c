// Runtests runs go test for the Makefile's test targets.
//
// Usage:
//
//	go run ./testscripts/harness/runtests [-strict] [-require-all] [-tests] [-verbose] [-area NAME] [-jsonfile FILE]
//		[-record FILE] [-after FILE] -- [go test flags] packages
//
// It prints each package as it finishes, then the output of failed tests, the slowest tests and the total time, the
// skipped tests by reason, the failed tests with the first lines of their errors, and one line with the numbers of
// passed, failed and skipped tests.
//
// The tests run in a new temporary directory, and as descendants of this process even if they daemonize. When go test
// exits or is interrupted, the remaining processes are killed and the directory is removed. After a failure the
// directory stays, because it contains the logs of the failed tests.
//
// With -record, it writes down which tests were skipped or abridged. A later run with -after runs only those, of
// the packages that follow a second "--" as import paths.
//
// The exit code is 0 if all tests passed, 1 if not, and 130 after an interrupt.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
)

// options are the command-line flags.
type options struct {
	strict     bool
	requireAll bool
	tests      bool
	verbose    bool
	area       string
	jsonFile   string
	record     string
	after      string
}

func main() {
	var o options
	flag.BoolVar(&o.strict, "strict", false,
		fmt.Sprintf("fail if a test is skipped, unless the reason begins with %q or %q", optionalPrefix, missingPrefix))
	flag.BoolVar(&o.requireAll, "require-all", false,
		fmt.Sprintf("fail if a test is skipped for a reason that begins with %q", missingPrefix))
	flag.BoolVar(&o.tests, "tests", false, "print each top-level test as it finishes")
	flag.BoolVar(&o.verbose, "verbose", false, "print the output of the tests while they run")
	flag.StringVar(&o.area, "area", "", "print the slowest tests, and the total time under the `NAME`")
	flag.StringVar(&o.jsonFile, "jsonfile", "", "write the events of go test -json to `FILE`")
	flag.StringVar(&o.record, "record", "", "write the tests that this run has skipped or abridged to `FILE`")
	flag.StringVar(&o.after, "after", "", "omit the tests that have passed in full, according to the record in `FILE`")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// If the reader of the output exits first, as tee does in "make test | tee log" at Ctrl-C, the cleanup must still
	// run.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	passed, err := run(ctx, os.Stdout, o, flag.Args())
	switch {
	case errors.Is(err, context.Canceled):
		fmt.Fprintln(os.Stderr, "runtests: interrupted; all test processes have been stopped")
		os.Exit(130)
	case err != nil:
		fmt.Fprintln(os.Stderr, "runtests:", err)
		os.Exit(1)
	case !passed:
		os.Exit(1)
	}
}

// run runs go test with args, writes the report to out, and reports whether all tests passed.
// If ctx is canceled, it cleans up and returns ctx.Err().
func run(ctx context.Context, out io.Writer, o options, args []string) (passed bool, err error) {
	if separator := slices.Index(args, "--"); separator >= 0 {
		earlier, err := readRecord(o.after)
		if err != nil {
			return false, fmt.Errorf("read the record %s: %w", o.after, err)
		}
		remainder := earlier.remainder(args[separator+1:])
		if len(remainder) == 0 {
			fmt.Fprintln(out, "all tests of these packages have already passed")
			return true, nil
		}
		args = slices.Concat(args[:separator], remainder)
	}
	events := io.Discard
	if o.jsonFile != "" {
		file, err := os.Create(o.jsonFile)
		if err != nil {
			return false, err
		}
		defer file.Close()
		events = file
	}
	box, err := newSandbox()
	if err != nil {
		return false, err
	}
	r := newReport(out, o)
	result, err := box.run(ctx, append([]string{"go", "test", "-json"}, args...), func(stdout io.Reader) error {
		return r.scan(io.TeeReader(stdout, events))
	})
	if err != nil {
		return false, errors.Join(err, box.remove())
	}
	if result.failed && !box.empty() {
		r.keptDir = box.dir
	} else if err := box.remove(); err != nil {
		return false, err
	}
	passed = r.summarize(result)
	if o.record == "" {
		return passed, nil
	}
	return passed, newRecord(r.execution).write(o.record)
}
