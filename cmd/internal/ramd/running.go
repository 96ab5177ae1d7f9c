package ramd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
)

// localRamd finds the ramd that runs on this host, and sends requests to it.
type localRamd struct {
	daemon.Options
	output string
}

func (l *localRamd) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&l.DataDir, "data-dir", "", "the --data-dir that ramd was started with")
	cmd.Flags().StringVar(&l.SpecPath, "spec", "", "the spec that ramd was started with, if --data-dir is not given")
	cmd.Flags().StringVar(&l.Node, "node", "", "the node that ramd was started with, if --data-dir is not given")
}

// Output formats.
const (
	outputText = "text"
	outputJSON = "json"
)

// addOutput adds the --output flag, which is validated before cmd runs.
func (l *localRamd) addOutput(cmd *cobra.Command, defaultFormat string) {
	cmd.Flags().StringVarP(&l.output, "output", "o", defaultFormat, "text or json")
	cmd.PreRunE = func(*cobra.Command, []string) error { return checkOutput(l.output) }
}

func checkOutput(format string) error {
	if format != outputText && format != outputJSON {
		return errUsage{fmt.Errorf("unknown output format %q: use -o text or -o json", format)}
	}
	return nil
}

// processOutput is the JSON output of start, stop and restart.
type processOutput struct {
	Node    string `json:"node"`
	Cluster string `json:"cluster"`
	// PID is the ID of the running process; zero after ramd stop.
	PID int `json:"pid,omitempty"`
	// Log is the log file of a daemonized ramd.
	Log string `json:"log,omitempty"`
	// Postgres describes the resulting state of PostgreSQL on this host.
	Postgres string `json:"postgres,omitempty"`
}

// print writes a value as JSON, or a line of text.
func (l *localRamd) print(out io.Writer, value any, format string, args ...any) error {
	if l.output == outputJSON {
		return json.NewEncoder(out).Encode(value)
	}
	_, err := fmt.Fprintf(out, format+"\n", args...)
	return err
}

// findDataDir returns ramd's own directory, which the flags give directly or through the spec.
func (l *localRamd) findDataDir() (string, error) {
	if l.DataDir != "" {
		return filepath.Abs(l.DataDir)
	}
	if l.SpecPath == "" {
		return "", errUsage{errors.New("could not determine which ramd to use: " +
			"give the --data-dir that it was started with, or its --spec and --node, or set RAM_CLUSTER")}
	}
	s, err := l.Read(context.Background())
	if err != nil {
		return "", err
	}
	return l.ChooseDataDir(s)
}

// find returns the ramd running on the data directory. Without flags, it looks for a single ramd below the default
// directory. The error wraps daemon.ErrNotRunning if there is none.
func (l *localRamd) find() (dir string, r statedir.Running, err error) {
	if l.DataDir == "" && l.SpecPath == "" {
		parent, err := statedir.Default()
		if err != nil {
			return "", r, err
		}
		// With several, findDataDir returns the error that requests the flags.
		switch running := runningIn(parent); len(running) {
		case 0:
			return "", r, notRunningIn(parent)
		case 1:
			l.DataDir = running[0]
		}
	}
	if dir, err = l.findDataDir(); err != nil {
		return "", r, err
	}
	r, err = daemon.FindRunning(dir)
	if err != nil {
		return dir, r, err
	}
	if !daemon.HoldsLock(r.PID, dir) {
		return dir, r, fmt.Errorf("%w on %s: the last one (pid %d) was killed; start it again with ramd start",
			daemon.ErrNotRunning, dir, r.PID)
	}
	return dir, r, nil
}

// notRunningIn returns the error for a default directory below which no ramd runs. It wraps daemon.ErrNotRunning.
func notRunningIn(parent string) error {
	advice := "if it uses another directory, give its --data-dir"
	// Only root looks for the ramd of the service.
	if parent != statedir.System {
		advice = "if it runs as a service, use sudo; " + advice
	}
	return fmt.Errorf("%w in %s: %s", daemon.ErrNotRunning, parent, advice)
}

// runningIn returns the data directories of the ramds that run below a directory, in the selected cluster if any.
func runningIn(parent string) []string {
	var running []string
	for _, dir := range statedir.List(parent, os.Getenv(statedir.ClusterVariable)) {
		if r, err := daemon.FindRunning(dir); err == nil && daemon.HoldsLock(r.PID, dir) {
			running = append(running, dir)
		}
	}
	return running
}

// client finds the running ramd and returns a client for it.
func (l *localRamd) client(ctx context.Context) (*api.Client, error) {
	dir, r, err := l.find()
	if err != nil {
		return nil, err
	}
	return clientOf(ctx, dir, r)
}

// clientOf returns a client for a running ramd, with the admin token from its data directory.
func clientOf(ctx context.Context, dir string, r statedir.Running) (*api.Client, error) {
	token, err := os.ReadFile(filepath.Join(dir, statedir.AdminToken))
	if errors.Is(err, os.ErrNotExist) {
		reason := "see its log"
		if h, err := nodeInfo(ctx, r.Address); err == nil && h.WaitsFor != "" {
			reason = h.WaitsFor
		}
		return nil, fmt.Errorf("ramd (pid %d) is not a member of a cluster yet: %s", r.PID, reason)
	}
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("this user may not read the admin token of ramd (pid %d): run this as the user that runs ramd", r.PID)
	}
	if err != nil {
		return nil, err
	}
	return api.NewClient(api.ClientConfig{
		Addrs: []string{r.Address}, Token: strings.TrimSpace(string(token)),
		AttemptTimeout: 10 * time.Second,
	})
}

// nodeInfo returns the public description of the ramd at addr, without authenticating it.
func nodeInfo(ctx context.Context, addr string) (peer.NodeInfo, error) {
	connections := transport.New()
	defer connections.CloseIdleConnections()
	return peer.Client{HTTP: &http.Client{Transport: connections}}.NodeInfo(ctx, addr)
}
