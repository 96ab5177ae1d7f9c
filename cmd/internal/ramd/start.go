package ramd

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
	"github.com/ramhq/ram/cmd/internal/ramd/systemd"
	"github.com/ramhq/ram/spec/hostfile"
	"github.com/ramhq/ram/spec/ramdconf"
	"github.com/ramhq/ram/spec/specfile"
)

type startFlags struct {
	daemon.Options
	log        logs.Options
	output     string
	foreground bool
	daemonize  bool
}

func startCommand() *cobra.Command {
	var f startFlags
	cmd := &cobra.Command{
		Use:   "start --spec cluster.hcl [--node NAME]",
		Short: "Run the daemon for one node of a cluster",
		Long: `Runs the daemon for one node in the foreground, until SIGTERM or ramd stop.

For a new cluster, start the daemons of all nodes with the same spec. They form the
cluster as soon as all voters are running. To add a node to an existing cluster,
apply a spec that contains the node, and start its daemon with that spec.
PostgreSQL is set up by ramctrl apply, or immediately with --watch.

With --git-url, ramd reads the spec from a Git repository instead, and the cluster sets
itself up from the head commit. That spec needs a source block. From then on the cluster
follows the source block, and a ramd that restarts uses its stored copy of the spec.

PostgreSQL keeps running while ramd is stopped or upgraded, with one exception: a
primary stops when its lease (failover.lease) expires if its ramd was killed, or was
stopped in async mode, and is not started again before that. When systemd shuts down the
host, ramd first switches over to another node if it can, and then stops PostgreSQL.

With --config, ramd also accepts a legacy ramd.conf, for evaluation. ramctrl spec import
converts it to a spec and reports how each key was translated. Without any file, --address
starts a single-node cluster for evaluation, with this host as node 1.

On SIGHUP, ramd reopens the file given by --log-file, as logrotate requires.`,
		Example: `  ramd start --spec cluster.hcl --node a
  ramd start --git-url https://git.example.org/ops/databases.git --git-path clusters/orders
  ramd start --spec /etc/ram/cluster.hcl --node a --data-dir /var/lib/ram --watch
  ramd start --spec cluster.hcl --node-id 2 --log-file /var/log/ramd.log
  ramd start --config /etc/ramd.conf
  ramd start --node-id 1 --address 127.0.0.1 --port 8080`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runStart(cmd, f) },
	}
	fs := cmd.Flags()
	addSpecFlags(cmd, &f.Options)
	fs.StringVar(&f.DataDir, "data-dir", "", "ramd's own directory (default /var/lib/ram/CLUSTER/NODE as root)")
	fs.BoolVar(&f.Watch, "watch", false, "apply the spec file automatically whenever it changes")
	fs.StringVar(&f.HostFile, "host-file", "",
		"root-owned file that grants specs additional permissions on this host (default /etc/ram/host.hcl)")
	fs.StringVar(&f.KeyFile, "key-file", "",
		"cluster key file, created by ramctrl secrets keygen (default /etc/ram/CLUSTER.key, if it exists)")
	fs.StringVar(&f.Watchdog, "watchdog", "", "watchdog device, such as /dev/watchdog, "+
		"with which the kernel resets this host if the guard of a primary hangs")
	fs.StringVar(&f.log.Level, "log-level", "info",
		"trace, debug, info, warn or error; change it at run time with ramctrl logs level")
	fs.StringVar(&f.log.Format, "log-format", "auto", "json, text, or auto, which is text on a terminal and json otherwise")
	fs.StringVar(&f.log.File, "log-file", "", "also write the log to this file, as JSON")
	fs.BoolVar(&f.foreground, "foreground", false, "stay in the foreground (the default)")
	fs.BoolVar(&f.daemonize, "daemonize", false, "continue in the background after the daemon has started")
	fs.StringVarP(&f.output, "output", "o", outputText, "output format of --daemonize: text or json")
	cmd.MarkFlagsMutuallyExclusive("git-url", "watch")
	cmd.MarkFlagsMutuallyExclusive("foreground", "daemonize")
	return cmd
}

// addSpecFlags adds the flags that select the spec and this host's node in it.
func addSpecFlags(cmd *cobra.Command, o *daemon.Options) {
	fs := cmd.Flags()
	fs.StringVar(&o.SpecPath, "spec", "", "the cluster's spec: a file, or a directory with *.hcl files")
	fs.StringVar(&o.SpecPath, "config", "",
		"the same as --spec; also accepts a legacy ramd.conf (default /etc/ramd.conf, if neither flag is given)")
	cmd.MarkFlagsMutuallyExclusive("spec", "config")
	fs.StringVar(&o.Git.URL, "git-url", "", "URL of a Git repository with the spec, instead of --spec; --var-file is then a path in it")
	fs.StringVar(&o.Git.Path, "git-path", "", "the spec in the repository: a file, or a directory with *.hcl files (default: its root)")
	fs.StringVar(&o.Git.Branch, "git-branch", "", "the branch to fetch (default: the repository's default branch)")
	fs.StringVar(&o.Git.Tag, "git-tag", "", "a range of versions such as v1.*, whose highest tag is fetched instead of a branch")
	fs.StringVar(&o.Git.SSHKeyFile, "git-ssh-key-file", "", "file with the private SSH key for the repository")
	fs.StringVar(&o.Git.KnownHostsFile, "git-known-hosts-file", "",
		"file with the server's SSH host key, besides /etc/ssh/ssh_known_hosts")
	fs.StringVar(&o.Git.TokenFile, "git-token-file", "", "file with the access token for HTTPS")
	fs.StringVar(&o.Git.CAFile, "git-ca-file", "", "file with the CA certificates for HTTPS (default: those of the system)")
	cmd.MarkFlagsMutuallyExclusive("git-url", "spec")
	cmd.MarkFlagsMutuallyExclusive("git-url", "config")
	fs.StringVar(&o.Node, "node", "",
		"the name of this host's node in the spec (default: the node whose host is an address of this machine)")
	fs.IntVar(&o.NodeID, "node-id", 0, "select this host's node in the spec by its number instead of its name")
	fs.StringVar(&o.Address, "address", "", "select this host's node in the spec by its host attribute instead of its name")
	fs.IntVar(&o.Port, "port", 0, "select this host's node in the spec by its API port (RAMD_API_PORT)")
	fs.StringVar(&o.ClusterName, "cluster-name", "", "reject the spec unless the cluster has this name")
	fs.StringArrayVar(&o.Vars, "var", nil, "value of a variable in the spec: name=value")
	fs.StringVar(&o.SpecRoot, "spec-root", "",
		"directory inside which the spec may read modules and files (default the spec's directory)")
	fs.StringArrayVar(&o.VarFiles, "var-file", nil, "file with values of variables in the spec")
}

func runStart(cmd *cobra.Command, f startFlags) error {
	if err := checkOutput(f.output); err != nil {
		return err
	}
	if f.Git.URL != "" { // the flags exclude each other, but a service's environment may name a spec file as well
		f.SpecPath, f.Watch = "", false
	}
	useDefaultFile(&f.Options)
	rejected := f.useLegacyFile(cmd)
	log, err := logs.Open(os.Stderr, f.log)
	if err != nil {
		return errUsage{err}
	}
	if rejected != "" {
		logger := log.Component(logs.Daemon)
		logger.Warn().Str("reason", rejected).Msg("log_file in the legacy ramd.conf is not used; name the file with --log-file")
	}
	// Saved for reexec, because FromEnvironment unsets systemd's variables.
	environ := os.Environ()
	f.Service, err = systemd.FromEnvironment()
	if err != nil {
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	f.GuardCommand = []string{program, guardCommand}
	f.PoolerCommand = []string{program, poolerCommand}
	f.Env = runtimeEnvironment()
	f.KeeperCommand = []string{program, keeperCommand}
	// Use the running binary: a version installed since may encode specs differently.
	f.Evaluator = &specfile.Evaluator{Command: []string{"/proc/self/exe", evaluateCommand}}
	if f.daemonize && !f.foreground { // --foreground takes precedence over RAMD_DAEMONIZE
		return daemonize(cmd, program, f)
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	stopAll := make(chan os.Signal, 1)
	signal.Notify(stopAll, stopAllSignal)
	defer signal.Stop(stopAll)
	leave := make(chan os.Signal, 1)
	signal.Notify(leave, leaveSignal)
	defer signal.Stop(leave)
	f.StopAll, f.Leave = stopAll, leave
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	go reloadLog(ctx, hup, log, f.Options)
	running, stopRestart := signal.NotifyContext(ctx, restartSignal)
	defer stopRestart()
	reapInherited()
	err = daemon.Run(running, f.Options, log)
	// Only restartSignal cancels running without ctx.
	if restart := running.Err() != nil && ctx.Err() == nil; restart && err == nil {
		return reexec(program, environ, f.Service != nil)
	}
	return err
}

// defaultFile is the configuration file of the legacy ramd.
const defaultFile = "/etc/ramd.conf"

// useDefaultFile chooses defaultFile if no spec is named, and it exists.
func useDefaultFile(o *daemon.Options) {
	if _, err := os.Stat(defaultFile); err == nil && o.SpecPath == "" && o.Git.URL == "" {
		o.SpecPath = defaultFile
	}
}

// useLegacyFile applies the logging settings of a legacy ramd.conf, which are not part of a spec. Errors in the file are
// reported later, when the spec is read. Permission to edit a spec must not allow making root write to arbitrary files,
// so log_file is ignored if another user can modify the file; rejected then describes that user.
func (f *startFlags) useLegacyFile(cmd *cobra.Command) (rejected string) {
	text, err := os.ReadFile(f.SpecPath)
	if err != nil || !ramdconf.Is(f.SpecPath, text) {
		return ""
	}
	// With version 0, Read derives PostgreSQL's version from the file or the installation.
	older, err := ramdconf.Read(text, 0, ramdconf.Installed)
	if err != nil {
		return ""
	}
	isSet := func(flag string) bool { return cmd.Flags().Changed(flag) || os.Getenv(variables[flag]) != "" }
	if older.LogLevel != "" && !isSet("log-level") {
		f.log.Level = older.LogLevel
	}
	if older.LogFile == "" || isSet("log-file") {
		return ""
	}
	if rejected = hostfile.ReplaceableReason(f.SpecPath, uint32(os.Geteuid())); rejected == "" {
		f.log.File = older.LogFile
	}
	return rejected
}

// reloadLog reopens the log file on each SIGHUP, and applies the level that ramd log-level has requested, if any.
func reloadLog(ctx context.Context, hup <-chan os.Signal, log *logs.Log, opts daemon.Options) {
	logger := log.Component(logs.Daemon)
	// Remove a stale file, whose level would otherwise be applied at the next SIGHUP.
	if dir, err := opts.FindDataDir(ctx); err == nil {
		_ = os.Remove(logLevelFile(dir))
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-hup:
		}
		if err := log.Reopen(); err != nil {
			logger.Warn().Err(err).Msg("could not reopen the log file; still writing to the old one")
		}
		dir, err := opts.FindDataDir(ctx)
		if err != nil {
			continue
		}
		if err := takeLogLevel(logLevelFile(dir), log, logger); err != nil {
			logger.Warn().Err(err).Msg("could not change the log level; set it again with ramd log-level")
		}
	}
}

// takeLogLevel applies the log level in a file, and removes the file.
func takeLogLevel(path string, log *logs.Log, logger zerolog.Logger) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	component, level, ok := strings.Cut(strings.TrimSpace(string(text)), " ")
	if !ok {
		component, level = "", component
	}
	logger.Info().Str("of", component).Str("to", level).Msg("changing the log level")
	return log.Set(component, level)
}

// logLevelFile returns the path of the file to which ramd log-level writes the level before it sends SIGHUP.
func logLevelFile(dataDir string) string { return filepath.Join(dataDir, "log-level") }
