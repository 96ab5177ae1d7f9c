package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// report is the line that a guard writes to its standard output when it has started.
type report struct {
	Status *Status `json:"status,omitempty"`
	Error  string  `json:"error,omitempty"`
	// Busy is set if another guard has locked the data directory.
	Busy bool `json:"busy,omitempty"`
}

// Main runs a guard and returns the exit code of the process. It reads the configuration, as written by Spawn, from in.
// It writes one line to out when the postmaster has started or failed to start, and logs to logs. No other code may run
// in the process, because Main reaps all children and handles all signals.
func Main(in io.Reader, out, logs io.Writer) int { return run(in, out, logs, syscall.Kill) }

// run is like Main, but signals the postmaster with sendSignal.
func run(in io.Reader, out, logs io.Writer, sendSignal func(int, syscall.Signal) error) int {
	logger := zerolog.New(logs).With().Str("component", "guard").Int("guard", os.Getpid()).Logger().Hook(timestamp{})
	cfg, err := readConfig(in)
	if err != nil {
		return failStartup(out, logger, err)
	}
	syscall.Umask(0o077)
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	// The guard must survive the exit of the ramd that has started it, and that reads its output.
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)

	lock, err := lockDataDir(cfg.User, cfg.DataDir)
	if err != nil {
		return failStartup(out, logger, err)
	}
	if err := clearLeftovers(cfg, logger); err != nil {
		return failStartup(out, logger, err)
	}
	control, err := listenControl(cfg.Socket)
	if err != nil {
		return failStartup(out, logger, err)
	}
	lease, err := newLease()
	if err != nil {
		control.close()
		return failStartup(out, logger, err)
	}
	defer lease.close()
	g := &guard{
		cfg: cfg, logger: logger, server: newServer(sendSignal), control: control, lock: lock, lease: lease, state: Running,
		watchdog: &watchdog{path: cfg.Watchdog, logger: logger},
	}
	// start forks the postmaster, and loop returns when all its processes have exited.
	if err := g.start(); err != nil {
		control.close()
		return failStartup(out, logger, err)
	}
	_ = json.NewEncoder(out).Encode(report{Status: g.snapshot()}) // the reader may have exited
	g.loop(signals)
	return 0
}

// timestamp is a zerolog.Hook that adds the time to each line, in the format of ramd's log.
type timestamp struct{}

// Run implements zerolog.Hook.
func (timestamp) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	e.Str("timestamp", time.Now().Format("2006-01-02T15:04:05.000Z07:00"))
}

func failStartup(out io.Writer, logger zerolog.Logger, err error) int {
	logger.Error().Err(err).Msg("the guard did not start")
	_ = json.NewEncoder(out).Encode(report{Error: err.Error(), Busy: errors.Is(err, ErrBusy)})
	return 1
}

// ErrBusy is returned when another guard has locked the data directory.
var ErrBusy = errors.New("another guard holds the data directory")

// lockTimeout is how long a guard waits for the lock of a previous guard that is about to exit.
const lockTimeout = 2 * time.Second

// lockDataDir takes the lock that allows only one guard per data directory. The lock is on the directory itself: it
// needs no file, is released when its holder exits, and follows the directory through a rename.
func lockDataDir(as sysuser.User, path string) (*os.File, error) {
	dir, err := as.OpenDir(path)
	if err != nil {
		return nil, fmt.Errorf("open the data directory: %w", err)
	}
	if err := flock.Lock(dir, lockTimeout); err != nil {
		dir.Close()
		if errors.Is(err, flock.ErrLocked) {
			return nil, fmt.Errorf("%w %s", ErrBusy, path)
		}
		return nil, fmt.Errorf("lock the data directory %s: %w", path, err)
	}
	return dir, nil
}

// orphanExitTimeout is how long a postmaster may take to exit after its guard was killed. The postmaster kills its own
// children after 5 s.
const orphanExitTimeout = 8 * time.Second

// clearLeftovers ensures that no process of a previous server uses the data directory. If a guard was killed, its
// postmaster is shutting down, and clearLeftovers waits for the postmaster to exit. Orphaned processes are killed,
// because they could continue to commit and would keep the shared memory in use.
func clearLeftovers(cfg Config, logger zerolog.Logger) error {
	dataDir := cfg.DataDir
	for deadline := time.Now().Add(orphanExitTimeout); ; time.Sleep(5 * time.Millisecond) {
		pid := Postmaster(dataDir)
		if pid == 0 {
			break
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("postmaster %d already runs on %s; stop it (pg_ctl -D %s stop)", pid, dataDir, dataDir)
		}
	}
	found, err := Processes(dataDir)
	if err != nil {
		return err
	}
	if len(found) > 0 {
		logger.Warn().Int("processes", len(found)).Msg("killing the orphaned processes of a dead postmaster")
	}
	ctx, cancel := context.WithTimeout(context.Background(), orphanExitTimeout)
	defer cancel()
	if err := KillLeftovers(ctx, dataDir); err != nil {
		return err
	}
	return RemoveStaleLocks(cfg.User, dataDir, cfg.ServerSockets...)
}

// protectFromOOM makes the OOM killer prefer other processes to the guard and the postmaster, because killing the
// postmaster terminates all sessions. It returns the environment variables with which the postmaster resets the OOM
// score of its children. protectFromOOM has no effect without CAP_SYS_RESOURCE.
//
// See https://www.postgresql.org/docs/current/kernel-resources.html#LINUX-MEMORY-OVERCOMMIT.
func protectFromOOM() []string {
	const own = "/proc/self/oom_score_adj"
	if err := os.WriteFile(own, []byte("-900"), 0); err != nil {
		return nil
	}
	return []string{"PG_OOM_ADJUST_FILE=" + own, "PG_OOM_ADJUST_VALUE=0"}
}
