package guard

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/google/renameio/v2"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/clock"
)

// killAfterImmediate is how long an immediate shutdown may take before all processes are killed. The postmaster itself
// kills its children after 5 s.
const killAfterImmediate = 6 * time.Second

// killRetryInterval is the retry interval for killing a server that has not exited.
const killRetryInterval = 100 * time.Millisecond

// guard is the state of the guard process. Only the goroutine that runs loop accesses it, except for the server and
// control fields.
type guard struct {
	cfg     Config
	logger  zerolog.Logger
	server  *server
	control *controlServer
	lock    *os.File
	pid     int
	started time.Time
	lease   *lease
	// confirmer renews the lease in place of ramd. It is nil from a renewal by ramd until the next opDelegate.
	confirmer *confirmer
	// inDoubt is set while the lease has expired, and the server runs in its grace period.
	inDoubt bool
	// stopsForLease is set once the guard has begun the shutdown at the end of the grace period.
	stopsForLease bool
	// watchdog is fed until the lease and its grace period have ended.
	watchdog *watchdog

	state     State
	requested string
	// escalate fires when the current shutdown times out. It is nil if there is no timeout.
	escalate <-chan time.Time
	// stallTimeout is how long the current shutdown may make no progress, or zero if progress does not extend it.
	stallTimeout time.Duration
	shutdown     shutdownWatch
	// commitsEnded is set once the server can never commit again, so that it needs no lease.
	commitsEnded bool
	// killRetry fires when the server has to be killed again. It is nil unless state is Killing.
	killRetry <-chan time.Time
	// killFailed is set if the latest attempt to kill the server failed.
	killFailed bool
}

// start makes this process the parent of all orphaned descendants, and forks the postmaster.
func (g *guard) start() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become the parent of orphaned PostgreSQL processes: %w", err)
	}
	cfg := g.cfg
	cfg.Env = slices.Concat(cfg.Env, protectFromOOM())
	// The exit record of a previous server must not be mistaken for this one's.
	if err := os.Remove(cfg.ExitFile); err != nil && !os.IsNotExist(err) {
		return err
	}
	// The first lease counts from when ramd spawned this process. A standby starts without a lease.
	if cfg.Lease != 0 {
		late := g.lease.renew(clock.SinceBoot(), cfg.Term, cfg.Lease, time.Duration(cfg.SpawnedNS), Policy{})
		if late != nil {
			return fmt.Errorf("the lease expired before the server could be started: %w", late)
		}
		g.watchdog.open()
	}
	startedCh := make(chan started, 1)
	g.started = time.Now()
	go g.server.run(cfg, startedCh)
	first := <-startedCh
	if first.err != nil {
		g.watchdog.close()
		return first.err
	}
	g.pid = first.pid
	g.logger.Info().Int("postmaster", g.pid).Str("data_dir", cfg.DataDir).Msg("postmaster started")
	return nil
}

// loop handles one event at a time until all server processes have exited.
//
// Before it handles a signal, a request or a shutdown timeout, loop checks the lease with fence. After the guard was
// suspended, several events can be ready at once, and select may pick another one before the expiry of the lease.
func (g *guard) loop(signals <-chan os.Signal) {
	go g.control.serve()
	feedTicker := time.NewTicker(watchdogFeedInterval)
	defer feedTicker.Stop()
	orphaned := g.server.postmasterGone
	for {
		select {
		case <-g.server.gone:
			g.finish()
			return
		case <-orphaned:
			// A failover can begin now, while the remaining processes are being killed.
			orphaned = nil
			g.control.broadcast(message{Version: Protocol, Event: eventClearing, Status: g.snapshot()})
		case <-g.lease.expired:
			g.fence()
		case began := <-g.confirmer.confirmations():
			g.fence()
			g.renewConfirmed(began)
		case <-feedTicker.C:
			g.fence()
			g.feedWatchdog()
		case sig := <-signals:
			g.fence()
			g.logger.Info().Stringer("signal", sig).Msg("the guard received a signal; stopping PostgreSQL")
			if g.stop(Fast, g.cfg.StopTimeout) != nil {
				_ = g.kill(opKill)
			}
		case c := <-g.control.calls:
			g.fence()
			g.control.respond(c, g.execute(c.request))
		case <-g.escalate:
			g.fence()
			g.escalateStop()
		case <-g.shutdown.advanced:
			// The checkpointer has made progress, so the timeout of the shutdown begins again.
			if g.stallTimeout > 0 {
				g.escalate = time.After(g.stallTimeout)
			}
		case <-g.shutdown.commitsEnded:
			g.commitsEnded = true
			g.logger.Info().Msg("the shutdown has ended all sessions")
		case <-g.killRetry:
			_ = g.tryKill()
		}
	}
}

// fence ensures that the server commits nothing after its lease and the grace period, because another node may then be
// promoted. During the grace period, the server is first in doubt, that is, it runs and a renewal is still accepted,
// and is then shut down. At the end it is killed. The lease's timer calls fence for the kill, and the watchdog's ticker
// for the earlier steps.
func (g *guard) fence() {
	now := clock.SinceBoot()
	if g.state == Killing || g.server.exit() != nil {
		return // the server is being killed already, or has exited
	}
	if !g.lease.expiredAt(now) {
		return
	}
	switch {
	case g.commitsEnded && !g.stopsForLease:
		// A requested shutdown has ended all sessions. A kill would prevent no write (S3), and would turn that shutdown
		// into a crash. The guard's own shutdown is killed nevertheless, because it may wait for unreachable standbys.
	case now >= g.lease.deadline():
		g.logger.Warn().Uint64("term", g.lease.term).Msg("the lease has expired")
		_ = g.kill(endedByLease)
	case now >= g.lease.shutdownAt() && g.state == Running:
		g.logger.Warn().Uint64("term", g.lease.term).Msg("the lease has expired, and its grace period is ending")
		g.stopsForLease = true
		_ = g.stop(Fast, 0) // if the shutdown fails, the kill at the deadline follows
	case !g.inDoubt:
		g.inDoubt = true
		g.logger.Warn().Uint64("term", g.lease.term).Dur("grace", g.lease.policy.Grace).
			Msg("the lease has expired; PostgreSQL shuts down unless it is renewed within the grace period")
	}
}

// hasEnded reports whether a renewal would come too late: the guard has begun to fence the server, or the server has
// exited.
func (g *guard) hasEnded() bool {
	return g.stopsForLease || g.state == Killing || g.server.exit() != nil
}

// endDoubt records that the server has a valid lease again. It is called after each renewal.
func (g *guard) endDoubt() {
	if g.inDoubt {
		g.inDoubt = false
		g.logger.Info().Uint64("term", g.lease.term).Msg("the lease was renewed within its grace period")
	}
}

// renew replaces the lease, unless the server is already being fenced.
func (g *guard) renew(r request, policy Policy) *Error {
	if g.hasEnded() {
		return &Error{CodeEnded, "the server has exited or is being killed"}
	}
	ttl := time.Duration(r.TTLMS) * time.Millisecond
	if err := g.lease.renew(clock.SinceBoot(), r.Term, ttl, time.Duration(r.SentNS), policy); err != nil {
		return err
	}
	// A renewal by ramd ends the delegation. ramd may next load a configuration in which commits wait for no standby,
	// and the standbys' confirmations would then prove nothing (S3).
	g.confirmer.stop()
	g.confirmer = nil
	g.watchdog.open()
	g.endDoubt()
	return nil
}

// feedWatchdog postpones the reset of the machine for as long as the server is permitted to run.
func (g *guard) feedWatchdog() {
	if g.state == Killing {
		return // if the kill does not succeed, the reset fences the server
	}
	// A server that can no longer commit needs no lease.
	if g.commitsEnded || clock.SinceBoot() < g.lease.deadline() {
		g.watchdog.feed()
	}
}

// execute runs a request and returns the response.
func (g *guard) execute(r request) message {
	// The status reports fields of a request that this guard, which may be older than ramd, has ignored.
	g.cfg.ignored = cmp.Or(r.ignored, g.cfg.ignored)
	var err *Error
	switch r.Op {
	case opStatus:
	case opStop:
		err = g.stop(r.Mode, time.Duration(r.TimeoutMS)*time.Millisecond)
	case opKill:
		err = signalError(g.kill(opKill))
	case opRenew:
		err = g.renew(r, Policy{})
	case opRenewDelegable:
		err = g.renew(r, Policy{Delegable: true})
	case opRenewWithGrace:
		err = g.renew(r, Policy{Delegable: true, Grace: time.Duration(r.TimeoutMS) * time.Millisecond})
	case opDelegate:
		err = g.delegate(r)
	default:
		err = &Error{CodeUnknownOp, fmt.Sprintf("operation %q is unknown to this guard (protocol %d, ramd %s)", r.Op,
			Protocol, g.cfg.Version)}
	}
	return message{Version: Protocol, ID: r.ID, Status: g.snapshot(), Error: err}
}

var stopSignals = map[Mode]syscall.Signal{
	Smart: syscall.SIGTERM, Fast: syscall.SIGINT, Immediate: syscall.SIGQUIT,
}

// stop sends PostgreSQL the signal for a shutdown mode. A stronger mode may follow a weaker one. After timeout the
// guard escalates to an immediate shutdown; zero means no timeout. In a fast shutdown, the timeout begins again
// whenever the checkpointer makes progress.
//
// See https://www.postgresql.org/docs/current/server-shutdown.html.
func (g *guard) stop(mode Mode, timeout time.Duration) *Error {
	sig, known := stopSignals[mode]
	if !known {
		return &Error{CodeBadMode, fmt.Sprintf("stop mode %q is not smart, fast or immediate", mode)}
	}
	if err := g.server.signal(sig); err != nil {
		return signalError(err)
	}
	// A kill in progress is not turned back into a shutdown.
	if g.state == Running || g.state == Stopping {
		g.state, g.requested = Stopping, string(mode)
	}
	switch {
	case mode == Immediate:
		g.escalate = time.After(killAfterImmediate)
		g.stallTimeout = 0
	case timeout > 0:
		g.escalate = time.After(timeout)
		g.stallTimeout = timeout
	}
	// The watch reports the checkpointer's progress, and the end of all sessions, to loop.
	if mode == Fast && g.shutdown == (shutdownWatch{}) {
		g.shutdown = watchShutdown(g.cfg, g.pid)
	}
	g.logger.Info().Str("mode", string(mode)).Dur("timeout", timeout).Msg("stopping PostgreSQL")
	return nil
}

// escalateStop handles the timeout of a shutdown: a smart or fast one becomes immediate, and an immediate one a kill.
func (g *guard) escalateStop() {
	g.escalate = nil
	if g.requested == string(Immediate) {
		g.logger.Warn().Msg("immediate shutdown took too long; killing PostgreSQL")
		_ = g.kill(opKill)
		return
	}
	g.logger.Warn().Str("mode", g.requested).Msg("the shutdown makes no progress; changing to an immediate shutdown")
	if g.stop(Immediate, 0) != nil {
		_ = g.kill(opKill)
	}
}

// kill kills all server processes. From then on renewals are rejected, and the kill is retried until the postmaster has
// exited: an attempt may fail, or the kernel may not terminate a process immediately. reason becomes Exit.Requested.
func (g *guard) kill(reason string) error {
	if g.server.exit() != nil {
		return os.ErrProcessDone
	}
	if g.state != Killing {
		g.state, g.requested = Killing, reason
		g.logger.Info().Str("requested", reason).Msg("killing PostgreSQL with all its processes")
	}
	return g.tryKill()
}

// tryKill sends the kill signals, and schedules a retry while the postmaster is running. It logs only the first of
// consecutive failures, and the success that follows them.
func (g *guard) tryKill() error {
	g.killRetry = nil
	err := g.server.kill()
	if err == os.ErrProcessDone {
		return nil
	}
	g.killRetry = time.After(killRetryInterval)
	switch {
	case err != nil && !g.killFailed:
		g.logger.Error().Err(err).Int("postmaster", g.pid).
			Msg("could not kill PostgreSQL; retrying until it exits; kill it manually if this persists")
	case err == nil && g.killFailed:
		g.logger.Info().Int("postmaster", g.pid).Msg("sent the kill signals to PostgreSQL")
	}
	g.killFailed = err != nil
	return err
}

// signalError converts the error of a signal to the postmaster for a response. It returns nil for nil.
func signalError(err error) *Error {
	switch err {
	case nil:
		return nil
	case os.ErrProcessDone:
		return &Error{CodeEnded, "the postmaster has exited"}
	}
	return &Error{CodeSignal, "signal the postmaster: " + err.Error()}
}

// snapshot returns the current status. Once the postmaster has exited, the state is KillingOrphans until finish reports
// Ended.
func (g *guard) snapshot() *Status {
	s := &Status{
		Protocol: Protocol, Version: g.cfg.Version, GuardPID: os.Getpid(),
		DataDir: g.cfg.DataDir, PID: g.pid, Started: g.started, State: g.state,
		Lease: g.lease.left(clock.SinceBoot()), WatchdogError: g.watchdog.failure, Ignored: g.cfg.ignored,
	}
	if e := g.server.exit(); e != nil {
		e.PID, e.Requested = g.pid, g.requested
		s.State, s.Exit = KillingOrphans, e
	}
	return s
}

// finish is called when all server processes have exited. ramd may start the next server as soon as it receives
// eventEnded. finish therefore writes the exit record and releases the socket and the lock before it sends that event.
func (g *guard) finish() {
	g.confirmer.stop()
	status := g.snapshot()
	status.State = Ended
	g.logger.Info().Stringer("exit", status.Exit).Str("requested", g.requested).
		Int("cleared", status.Exit.Cleared).Msg("postmaster exited")
	if err := writeExit(g.cfg.ExitFile, *status.Exit); err != nil {
		g.logger.Error().Err(err).Msg("could not write the exit record")
	}
	if err := clearSharedMemory(g.cfg.DataDir); err != nil {
		g.logger.Warn().Err(err).Msg("could not remove PostgreSQL's shared memory; the next start removes it")
	}
	if err := removeLocksOf(g.cfg.User, g.cfg.DataDir, status.Exit.PID); err != nil {
		g.logger.Warn().Err(err).Msg("could not remove PostgreSQL's lock file; the next start removes it")
	}
	g.watchdog.close()
	g.control.stopListening()
	g.lock.Close()
	g.control.broadcast(message{Version: Protocol, Event: eventEnded, Status: status})
	g.control.close()
}

func writeExit(path string, e Exit) error {
	text, err := json.Marshal(e)
	if err != nil {
		return err
	}
	return renameio.WriteFile(path, append(text, '\n'), 0o600)
}

// ReadExit reads the exit record of a server, for clients that were not connected when it exited. It returns
// fs.ErrNotExist if there is no record: no server has run yet, one is running, or its guard was killed.
func ReadExit(path string) (Exit, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Exit{}, err
	}
	var e Exit // the record only explains an exit, so it is useful even if a newer guard has added fields
	if err := json.Unmarshal(text, &e); err != nil {
		return Exit{}, fmt.Errorf("exit record %s: %w", path, err)
	}
	return e, nil
}
