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

	trying sync.Mutex // held by TryStart, which has one directory for all calls

	mu     sync.Mutex
	server *guard.Client // nil while no guard is known
}

// Attach connects to the guard that an earlier ramd has started. It does nothing if there is
// none.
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

// keepGuard makes client the connection to this instance's guard and returns the connection to
// use. If there is a connection to the same guard already, that one stays, because somebody may
// wait for its Done.
func (p *Process) keepGuard(client *guard.Client) *guard.Client {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil {
		p.server = client
		return client
	}
	surplus := p.server
	select {
	case <-p.server.Done():
		p.server = client
	default:
		if p.server.Last().GuardPID == client.Last().GuardPID {
			surplus = client
		} else {
			p.server = client
		}
	}
	surplus.Close()
	return p.server
}

// runningGuard returns the connection to the guard, or nil if there is no guard or its server
// has ended.
func (p *Process) runningGuard() *guard.Client {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil {
		return nil
	}
	select {
	case <-p.server.Done():
		return nil
	default:
		return p.server
	}
}

// postmaster returns the process ID of the running postmaster, or zero, and whether it has a
// guard.
func (p *Process) postmaster() (pid int, isGuarded bool) {
	if client := p.runningGuard(); client != nil {
		return client.Last().PID, true
	}
	return guard.Postmaster(p.cfg.DataDir), false
}

// PostmasterExited returns a channel that is closed as soon as the postmaster has ended. Other
// processes of the server may still be running.
func (p *Process) PostmasterExited() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil {
		return nil
	}
	return p.server.PostmasterExited()
}

// Exited returns a channel that is closed when all processes of the server have ended, or when
// its guard was killed. Exit tells which. The channel belongs to the server that runs now. It
// is nil if no guard is known.
func (p *Process) Exited() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil {
		return nil
	}
	return p.server.Done()
}

// Exit returns how the server ended last, from its guard or from the record that the guard
// left. The error is guard.ErrLost if the guard was killed, and fs.ErrNotExist if nothing is
// known.
func (p *Process) Exit() (guard.Exit, error) {
	p.mu.Lock()
	client := p.server
	p.mu.Unlock()
	if client != nil {
		select {
		case <-client.Done():
			return client.Exit()
		default:
		}
	}
	return guard.ReadExit(p.exitFile())
}

// Stop stops the server and returns when all its processes have ended. After timeout the
// shutdown becomes an immediate one and then a kill, even if ctx has ended and Stop has
// returned. A timeout of zero waits without limit. If the server does not run, Stop does
// nothing. The error is ErrNotAdopted if the server is not ram's.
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
	if err := client.Stop(ctx, mode, timeout); err != nil && !ended(err) && !errors.Is(err, guard.ErrLost) {
		return fmt.Errorf("stop PostgreSQL: %w", err)
	}
	return p.awaitEnd(ctx, client)
}

// KillTree kills all processes of the server and returns when they have ended. The server
// acknowledges nothing to clients after that. If the server does not run, KillTree does
// nothing. The error is ErrNotAdopted if the server is not ram's.
func (p *Process) KillTree(ctx context.Context) error {
	// If the guard does not answer, the server is killed without it.
	attaching, cancel := context.WithTimeout(ctx, time.Second)
	err := p.Attach(attaching)
	if client := p.runningGuard(); err == nil && client != nil {
		err = client.KillTree(attaching)
		cancel()
		if err == nil || ended(err) {
			return p.awaitEnd(ctx, client)
		}
	}
	cancel()
	if err := p.checkStoppable(); err != nil {
		return err
	}
	return guard.KillLeftovers(ctx, p.cfg.DataDir)
}

// ErrNotAdopted is returned when ramd is to stop a server that somebody else has set up, and that ram has not taken over.
var ErrNotAdopted = errors.New("PostgreSQL was not set up by ram, which has not taken it over either, and does not stop it")

// checkStoppable returns ErrNotAdopted if a server runs that does not belong to ram.
func (p *Process) checkStoppable() error {
	if p.BelongsToRam() {
		return nil
	}
	running, err := guard.Processes(p.cfg.DataDir)
	if err != nil || len(running) == 0 {
		return err
	}
	return fmt.Errorf("%w (process %d on %s)", ErrNotAdopted, running[0].PID, p.cfg.DataDir)
}

// BelongsToRam reports whether ramd may stop the server: it runs under ramd's guard, or ram has made its data directory or taken it
// over. If nobody can tell, for example because the files were deleted, ramd may: a primary that has to end must not go on.
func (p *Process) BelongsToRam() bool {
	if p.runningGuard() != nil {
		return true
	}
	if found, err := datadir.StateOf(p.dir.User, p.cfg.DataDir); err != nil || found != pg.DirCluster {
		return true
	}
	_, err := p.dir.User.Lstat(filepath.Join(p.cfg.DataDir, datadir.MarkerFile))
	return !errors.Is(err, fs.ErrNotExist)
}

func ended(err error) bool {
	var refusal *guard.Error
	return errors.As(err, &refusal) && refusal.Code == guard.CodeEnded
}

// awaitEnd waits until the guard reports that the server has ended. If the guard was killed,
// awaitEnd kills the remaining processes.
func (p *Process) awaitEnd(ctx context.Context, client *guard.Client) error {
	select {
	case <-client.Done():
	case <-ctx.Done():
		return fmt.Errorf("PostgreSQL has not ended yet: %w", ctx.Err())
	}
	if _, err := client.Exit(); errors.Is(err, guard.ErrLost) {
		return guard.KillLeftovers(ctx, p.cfg.DataDir)
	}
	return nil
}

// Reload tells the server to reload its configuration files and does not wait for it. The error
// is guard.ErrNotRunning if there is no server.
func (p *Process) Reload() error { return guard.Reload(p.cfg.DataDir) }

// Renew extends the lease of the server: it may run for ttl from this call on, as the primary
// of a term. See guard.Client.Renew for the errors. The error is guard.ErrNotRunning if the
// server has no guard.
func (p *Process) Renew(ctx context.Context, term uint64, ttl time.Duration) error {
	client := p.runningGuard()
	if client == nil {
		return fmt.Errorf("renew the lease: %w %s under a guard", guard.ErrNotRunning, p.cfg.DataDir)
	}
	return client.Renew(ctx, term, ttl)
}

// Lease returns the lease that the guard reported last. It returns false if the server runs
// without a lease or has no guard.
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
