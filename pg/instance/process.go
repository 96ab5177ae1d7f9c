package instance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// Attach connects to the guard that an earlier ramd has started. It does nothing if there is
// none.
func (i *Instance) Attach(ctx context.Context) error {
	if i.runningGuard() != nil {
		return nil
	}
	client, err := guard.Connect(ctx, i.guardSocket())
	if errors.Is(err, guard.ErrNoGuard) && ctx.Err() == nil {
		return nil
	}
	if err != nil {
		return err
	}
	if dir := client.Last().DataDir; dir != i.cfg.DataDir {
		client.Close()
		return fmt.Errorf("the guard on %s runs a server on %s, not on %s; stop that server first", i.guardSocket(), dir, i.cfg.DataDir)
	}
	i.keepGuard(client)
	return nil
}

// keepGuard makes client the connection to this instance's guard and returns the connection to
// use. If there is a connection to the same guard already, that one stays, because somebody may
// wait for its Done.
func (i *Instance) keepGuard(client *guard.Client) *guard.Client {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.server == nil {
		i.server = client
		return client
	}
	surplus := i.server
	select {
	case <-i.server.Done():
		i.server = client
	default:
		if i.server.Last().GuardPID == client.Last().GuardPID {
			surplus = client
		} else {
			i.server = client
		}
	}
	surplus.Close()
	return i.server
}

// runningGuard returns the connection to the guard, or nil if there is no guard or its server
// has ended.
func (i *Instance) runningGuard() *guard.Client {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.server == nil {
		return nil
	}
	select {
	case <-i.server.Done():
		return nil
	default:
		return i.server
	}
}

// postmaster returns the process ID of the running postmaster, or zero, and whether it has a
// guard.
func (i *Instance) postmaster() (pid int, isGuarded bool) {
	if client := i.runningGuard(); client != nil {
		return client.Last().PID, true
	}
	return guard.Postmaster(i.cfg.DataDir), false
}

// PostmasterExited returns a channel that is closed as soon as the postmaster has ended. Other
// processes of the server may still be running.
func (i *Instance) PostmasterExited() <-chan struct{} {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.server == nil {
		return nil
	}
	return i.server.PostmasterExited()
}

// Exited returns a channel that is closed when all processes of the server have ended, or when
// its guard was killed. Exit tells which. The channel belongs to the server that runs now. It
// is nil if no guard is known.
func (i *Instance) Exited() <-chan struct{} {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.server == nil {
		return nil
	}
	return i.server.Done()
}

// Exit returns how the server ended last, from its guard or from the record that the guard
// left. The error is guard.ErrLost if the guard was killed, and fs.ErrNotExist if nothing is
// known.
func (i *Instance) Exit() (guard.Exit, error) {
	i.mu.Lock()
	client := i.server
	i.mu.Unlock()
	if client != nil {
		select {
		case <-client.Done():
			return client.Exit()
		default:
		}
	}
	return guard.ReadExit(i.exitFile())
}

// Stop stops the server and returns when all its processes have ended. After timeout the
// shutdown becomes an immediate one and then a kill, even if ctx has ended and Stop has
// returned. A timeout of zero waits without limit. If the server does not run, Stop does
// nothing. The error is ErrNotAdopted if the server is not ram's.
func (i *Instance) Stop(ctx context.Context, mode guard.Mode, timeout time.Duration) error {
	if err := i.Attach(ctx); err != nil {
		return err
	}
	client := i.runningGuard()
	if client == nil {
		if err := i.checkStoppable(); err != nil {
			return err
		}
		return guard.StopUnguarded(ctx, i.cfg.DataDir, mode, timeout)
	}
	if err := client.Stop(ctx, mode, timeout); err != nil && !ended(err) && !errors.Is(err, guard.ErrLost) {
		return fmt.Errorf("stop PostgreSQL: %w", err)
	}
	return i.awaitEnd(ctx, client)
}

// KillTree kills all processes of the server and returns when they have ended. The server
// acknowledges nothing to clients after that. If the server does not run, KillTree does
// nothing. The error is ErrNotAdopted if the server is not ram's.
func (i *Instance) KillTree(ctx context.Context) error {
	// If the guard does not answer, the server is killed without it.
	attaching, cancel := context.WithTimeout(ctx, time.Second)
	err := i.Attach(attaching)
	if client := i.runningGuard(); err == nil && client != nil {
		err = client.KillTree(attaching)
		cancel()
		if err == nil || ended(err) {
			return i.awaitEnd(ctx, client)
		}
	}
	cancel()
	if err := i.checkStoppable(); err != nil {
		return err
	}
	return guard.KillLeftovers(ctx, i.cfg.DataDir)
}

// ErrNotAdopted is returned when ramd is to stop a server that somebody else has set up, and that ram has not taken over.
var ErrNotAdopted = errors.New("PostgreSQL was not set up by ram, which has not taken it over either, and does not stop it")

// checkStoppable returns ErrNotAdopted if a server runs that does not belong to ram.
func (i *Instance) checkStoppable() error {
	if i.BelongsToRam() {
		return nil
	}
	running, err := guard.Processes(i.cfg.DataDir)
	if err != nil || len(running) == 0 {
		return err
	}
	return fmt.Errorf("%w (process %d on %s)", ErrNotAdopted, running[0].PID, i.cfg.DataDir)
}

// BelongsToRam reports whether ramd may stop the server: it runs under ramd's guard, or ram has made its data directory or taken it
// over. If nobody can tell, for example because the files were deleted, ramd may: a primary that has to end must not go on.
func (i *Instance) BelongsToRam() bool {
	if i.runningGuard() != nil {
		return true
	}
	if found, err := datadir.StateOf(i.dir.User, i.cfg.DataDir); err != nil || found != pg.DirCluster {
		return true
	}
	_, err := i.dir.User.Lstat(filepath.Join(i.cfg.DataDir, datadir.MarkerFile))
	return !errors.Is(err, fs.ErrNotExist)
}

func ended(err error) bool {
	var refusal *guard.Error
	return errors.As(err, &refusal) && refusal.Code == guard.CodeEnded
}

// awaitEnd waits until the guard reports that the server has ended. If the guard was killed,
// awaitEnd kills the remaining processes.
func (i *Instance) awaitEnd(ctx context.Context, client *guard.Client) error {
	select {
	case <-client.Done():
	case <-ctx.Done():
		return fmt.Errorf("PostgreSQL has not ended yet: %w", ctx.Err())
	}
	if _, err := client.Exit(); errors.Is(err, guard.ErrLost) {
		return guard.KillLeftovers(ctx, i.cfg.DataDir)
	}
	return nil
}

// Reload tells the server to reload its configuration files and does not wait for it. The error
// is guard.ErrNotRunning if there is no server.
func (i *Instance) Reload() error { return guard.Reload(i.cfg.DataDir) }

// Close closes the connections to guard and server. Both keep running.
func (i *Instance) Close() error {
	i.mu.Lock()
	client := i.server
	i.server = nil
	i.mu.Unlock()
	i.monitor.close()
	i.statistics.close()
	if client == nil {
		return nil
	}
	return client.Close()
}

// hasLockFile reports whether postmaster.pid may exist: a postmaster runs, or did not shut down
// cleanly. An unreadable directory does not prove that the file is absent.
func (i *Instance) hasLockFile() bool {
	_, err := i.dir.User.Lstat(filepath.Join(i.cfg.DataDir, "postmaster.pid"))
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
}

// Renew extends the lease of the server: it may run for ttl from this call on, as the primary
// of a term. See guard.Client.Renew for the errors. The error is guard.ErrNotRunning if the
// server has no guard.
func (i *Instance) Renew(ctx context.Context, term uint64, ttl time.Duration) error {
	client := i.runningGuard()
	if client == nil {
		return fmt.Errorf("renew the lease: %w %s under a guard", guard.ErrNotRunning, i.cfg.DataDir)
	}
	return client.Renew(ctx, term, ttl)
}

// Lease returns the lease that the guard reported last. It returns false if the server runs
// without a lease or has no guard.
func (i *Instance) Lease() (lease guard.Lease, is bool) {
	client := i.runningGuard()
	if client == nil {
		return lease, false
	}
	if last := client.Last().Lease; last != nil {
		return *last, true
	}
	return lease, false
}
