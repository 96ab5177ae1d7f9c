package instance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// Process starts, stops and signals the postmaster, through its guard.
type Process struct {
	*installation

	dryRunMu sync.Mutex // serializes TryStart, whose calls share one directory

	mu     sync.Mutex
	server *guard.Client // nil while no guard is known
}

// Attach connects to a guard started by a previous ramd process. It does nothing if there is none, and returns an error
// if the guard runs a server on another data directory.
func (p *Process) Attach(ctx context.Context) error {
	if p.runningGuard() != nil {
		return nil
	}
	client, err := guard.Connect(ctx, p.guardSocket())
	if errors.Is(err, guard.ErrNoGuard) && ctx.Err() == nil {
		return nil
	}
	if err != nil {
		return err
	}
	if dir := client.Last().DataDir; dir != p.cfg.DataDir {
		client.Close()
		return fmt.Errorf("the guard on %s runs a server on %s, not on %s; stop that server first", p.guardSocket(), dir, p.cfg.DataDir)
	}
	p.keepGuard(client)
	return nil
}

// keepGuard stores client as the connection to this instance's guard and returns the connection to use. It prefers an
// existing connection to the same guard, because a caller may be waiting on that connection's Done channel.
func (p *Process) keepGuard(client *guard.Client) *guard.Client {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server != nil && !isDone(p.server) && p.server.Last().GuardPID == client.Last().GuardPID {
		client.Close()
		return p.server
	}
	if p.server != nil {
		p.server.Close()
	}
	p.server = client
	return client
}

// knownGuard returns the connection to the latest guard, whose server may have exited, or nil if there is none.
func (p *Process) knownGuard() *guard.Client {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.server
}

// runningGuard returns the connection to the guard, or nil if there is no guard or its server has exited.
func (p *Process) runningGuard() *guard.Client {
	if client := p.knownGuard(); client != nil && !isDone(client) {
		return client
	}
	return nil
}

// isDone reports whether a guard's server has exited, or the guard was killed.
func isDone(client *guard.Client) bool {
	select {
	case <-client.Done():
		return true
	default:
		return false
	}
}

// guardState returns the state that the guard reported last, or guard.Running if no guard is running or the server is
// only suspended. Any other state means that the server is stopping.
func (p *Process) guardState() guard.State {
	client := p.runningGuard()
	if client == nil {
		return guard.Running
	}
	if state := client.Last().State; state != guard.Suspended {
		return state
	}
	return guard.Running
}

// postmaster returns the process ID of the running postmaster, or zero, and whether it has a
// guard.
func (p *Process) postmaster() (pid int, isGuarded bool) {
	if client := p.runningGuard(); client != nil {
		return client.Last().PID, true
	}
	return guard.Postmaster(p.cfg.DataDir), false
}

// PostmasterExited returns a channel that is closed as soon as the postmaster exits. Other server processes may still
// be running. The channel is nil if no guard is known.
func (p *Process) PostmasterExited() <-chan struct{} {
	if client := p.knownGuard(); client != nil {
		return client.PostmasterExited()
	}
	return nil
}

// Exited returns a channel that is closed when all processes of the current server have exited or its guard has been
// killed; Exit distinguishes the two. The channel is nil if no guard is known.
func (p *Process) Exited() <-chan struct{} {
	if client := p.knownGuard(); client != nil {
		return client.Done()
	}
	return nil
}

// Stop stops the server and waits until all its processes have exited. After timeout without progress of the
// checkpointer, the shutdown escalates to immediate mode and then to a kill, even if ctx is done and Stop has returned.
// A zero timeout means no limit. Stop does nothing if the server is not running, and returns ErrNotAdopted if ram does
// not manage it.
func (p *Process) Stop(ctx context.Context, mode guard.Mode, timeout time.Duration) error {
	if err := p.Attach(ctx); err != nil {
		return err
	}
	client := p.runningGuard()
	if client == nil {
		if err := p.checkStoppable(); err != nil {
			return err
		}
		return guard.StopUnguarded(ctx, p.cfg.DataDir, mode, timeout)
	}
	// In both of these cases the server is already exiting, and awaitExit does the rest.
	if err := client.Stop(ctx, mode, timeout); err != nil && !errors.Is(err, guard.ErrEnded) &&
		!errors.Is(err, guard.ErrLost) {
		return fmt.Errorf("stop PostgreSQL: %w", err)
	}
	return p.awaitExit(ctx, client)
}

// KillTree kills all processes of the server and waits until they have exited. The server acknowledges nothing to
// clients after that. KillTree does nothing if the server is not running, and returns ErrNotAdopted if ram does not
// manage it.
func (p *Process) KillTree(ctx context.Context) error {
	// If the guard does not respond, kill the server directly.
	attaching, cancel := context.WithTimeout(ctx, time.Second)
	err := p.Attach(attaching)
	if client := p.runningGuard(); err == nil && client != nil {
		err = client.KillTree(attaching)
		cancel()
		if err == nil || errors.Is(err, guard.ErrEnded) {
			return p.awaitExit(ctx, client)
		}
	}
	cancel()
	if err := p.checkStoppable(); err != nil {
		return err
	}
	return guard.KillLeftovers(ctx, p.cfg.DataDir)
}

// ErrNotAdopted is returned on an attempt to stop a server that ram has neither created nor adopted.
var ErrNotAdopted = errors.New("ram does not stop a PostgreSQL server that it has neither created nor adopted")

// checkStoppable returns ErrNotAdopted if a server is running that ram does not manage.
func (p *Process) checkStoppable() error {
	if p.IsManaged() {
		return nil
	}
	running, err := guard.Processes(p.cfg.DataDir)
	if err != nil || len(running) == 0 {
		return err
	}
	return fmt.Errorf("%w (process %d on %s)", ErrNotAdopted, running[0].PID, p.cfg.DataDir)
}

// IsManaged reports whether ramd may stop the server: it runs under ramd's guard, or ram has created or adopted its
// data directory. If ownership cannot be determined, for example because the files were deleted, the result is true, so
// that a primary can always be fenced.
func (p *Process) IsManaged() bool {
	if p.runningGuard() != nil {
		return true
	}
	if found, err := datadir.StateOf(p.dir.User, p.cfg.DataDir); err != nil || found != pg.DirCluster {
		return true
	}
	// ram writes this file into every data directory that it creates or adopts.
	_, err := p.dir.User.Lstat(filepath.Join(p.cfg.DataDir, datadir.MarkerFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// awaitExit waits until the guard reports that the server has exited. If the guard was killed, awaitExit kills the
// remaining processes.
func (p *Process) awaitExit(ctx context.Context, client *guard.Client) error {
	select {
	case <-client.Done():
	case <-ctx.Done():
		return fmt.Errorf("PostgreSQL has not exited yet: %w", ctx.Err())
	}
	if _, err := client.Exit(); errors.Is(err, guard.ErrLost) {
		return guard.KillLeftovers(ctx, p.cfg.DataDir)
	}
	return nil
}

// Reload signals the server to reload its configuration files, without waiting. It returns guard.ErrNotRunning if the
// server is not running.
//
// A postmaster reads those files before it creates postmaster.pid, so Reload waits for one that has just been started.
func (p *Process) Reload() error {
	const lockFileTimeout = 10 * time.Second
	for deadline := time.Now().Add(lockFileTimeout); ; {
		err, client := guard.Reload(p.cfg.DataDir), p.runningGuard()
		if !errors.Is(err, guard.ErrNotRunning) || client == nil || time.Now().After(deadline) {
			return err
		}
		select {
		case <-client.PostmasterExited():
			return err
		case <-client.Done():
			return err
		case <-time.After(startPollInterval):
		}
	}
}

// Renew extends the server's lease, allowing it to run as the primary of term for ttl from the time of the call. It
// returns guard.ErrNotRunning if the server has no guard; see guard.Client.Renew for other errors. A term is a number
// that increases with each change of primary.
func (p *Process) Renew(ctx context.Context, term uint64, ttl time.Duration, policy guard.Policy) error {
	client := p.runningGuard()
	if client == nil {
		return fmt.Errorf("renew the lease: %w %s under a guard", guard.ErrNotRunning, p.cfg.DataDir)
	}
	return client.RenewWith(ctx, term, ttl, policy)
}

// LeaseExpired reports whether the server has a lease that has expired, or that its guard does not confirm before ctx
// is done.
func (p *Process) LeaseExpired(ctx context.Context) bool {
	client := p.runningGuard()
	if client == nil || client.Last().Lease == nil {
		return false
	}
	status, err := client.Status(ctx)
	return err != nil || status.Lease.Left == 0
}

// Suspended reports whether a guard of version 0.2 has suspended the server, whose lease has expired. Such a server
// responds to no new session. That guard runs until PostgreSQL restarts, so it can outlive an upgrade by months.
func (p *Process) Suspended(ctx context.Context) bool {
	client := p.runningGuard()
	if client == nil || client.Last().State != guard.Suspended {
		return false
	}
	// An earlier response may have arrived after the event that reports the end of the suspension.
	status, _ := client.Status(ctx) // the last known status is returned with an error
	return status.State == guard.Suspended
}

// WatchdogError returns why the guard could not open the kernel watchdog. It returns nil if the guard has not tried, or
// if the server has no guard.
func (p *Process) WatchdogError() error {
	if client := p.runningGuard(); client != nil && client.Last().WatchdogError != "" {
		return errors.New(client.Last().WatchdogError)
	}
	return nil
}

// GuardVersionError returns an error if the guard and this process are of different versions, and one has ignored a
// field of the other.
func (p *Process) GuardVersionError() error {
	if client := p.runningGuard(); client != nil && client.Last().Ignored != "" {
		return errors.New(client.Last().Ignored)
	}
	return nil
}

// Lease returns the lease that the guard reported last. It returns false if the server runs without a lease or has no
// guard.
func (p *Process) Lease() (lease guard.Lease, is bool) {
	client := p.runningGuard()
	if client == nil {
		return lease, false
	}
	if last := client.Last().Lease; last != nil {
		return *last, true
	}
	return lease, false
}
