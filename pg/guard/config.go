package guard

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// maxSocketPath is the maximum length of a Unix socket's path in bytes: sun_path without the terminating zero.
const maxSocketPath = 107

// Config is everything that a guard needs to start a postmaster. Spawn writes it to the guard's standard input, so that
// the configuration does not appear in the process list.
type Config struct {
	// Version is the version of the ramd that starts the guard. It is only shown in Status.
	Version string `json:"version,omitempty"`
	// Binary is the absolute path of the postgres executable, and Args are its arguments.
	Binary string   `json:"binary"`
	Args   []string `json:"args,omitempty"`
	// Env is the complete environment of the postmaster.
	Env []string `json:"env,omitempty"`
	// DataDir is the data directory. The guard locks it, and it is the working directory of the postmaster.
	DataDir string `json:"data_dir"`
	// ServerSockets are the paths of the Unix sockets that the postmaster creates. The guard removes their stale lock
	// files.
	ServerSockets []string `json:"server_sockets,omitempty"`
	// User is the system user that runs the postmaster and owns its files. The zero value means the guard's own user.
	User sysuser.User `json:"user,omitzero"`
	// Socket is the guard's control socket. ExitFile is where the guard records the postmaster's exit status. The
	// output of the postmaster is appended to ServerLog.
	Socket    string `json:"socket"`
	ExitFile  string `json:"exit_file"`
	ServerLog string `json:"server_log"`
	// GuardLog is the guard's own log.
	GuardLog string `json:"guard_log"`
	// StopTimeout applies when the guard itself receives SIGTERM or SIGINT. It is how long the fast shutdown may make
	// no progress before the guard escalates to an immediate one. The default is one minute.
	StopTimeout time.Duration `json:"stop_timeout,omitempty"`
	// Lease is how long the server may run without a renewal, counted from the call of Spawn. Zero starts the server
	// without a lease, as a standby. Term is the term of the lease.
	Lease time.Duration `json:"lease,omitempty"`
	Term  uint64        `json:"term,omitempty"`
	// Watchdog is the path of a kernel watchdog such as /dev/watchdog, or empty. The watchdog resets the machine if the
	// guard hangs or dies while the server holds a lease. If the device cannot be opened, the guard only logs a
	// warning.
	Watchdog string `json:"watchdog,omitempty"`
	// Hold is ignored.
	Hold *Hold `json:"hold,omitempty"`
	// SpawnedNS is the time of the call of Spawn, on CLOCK_BOOTTIME. Spawn sets it.
	SpawnedNS int64 `json:"spawned_ns,omitempty"`

	// ignored is Status.Ignored. The guard is the installed program, which may be older than the running ramd.
	ignored string
}

const defaultStopTimeout = time.Minute

func readConfig(r io.Reader) (Config, error) {
	cfg, err := decodeConfig(r)
	if err != nil {
		return Config{}, fmt.Errorf("read the guard's configuration from standard input: %w; a guard is started by ramd, not manually", err)
	}
	cfg.StopTimeout = cmp.Or(cfg.StopTimeout, defaultStopTimeout)
	return cfg, cfg.check()
}

func decodeConfig(r io.Reader) (cfg Config, err error) {
	var text json.RawMessage
	if err := json.NewDecoder(r).Decode(&text); err != nil {
		return Config{}, err
	}
	// An unknown field, as from a newer ramd, is no error. The guard reports it in its status.
	cfg.ignored, err = strictjson.DecodeMessage(text, &cfg)
	return cfg, err
}

func (cfg Config) check() error {
	for name, path := range map[string]string{
		"binary": cfg.Binary, "data directory": cfg.DataDir, "socket": cfg.Socket,
		"exit file": cfg.ExitFile, "server log": cfg.ServerLog, "guard log": cfg.GuardLog,
	} {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("guard: the %s %q is not an absolute path", name, path)
		}
	}
	return checkSocketPath(cfg.Socket)
}

// ErrSocketPath is returned if the path of a socket is too long for the kernel.
var ErrSocketPath = errors.New("path is too long for a unix socket")

func checkSocketPath(path string) error {
	if len(path) <= maxSocketPath {
		return nil
	}
	return fmt.Errorf("guard: %w: %s has %d bytes and the limit is %d; choose a shorter directory for ramd's state (--data-dir)",
		ErrSocketPath, path, len(path), maxSocketPath)
}
