// Package ramd implements ramd's command line: flags, environment variables and output. "ramd start" runs package
// daemon; stop, status, info and log-level act on a running ramd; recover creates a new cluster from one remaining
// node; open runs a program on a backup. The package also provides the internal commands that ramd and PostgreSQL run,
// such as "ramd guard" and "ramd wal".
package ramd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/cluster/detector"
	"github.com/ramhq/ram/cmd/internal/node/opening"
	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
	"github.com/ramhq/ram/cmd/internal/routing/endpoint"
	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/backup/zstdenc"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/spec/specfile"
)

// Exit codes of ramd.
const (
	exitDone       = 0
	exitError      = 1
	exitUsage      = 2
	exitNotRunning = 3 // as in LSB init scripts
)

// errUsage is an error in the command line or the environment. For it, Main suggests --help and returns exitUsage.
type errUsage struct{ error }

// Unwrap returns the wrapped error.
func (e errUsage) Unwrap() error { return e.error }

// Main runs ramd and returns the exit code. The arguments exclude the program name.
func Main(args []string, stdin io.Reader, stdout, stderr *os.File) int {
	// The internal commands bypass cobra: only ramd and PostgreSQL run them.
	if len(args) == 1 && args[0] == guardCommand {
		return guard.Main(stdin, stdout, stderr)
	}
	if len(args) > 0 && args[0] == poolerCommand {
		return pgbouncer.Main(stdin, stdout, stderr)
	}
	if len(args) == 2 && args[0] == keeperCommand {
		if endpoint.KeeperMain(args[1], detector.PostgresResponds) != nil {
			return exitError
		}
		return exitDone
	}
	if len(args) == 1 && args[0] == evaluateCommand {
		return specfile.ServeEvaluation(stdin, stdout)
	}
	if len(args) > 0 && args[0] == walCommand {
		return runWAL(args[1:], stderr)
	}
	if len(args) == 1 && args[0] == opening.ChildCommand {
		if err := opening.ChildMain(stdin, stdout); err != nil {
			fmt.Fprintln(stderr, err)
			return exitError
		}
		return exitDone
	}
	root := Command()
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	err := root.ExecuteContext(context.Background())
	if err == nil {
		return exitDone
	}
	if status, ok := errors.AsType[exitStatus](err); ok {
		return int(status)
	}
	if errors.Is(err, errUnhealthy) {
		// ramd health has already printed the problems.
		return exitError
	}
	fmt.Fprintf(stderr, "ramd: %s\n", err)
	if _, ok := errors.AsType[errUsage](err); ok {
		fmt.Fprintln(stderr, "Try ramd --help.")
		return exitUsage
	}
	if errors.Is(err, daemon.ErrNotRunning) {
		return exitNotRunning
	}
	return exitError
}

// stopAllSignal stops ramd and its PostgreSQL. "ramd stop --postgres" sends it.
const stopAllSignal = syscall.SIGUSR1

// leaveSignal is like stopAllSignal, but a primary switches over first, as when its host shuts down. The removal of the
// package sends it.
const leaveSignal = syscall.SIGPWR

// evaluateCommand evaluates a spec in a subprocess. Only ramd itself starts it.
const evaluateCommand = "evaluate"

// guardCommand runs the guard of a PostgreSQL server. Only ramd itself starts it.
const guardCommand = "guard"

// poolerCommand runs PgBouncer. Only ramd itself starts it. Its arguments only identify it in process listings.
const poolerCommand = "pooler"

// keeperCommand keeps the virtual IP address while ramd is stopped. Only ramd itself starts it.
const keeperCommand = "keep-address"

// Command returns ramd with all its commands, for manual pages and completions.
func Command() *cobra.Command {
	root := &cobra.Command{
		Use:   "ramd",
		Short: "The daemon that runs PostgreSQL on this host according to the cluster's spec",
		Long: `ramd runs on every host of a PostgreSQL cluster. The daemons of a cluster form
one Raft group, which stores the cluster's spec, and set up and run the PostgreSQL
servers that the spec describes. Use ramctrl to plan and apply changes.

Every flag of ramd start can also be set by an environment variable, for example --data-dir
by RAMD_DATA_DIR. The flag takes precedence.

Exit codes: 0 success, 1 error, 2 usage error, 3 ramd is not running on this host.`,
		SilenceUsage: true, SilenceErrors: true,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.Version = describeBuild()
	root.SetVersionTemplate("ramd {{.Version}}\n")
	root.Flags().Bool("version", false, "print the version of ramd")
	// Only ramd recover prompts, and defines the flag itself. The other commands accept it, as those of ramctrl do.
	root.PersistentFlags().Bool("auto-approve", false, "skip interactive approval")
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return errUsage{err} })
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return setFromEnvironment(cmd) }
	root.AddCommand(startCommand(), stopCommand(), restartCommand(), statusCommand(), healthCommand(), infoCommand(),
		configCommand(), logLevelCommand(), recoverCommand(), openCommand(), dropsCommand(), versionCommand())
	return root
}

func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2
	if similar := cmd.SuggestionsFor(args[0]); len(similar) > 0 {
		return errUsage{fmt.Errorf("unknown command %q: did you mean %s?", args[0], strings.Join(similar, " or "))}
	}
	return errUsage{fmt.Errorf("%s takes no arguments, but got %q", cmd.CommandPath(), args[0])}
}

// runtimeEnvironment returns the Go runtime variables that ramd was started with, to be passed on to the ramd commands
// that PostgreSQL runs.
func runtimeEnvironment() []string {
	var env []string
	for _, name := range []string{"GODEBUG", "GORACE", "GOTRACEBACK"} {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// variables maps flag names to the environment variables that set them, for all commands.
var variables = map[string]string{
	"spec": "RAMD_SPEC", "spec-root": "RAMD_SPEC_ROOT", "var": "RAMD_VAR", "var-file": "RAMD_VAR_FILE", "watch": "RAMD_WATCH",
	"node": "RAMD_NODE", "node-id": "RAMD_NODE_ID", "address": "RAMD_ADDRESS", "port": "RAMD_API_PORT",
	"cluster-name": "RAMD_CLUSTER_NAME", "data-dir": "RAMD_DATA_DIR", "daemonize": "RAMD_DAEMONIZE",
	"watchdog": "RAMD_WATCHDOG", "host-file": "RAMD_HOST_FILE", "key-file": "RAMD_KEY_FILE",
	"git-url": "RAMD_GIT_URL", "git-path": "RAMD_GIT_PATH", "git-branch": "RAMD_GIT_BRANCH", "git-tag": "RAMD_GIT_TAG",
	"git-ssh-key-file": "RAMD_GIT_SSH_KEY_FILE", "git-known-hosts-file": "RAMD_GIT_KNOWN_HOSTS_FILE",
	"git-token-file": "RAMD_GIT_TOKEN_FILE", "git-ca-file": "RAMD_GIT_CA_FILE",
	"log-level": "RAMD_LOG_LEVEL", "log-format": "RAMD_LOG_FORMAT", "log-file": "RAMD_LOG_FILE",
}

// setFromEnvironment sets the flags that are missing on the command line from RAMD_ variables.
func setFromEnvironment(cmd *cobra.Command) error {
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		flag := cmd.Flags().Lookup(name)
		if flag == nil || flag.Changed {
			continue
		}
		v := os.Getenv(variables[name])
		if v == "" { // unit files and container files often contain unused variables without a value
			continue
		}
		if spec := cmd.Flags().Lookup("config"); name == "spec" && spec != nil && spec.Changed {
			continue // --config is an alias of --spec
		}
		if err := flag.Value.Set(v); err != nil {
			return errUsage{fmt.Errorf("%s=%q: %w", variables[name], v, err)}
		}
	}
	return nil
}

// describeBuild returns the version of ramd, and that of libzstd if it is linked.
func describeBuild() string {
	if library := zstdenc.Library(); library != "" {
		return buildinfo.String() + " with " + library
	}
	return buildinfo.String()
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of ramd", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), "ramd", describeBuild())
			return err
		},
	}
}
