// Package cli provides the infrastructure shared by all ramctrl commands: global flags, API clients, output,
// confirmation prompts and exit codes.
//
// A token has the form SECRET.CA, where CA identifies the cluster's certificate authority. With that part, the client
// uses TLS and verifies ramd; without it, the client uses plain HTTP.
package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
)

// App holds the state of one ramctrl invocation.
type App struct {
	Sys    System
	Timing Timing
	// Transport overrides the HTTP transport. If nil, the real network is used.
	Transport http.RoundTripper
	// AutoApprove skips all prompts. Every command accepts the flag, so that scripts need not list those that prompt.
	AutoApprove bool

	addr      string
	tokenFile string
	output    string

	// ctx is the context of Execute. It ends the search for the cluster, which any call of Client may begin.
	ctx context.Context
	// named is the spec that the command has selected with UseSpec.
	named namedSpec
	// located caches the result of specAddrs.
	located []string
	// foundNoSpec is set if a client uses defaultAddr because there is neither a local ramd nor a spec.
	foundNoSpec bool

	// input buffers standard input for prompts. It is nil until the first prompt.
	input *bufio.Reader
	// ran is set once a command's action has started. Earlier errors are usage errors from cobra.
	ran bool
}

// New returns an App with the default timing that uses the real network.
func New(sys System) *App { return &App{Sys: sys, Timing: defaultTiming()} }

// Timing holds the polling intervals and timeouts of the commands.
type Timing struct {
	Poll     time.Duration // polling interval for runs, jobs and operations
	FastPoll time.Duration // polling interval for work that takes less than a second
	Redraw   time.Duration // refresh interval of status --watch
	Report   time.Duration // interval between progress lines for one task in non-interactive output
	// Stuck is how long a problem must persist before a command stops following a run or operation.
	Stuck time.Duration
	// Election is how long to tolerate the absence of a Raft leader.
	Election time.Duration
	LongPoll time.Duration // maximum wait of a long poll for events
}

func defaultTiming() Timing {
	return Timing{
		Poll: 200 * time.Millisecond, FastPoll: 50 * time.Millisecond, Redraw: time.Second, Report: 10 * time.Second,
		Stuck: 15 * time.Second, Election: 3 * time.Second, LongPoll: 20 * time.Second,
	}
}

// AddFlags adds the global flags to root.
func (a *App) AddFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.StringVar(&a.addr, "addr", "", "comma-separated `HOST:PORT` addresses of nodes (RAM_ADDR; default: local or from the spec)")
	flags.StringVar(&a.tokenFile, "token-file", "", "read the API token from `FILE` (RAM_TOKEN_FILE, RAM_TOKEN)")
	flags.BoolVar(&a.AutoApprove, "auto-approve", false, "skip interactive approval")
	flags.StringVarP(&a.output, "output", "o", outputText, "output `FORMAT`: text or json")
}

// Execute runs the command selected by a.Sys.Args, prints its error, if any, and returns the exit code.
func (a *App) Execute(ctx context.Context, root *cobra.Command) int {
	a.ctx = ctx
	root.SilenceErrors, root.SilenceUsage = true, true // finish prints them
	rejectUnknownSubcommands(root)
	root.SetArgs(a.Sys.Args)
	root.SetIn(a.Sys.Stdin)
	root.SetOut(a.Sys.Stdout)
	root.SetErr(a.Sys.Stderr)
	cmd, err := root.ExecuteContextC(ctx)
	return a.finish(cmd, err)
}

// rejectUnknownSubcommands makes a misspelled subcommand a usage error with suggestions, which cobra does only for the
// root. Cobra does not validate the arguments of a command without an action, and would exit with 0. Each such command
// therefore gets an action that prints its help.
func rejectUnknownSubcommands(parent *cobra.Command) {
	for _, cmd := range parent.Commands() {
		if !cmd.HasSubCommands() {
			continue
		}
		cmd.Args, cmd.SuggestionsMinimumDistance = unknownSubcommand, 2 // cobra's distance for the root
		if !cmd.Runnable() {
			cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
		}
		rejectUnknownSubcommands(cmd)
	}
}

// unknownSubcommand is like [cobra.NoArgs], but its error lists similar subcommands.
func unknownSubcommand(cmd *cobra.Command, args []string) error {
	err := cobra.NoArgs(cmd, args)
	if err == nil {
		return nil
	}
	if similar := cmd.SuggestionsFor(args[0]); len(similar) > 0 {
		return fmt.Errorf("%w\n\nDid you mean this?\n\t%s", err, strings.Join(similar, "\n\t"))
	}
	return err
}

// finish prints err, if any, and returns the exit code.
func (a *App) finish(cmd *cobra.Command, err error) int {
	if err == nil {
		return int(ExitDone)
	}
	if code, ok := errors.AsType[ExitCode](err); ok {
		return int(code) // the command has already printed its outcome
	}
	if a.foundNoSpec && errors.Is(err, api.ErrUnreachable) {
		err = fmt.Errorf("%w. On a workstation, run ramctrl in the directory of the cluster's spec", err)
	}
	exit := ExitError
	if _, usage := errors.AsType[UsageError](err); usage || !a.ran {
		exit = ExitUsage
	}
	if !a.ran { // cobra may have stopped before it parsed -o
		lenient := &cobra.Command{FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true}}
		a.AddFlags(lenient)
		_ = lenient.ParseFlags(a.Sys.Args)
	}
	if a.JSON() {
		a.printJSONError(ExplainError(err), exit)
		return int(exit)
	}
	a.Warn("ramctrl: %s", ExplainError(err))
	if exit == ExitUsage {
		a.Warn("See %s --help.", cmd.CommandPath())
	}
	return int(exit)
}

// Action is the body of a command. It runs after flags and arguments are validated.
type Action = func(ctx context.Context, cmd *cobra.Command, args []string) error

// Do adapts act for use as the RunE of a cobra command.
func (a *App) Do(act Action) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		a.ran = true
		if err := a.checkOutput(cmd); err != nil {
			return err
		}
		return act(cmd.Context(), cmd, args)
	}
}

// DoWithClient is like [App.Do], but first creates a client with [App.Client]. A command that validates its flags or
// arguments uses Do instead, so that a usage error takes precedence over a missing token.
func (a *App) DoWithClient(
	act func(ctx context.Context, client *api.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		client, err := a.Client()
		if err != nil {
			return err
		}
		return act(ctx, client, args)
	})
}

// OneArg is a [cobra.PositionalArgs] that requires exactly one argument. Its error includes the command's synopsis.
func OneArg(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return fmt.Errorf("expected one argument, got %d; usage: %s", len(args), cmd.UseLine())
	}
	return nil
}
