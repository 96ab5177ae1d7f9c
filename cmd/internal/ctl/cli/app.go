// Package cli is what all commands of ramctrl share: global flags, the connection to the
// cluster, output, questions and exit codes.
package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"
)

// App is one run of ramctrl.
type App struct {
	Sys    System
	Timing Timing
	// Transport carries the requests; nil is the real network.
	Transport http.RoundTripper

	addr      string
	tokenFile string
	output    string

	// answers is where answers to questions are read from; nil until the first question.
	answers *bufio.Reader
	// ran is set once a command's own code has begun. Errors before that come from cobra
	// and are about usage.
	ran bool
}

// New is a run of ramctrl on the real network.
func New(sys System) *App { return &App{Sys: sys, Timing: defaultTiming()} }

// Timing is how often commands ask the cluster, and how long they wait.
type Timing struct {
	Poll     time.Duration // between two requests about a run, a job or an operation
	FastPoll time.Duration // between two requests about something that takes less than a second
	Redraw   time.Duration // between two requests of status --watch
	Report   time.Duration // between two lines about the same task in a log
	// Stuck is how long the same problem lasts before a command stops following.
	Stuck time.Duration
	// Election is how long a cluster may be without a Raft leader.
	Election time.Duration
	LongPoll time.Duration // how long a request for new events may wait for one
}

func defaultTiming() Timing {
	return Timing{
		Poll: 200 * time.Millisecond, FastPoll: 50 * time.Millisecond, Redraw: time.Second, Report: 10 * time.Second,
		Stuck: 15 * time.Second, Election: 3 * time.Second, LongPoll: 20 * time.Second,
	}
}

// AddFlags adds the flags of all commands.
func (a *App) AddFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.StringVar(&a.addr, "addr", "", "comma-separated `HOST:PORT` addresses of nodes (RAM_ADDR; default: the local ramd)")
	flags.StringVar(&a.tokenFile, "token-file", "", "read the API token from `FILE` (RAM_TOKEN_FILE, RAM_TOKEN)")
	flags.StringVarP(&a.output, "output", "o", outputText, "output `FORMAT`: text or json")
}

// Execute runs the command that the arguments name, and returns the exit code.
func (a *App) Execute(ctx context.Context, root *cobra.Command) int {
	root.SilenceErrors, root.SilenceUsage = true, true // finish writes them
	root.SetArgs(a.Sys.Args)
	root.SetIn(a.Sys.Stdin)
	root.SetOut(a.Sys.Stdout)
	root.SetErr(a.Sys.Stderr)
	cmd, err := root.ExecuteContextC(ctx)
	return a.finish(cmd, err)
}

// finish writes the error and chooses the exit code.
func (a *App) finish(cmd *cobra.Command, err error) int {
	var code ExitCode
	switch {
	case err == nil:
		return int(ExitDone)
	case errors.As(err, &code):
		return int(code)
	}
	fmt.Fprintf(a.Sys.Stderr, "ramctrl: %s\n", Explained(err))
	var usage UsageError
	if !a.ran || errors.As(err, &usage) {
		fmt.Fprintf(a.Sys.Stderr, "See %s --help.\n", cmd.CommandPath())
		return int(ExitUsage)
	}
	return int(ExitError)
}

// Action is what a command does once its flags and arguments are in order.
type Action = func(ctx context.Context, cmd *cobra.Command, args []string) error

// Do makes an action the RunE of a cobra command.
func (a *App) Do(act Action) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		a.ran = true
		if err := a.checkOutput(cmd); err != nil {
			return err
		}
		return act(cmd.Context(), cmd, args)
	}
}
