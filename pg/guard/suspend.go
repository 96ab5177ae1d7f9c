package guard

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// suspendInterval is the time after which a suspension is applied again. The postmaster may have been forking when it
// was stopped, and another program may resume it.
const suspendInterval = 100 * time.Millisecond

// suspend makes the server unavailable to clients without a crash. It stops the postmaster, so that no session begins,
// and terminates the sessions. Standbys that are connected keep streaming. suspend is idempotent.
//
// A session that has received SIGTERM begins no further statement, so its exit is not awaited. That could take until a
// standby returns, because the removal of its temporary tables is a commit.
func (g *guard) suspend() error {
	if !g.control.isReachable() {
		return errors.New("the control socket was deleted, so no ramd could resume the server")
	}
	g.suspendAgain = time.After(suspendInterval)
	// A stopped postmaster would never handle the signal of pg_ctl stop.
	if mode := pendingShutdown(g.pid); mode != "" && g.state == Suspended {
		if err := g.stop(mode, g.cfg.StopTimeout); err != nil {
			return fmt.Errorf("begin the requested shutdown: %w", err)
		}
	}
	// A postmaster that shuts down rejects new sessions, and must keep running to complete the shutdown.
	if g.state != Stopping {
		if err := g.server.signal(syscall.SIGSTOP); err != nil {
			return fmt.Errorf("stop the postmaster: %w", err)
		}
	}
	for _, pid := range clientProcesses(childrenOf(g.pid)) {
		if g.confirmer.usesBackend(pid) {
			continue
		}
		if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("terminate process %d: %w", pid, err)
		}
	}
	if g.state != Running {
		return nil
	}
	g.state = Suspended
	g.logger.Warn().Uint64("term", g.lease.term).Msg("the lease has expired; PostgreSQL is suspended until it is renewed")
	if err := g.refuseConnections(); err != nil {
		g.logger.Info().Err(err).Msg("new connections wait instead of being refused")
	}
	g.control.broadcast(message{Version: Protocol, Event: eventState, Status: g.snapshot()})
	return nil
}

// pendingShutdown returns the strongest shutdown that a postmaster has been signaled and has not handled, or "".
func pendingShutdown(postmaster int) Mode {
	status, _ := os.ReadFile("/proc/" + strconv.Itoa(postmaster) + "/status") // it may have exited
	_, rest, _ := strings.Cut(string(status), "\nShdPnd:\t")
	mask, _, _ := strings.Cut(rest, "\n")
	pending, _ := strconv.ParseUint(mask, 16, 64)
	for _, mode := range []Mode{Immediate, Fast, Smart} {
		if pending&(1<<(stopSignals[mode]-1)) != 0 {
			return mode
		}
	}
	return ""
}

// refuseConnections makes the kernel refuse connections to the TCP ports of a stopped postmaster, so that clients try the
// next node at once. On Linux, a listening socket that is shut down stays bound, and can listen again.
func (g *guard) refuseConnections() (err error) {
	g.idleListeners, err = copyListeners(g.pid)
	for _, socket := range g.idleListeners {
		err = errors.Join(err, unix.Shutdown(socket, unix.SHUT_RD))
	}
	return err
}

// resume undoes a suspension, and kills the server if that fails. It does nothing in any other state.
func (g *guard) resume() {
	if g.state != Suspended {
		return
	}
	var err error
	for _, socket := range g.idleListeners {
		err = errors.Join(err, unix.Listen(socket, unix.SOMAXCONN))
	}
	g.closeIdleListeners()
	if err := errors.Join(err, g.server.signal(syscall.SIGCONT)); err != nil {
		g.logger.Error().Err(err).Msg("could not resume PostgreSQL")
		_ = g.kill(endedByLease)
		return
	}
	g.state = Running
	g.logger.Info().Uint64("term", g.lease.term).Msg("resumed PostgreSQL")
	g.control.broadcast(message{Version: Protocol, Event: eventState, Status: g.snapshot()})
}

func (g *guard) closeIdleListeners() {
	closeAll(g.idleListeners)
	g.idleListeners = nil
}

var (
	// standbyTitle matches the WAL senders of ram's own replication role.
	standbyTitle = regexp.MustCompile(`^postgres: (?:\S+: )?walsender ram_replication `)
	// subscriberTitle matches the workers of subscriptions, which confirm changes to their publishers.
	subscriberTitle = regexp.MustCompile(`^postgres: (?:\S+: )?logical replication [a-z ]*worker`)
)

// clientProcesses returns those children of a postmaster that may serve anyone but the cluster's standbys. It modifies
// its argument.
func clientProcesses(children []int) []int {
	return slices.DeleteFunc(children, func(pid int) bool {
		if stat, exists := readStat(pid); !exists || stat.state == 'Z' {
			return true // a stopped postmaster does not reap its children
		}
		title := titleOf(pid)
		servesClient := mayBeSession(title) && !standbyTitle.MatchString(title)
		return !servesClient && !subscriberTitle.MatchString(title)
	})
}
