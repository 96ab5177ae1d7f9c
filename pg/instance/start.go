package instance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/standby"
)

// StartOptions are the options of Process.Start.
type StartOptions struct {
	// Args are settings for the command line, which take precedence over the configuration files and ALTER SYSTEM.
	// Start adds the port and the socket directories.
	Args map[string]string
	// SocketDirs lists additional socket directories for clients. The server fails to start if any of them is unusable;
	// see UnusableSocketDirs.
	SocketDirs []string
	// Timeout is how long the server may take to accept connections, including crash recovery.
	// The default is one minute.
	Timeout time.Duration
	// Lease is how long the server may run before the first Renew, measured from the call to Start. Zero starts the
	// server without a lease, as for a standby. Term is the term of the lease.
	Lease time.Duration
	Term  uint64
	// ReturnOnWALWait makes Start return ErrStillStarting as soon as the server is waiting for WAL, which may never
	// become available, or for a snapshot; see pg.Server.AwaitsSnapshot.
	ReturnOnWALWait bool
	// Watchdog is the kernel watchdog, such as /dev/watchdog, that the guard uses while there
	// is a lease. It may be empty.
	Watchdog string
}

const defaultStartTimeout = time.Minute

// startPollInterval is the interval at which postmaster.pid is polled during startup.
const startPollInterval = 5 * time.Millisecond

// Start starts the server under a guard and waits until it accepts connections.
//
// If the server exits first, Start returns a *StartError. If it is not ready within o.Timeout, Start returns
// ErrStillStarting and startup continues. The server is not started if the error is datadir.ErrRunning,
// datadir.ErrForeign, datadir.ErrRewinding, datadir.ErrWALMissing or serverlog.ErrPortInUse.
func (p *Process) Start(ctx context.Context, o StartOptions) error {
	begin := time.Now()
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(o.Timeout, defaultStartTimeout))
	defer cancel()
	if err := p.checkStartable(ctx); err != nil {
		return err
	}
	if err := p.undoPromotion(ctx); err != nil {
		return fmt.Errorf("turn the server into a standby again after an interrupted promotion: %w", err)
	}
	if err := p.completeFirstSegment(ctx); err != nil {
		return fmt.Errorf("complete the first WAL segment of a new timeline: %w", err)
	}
	if err := p.dropConflictSlot(); err != nil {
		return fmt.Errorf("remove replication slot %s from a standby: %w", pg.ConflictSlot, err)
	}
	if err := standby.UnsyncSlots(p.dir); err != nil {
		return fmt.Errorf("take over the logical slots that PostgreSQL has synchronized: %w", err)
	}
	// An interrupted rewind or clone may have left the server's log directory next to the data directory.
	p.dir.Log.Restore()
	logged := p.logEnds()
	if o.Lease > 0 {
		// The preparation counts against the lease. Zero would start the server without one.
		o.Lease = max(1, o.Lease-time.Since(begin))
	}
	client, err := guard.Spawn(ctx, p.cfg.GuardCommand, p.guardConfig(o))
	if errors.Is(err, guard.ErrNoGuard) {
		// The server exited before the guard could be reached.
		if _, exitErr := guard.ReadExit(p.exitFile()); exitErr == nil {
			return p.startError(ctx, logged)
		}
	}
	if err != nil {
		return err
	}
	return p.awaitReady(ctx, p.keepGuard(client), logged, o.ReturnOnWALWait)
}

// checkStartable returns an error if the server must not be started: it is already running, its port is in use, or its
// data directory is unusable.
func (p *Process) checkStartable(ctx context.Context) error {
	if err := p.Attach(ctx); err != nil {
		return err
	}
	if pid, _ := p.postmaster(); pid != 0 {
		return fmt.Errorf("%w %s (process %d)", datadir.ErrRunning, p.cfg.DataDir, pid)
	}
	if exists, err := p.dir.Exists(); !exists {
		return cmp.Or(err, fmt.Errorf("there is no data directory at %s", p.cfg.DataDir))
	}
	mark, _, err := datadir.ReadMarker(p.dir.User, p.cfg.DataDir)
	if err != nil {
		return err
	}
	// An interrupted pg_rewind leaves a mixture of two histories.
	if _, is, err := p.dir.State.Rewinding(mark); is || err != nil {
		return errors.Join(fmt.Errorf("PostgreSQL must not be started on %s: %w; the node must be re-cloned",
			p.cfg.DataDir, datadir.ErrRewinding), err)
	}
	if err := p.dir.WALLink.CheckPresent(); err != nil {
		return err
	}
	if err := p.dir.State.Prepare(); err != nil {
		return err
	}
	guard.ReleasePort(ctx, p.guardSocket())
	return CheckPort(p.cfg.address(), p.cfg.Port)
}

// guardConfig returns the guard's configuration, including the postmaster's command line. For a server without a
// lease, RecoverySettings chooses the fastest way to flush the data directory after a crash.
func (p *Process) guardConfig(o StartOptions) guard.Config {
	settings := map[string]string{}
	if o.Lease == 0 { // the choice lists all files, which must not delay a primary
		maps.Copy(settings, p.dir.RecoverySettings())
	}
	maps.Copy(settings, o.Args)
	settings["port"] = strconv.Itoa(p.cfg.Port)
	socketDirs := append([]string{p.SocketDir()}, o.SocketDirs...)
	// The quotes of the list also distinguish this start from a pg_ctl restart; see datadir.Dir.LastStartKeptQuotes.
	settings["unix_socket_directories"] = pg.JoinList(socketDirs)
	var sockets []string
	for _, dir := range socketDirs {
		if filepath.IsAbs(dir) { // an abstract socket has no lock file
			sockets = append(sockets, filepath.Join(dir, ".s.PGSQL."+settings["port"]))
		}
	}
	args := []string{"-D", p.cfg.DataDir}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "-c", name+"="+settings[name])
	}
	return guard.Config{
		Version: p.cfg.Version,
		Binary:  p.dir.Binaries.Path("postgres"), Args: args,
		Env:     p.dir.Environment("PGDATA=" + p.cfg.DataDir),
		DataDir: p.cfg.DataDir, ServerSockets: sockets, User: p.dir.User,
		Socket: p.guardSocket(), ExitFile: p.exitFile(), ServerLog: p.LogFile(), GuardLog: p.guardLog(),
		Lease: o.Lease, Term: o.Term, Watchdog: o.Watchdog,
	}
}

// ErrStillStarting is returned when the server is not ready in time but is still starting, for example because it is
// replaying or waiting for WAL.
var ErrStillStarting = errors.New("PostgreSQL does not accept connections yet")

// awaitReady waits until postmaster.pid shows that the server accepts connections. It returns ErrStillStarting if ctx
// is done, or if returnOnWALWait is set and the server waits for WAL or for a snapshot. If the server exits, it
// returns a *StartError with the messages after logged.
func (p *Process) awaitReady(ctx context.Context, client *guard.Client, logged logEnds, returnOnWALWait bool) error {
	wait := walWait{scannedAt: time.Now()}
	tick := time.NewTicker(startPollInterval)
	defer tick.Stop()
	for {
		file := p.readPostmasterPID()
		if file.PID == client.Last().PID && file.Ready() {
			return nil
		}
		if returnOnWALWait && wait.isWaiting(p.cfg.DataDir) {
			return fmt.Errorf("%w: it is waiting for WAL; see %s", ErrStillStarting, p.LogFile())
		}
		// A standby that is consistent and streams, but accepts no connections, waits for a transaction with many
		// subtransactions to end on the primary. Only isWaiting looks for the walreceiver, so this requires
		// returnOnWALWait too.
		if wait.isReceiving() {
			if p.hasBeenConsistent(ctx) {
				return fmt.Errorf("%w: it is waiting for a snapshot; see %s", ErrStillStarting, p.LogFile())
			}
			wait.receiver = 0 // check again later
		}
		select {
		case <-tick.C:
		case <-client.Done():
			return p.startError(ctx, logged)
		case <-ctx.Done():
			return fmt.Errorf("%w: %w; startup continues; see %s", ErrStillStarting, ctx.Err(), p.LogFile())
		}
	}
}

// StartError is returned when the server exits before it accepts connections.
type StartError struct {
	// Reason is one of the errors of package serverlog, or nil if the reason is unknown.
	Reason error
	// Parameter is the invalid setting if Reason is serverlog.ErrConfiguration and the log names it.
	Parameter string
	// Lines are the relevant lines of the server's log since the start.
	Lines []string
	// Exit describes how the postmaster exited.
	Exit guard.Exit
	// Log is the path of the server's log.
	Log string
}

// Error describes the failure in one line.
func (e *StartError) Error() string {
	var b strings.Builder
	b.WriteString("PostgreSQL did not start")
	if e.Reason != nil {
		fmt.Fprintf(&b, ": %v", e.Reason)
	}
	if e.Parameter != "" {
		fmt.Fprintf(&b, " (parameter %s)", e.Parameter)
	}
	if len(e.Lines) > 0 {
		fmt.Fprintf(&b, ": %s", strings.Join(e.Lines, "; "))
	} else {
		fmt.Fprintf(&b, ": %s", e.Exit)
	}
	fmt.Fprintf(&b, "; see %s", e.Log)
	return b.String()
}

// Unwrap returns Reason.
func (e *StartError) Unwrap() error { return e.Reason }

// dropConflictSlot removes pg.ConflictSlot from the directory of a stopped standby. A previous primary still has it, and
// its frozen xmin would reach the new primary as standby feedback. PostgreSQL creates the slot again after a promotion.
func (p *Process) dropConflictSlot() error {
	if p.cfg.Major < pg.ConflictSlotVersion {
		return nil
	}
	_, err := p.dir.User.Lstat(filepath.Join(p.cfg.DataDir, datadir.StandbySignal))
	if err == nil {
		err = standby.RemoveSlot(p.dir, pg.ConflictSlot)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
