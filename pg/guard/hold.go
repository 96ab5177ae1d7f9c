package guard

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Hold configures the guard to make new clients wait while a server restarts, instead of refusing their connections.
// See DESIGN.md.
type Hold struct {
	// Except lists the addresses that are exempt from the hold, such as those of standbys.
	Except []netip.Addr `json:"except,omitempty"`
	// Limit is the maximum duration of the hold. When it expires, clients no longer wait: they are served or refused,
	// depending on the state of the server.
	Limit time.Duration `json:"limit_ns"`
}

// holdPollInterval is the interval at which the guard checks whether a server listens or accepts clients.
const holdPollInterval = time.Millisecond

// hold keeps new clients waiting until end is called or the hold expires.
type hold struct {
	except []netip.Addr
	until  time.Time
	// keepPort is set if the port stays open for the next server after the postmaster exits.
	keepPort bool

	mu      sync.Mutex // guards the following fields
	timer   *time.Timer
	over    bool
	sockets []int // duplicates of the postmaster's listeners
}

func newHold(h Hold, keepPort bool) *hold {
	begun := &hold{except: h.Except, until: time.Now().Add(h.Limit), keepPort: keepPort}
	begun.mu.Lock() // the timer may fire immediately
	defer begun.mu.Unlock()
	begun.timer = time.AfterFunc(h.Limit, begun.end)
	return begun
}

// cover applies the hold to the listening sockets of a process. It returns false if the process is not listening yet.
func (h *hold) cover(pid int) (listens bool, err error) {
	sockets, err := copyListeners(pid)
	if err != nil || len(sockets) == 0 {
		return false, err
	}
	return true, h.take(sockets)
}

// take applies the hold to the given duplicates of the postmaster's sockets, and takes ownership of them.
func (h *hold) take(sockets []int) (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.over {
		closeAll(sockets)
		return nil
	}
	// An earlier call may have covered the same sockets. Their filters stay when these duplicates are closed.
	closeAll(h.sockets)
	h.sockets = sockets
	for _, s := range sockets {
		err = errors.Join(err, dropNewClients(s, h.except))
	}
	return err
}

// disconnectQueued closes the connections that a dead postmaster left in its accept queue. The clients may retry
// immediately, and are then held. disconnectQueued runs until the hold is over, because the packet filter of
// dropNewClients does not stop handshakes that were already in progress.
func (h *hold) disconnectQueued() {
	for ; !h.isOver(); time.Sleep(holdPollInterval) {
		h.disconnectQueuedNow()
	}
}

func (h *hold) disconnectQueuedNow() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.sockets {
		if unix.SetNonblock(s, true) != nil {
			continue
		}
		for {
			client, _, err := unix.Accept4(s, unix.SOCK_CLOEXEC)
			if err != nil { // the queue is empty
				break
			}
			unix.Close(client)
		}
	}
}

// end admits new clients and closes the duplicated sockets. It is idempotent and accepts a nil receiver.
func (h *hold) end() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.over = true
	h.timer.Stop()
	for _, s := range h.sockets {
		_ = admitNewClients(s) // fails if there is no filter
	}
	closeAll(h.sockets)
	h.sockets = nil
}

func (h *hold) isOver() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.over
}

// coverUntilReady holds new clients of a starting server until the server accepts connections or end is called.
func (h *hold) coverUntilReady(pid int, dataDir string) error {
	defer h.end()
	complete := false // all sockets of the postmaster are covered
	for ; !h.isOver(); time.Sleep(holdPollInterval) {
		lock := readLock(filepath.Join(dataDir, "postmaster.pid"))
		started := lock.PID == pid && lock.Status != "" // the postmaster has opened all its sockets
		if started && (lock.Status == "ready" || lock.Status == "standby") {
			return nil
		}
		if complete {
			continue
		}
		// The postmaster opens its sockets one by one, so this is repeated until it has opened all.
		if _, err := h.cover(pid); err != nil {
			return err
		}
		complete = started
	}
	return nil
}

// decideHold decides whether to hold clients after the postmaster has exited. It is idempotent. New clients keep
// waiting during a requested restart, or after a crash if crashHold is set. Otherwise another node may become the
// primary, so connections are refused and clients can try that node without delay.
func (g *guard) decideHold() {
	if g.holdDecided {
		return
	}
	g.holdDecided = true
	// g.spare has duplicates of the listening sockets, which holdAfterCrash made while the postmaster was running.
	crashed := g.state == Running // no stop was requested
	if crashed && g.crashHold != nil {
		g.hold.end()
		g.hold = newHold(*g.crashHold, true)
		if err := g.hold.take(g.spare); err != nil {
			g.logger.Warn().Err(err).Msg("could not make new clients wait for PostgreSQL's restart")
		}
		go g.hold.disconnectQueued()
		g.spare = nil
		return
	}
	closeAll(g.spare)
	g.spare = nil
	if g.hold == nil {
		return
	}
	restarts := g.state == Stopping && g.hold.keepPort
	if !restarts {
		g.hold.end()
	}
}

// holdAfterCrash sets or clears the hold that decideHold starts after a crash. It duplicates the listening sockets now,
// because that is impossible after the crash.
func (g *guard) holdAfterCrash(h *Hold) *Error {
	closeAll(g.spare)
	g.crashHold, g.spare = nil, nil
	if h == nil || g.server.exit() != nil {
		return nil
	}
	sockets, err := copyListeners(g.pid)
	if err != nil {
		return &Error{CodeHold, err.Error()}
	}
	if len(sockets) == 0 {
		return &Error{CodeHold, "the server listens on no TCP port"}
	}
	g.crashHold, g.spare = h, sockets
	return nil
}

// holdClients makes new clients wait for the restart that is about to begin.
func (g *guard) holdClients(r request) *Error {
	if r.Hold == nil || g.state != Running || g.server.exit() != nil {
		return &Error{CodeHold, "the server is not running"}
	}
	g.hold.end()
	g.hold = newHold(r.Hold.since(time.Duration(r.SentNS)), true)
	listens, err := g.hold.cover(g.pid)
	if err != nil {
		g.hold.end()
		return &Error{CodeHold, err.Error()}
	}
	if !listens {
		g.hold.end()
		return &Error{CodeHold, "the server listens on no TCP port"}
	}
	return nil
}

// portSocket returns the path of the socket for requests to release PostgreSQL's port. A guard listens there while it
// keeps the port open after its server has exited. The path is no longer than that of the control socket.
func portSocket(controlSocket string) string {
	return filepath.Join(filepath.Dir(controlSocket), "port.sock")
}

// portKeeper keeps a port open between two servers.
type portKeeper struct {
	hold     *hold
	listener *net.UnixListener
}

// keepPort returns a portKeeper for h. If the port does not have to stay open, it ends the hold and returns nil.
func keepPort(h *hold, controlSocket string) (*portKeeper, error) {
	if h == nil || !h.keepPort || h.isOver() {
		h.end()
		return nil, nil
	}
	listener, err := socket.Listen(portSocket(controlSocket), sysuser.User{})
	if err != nil {
		h.end()
		return nil, err
	}
	return &portKeeper{h, listener}, nil
}

// run returns when the next guard requests the port, the hold expires, or the process receives a signal.
func (k *portKeeper) run(signals <-chan os.Signal) {
	go func() {
		<-signals
		k.listener.Close()
	}()
	defer k.listener.Close()
	defer k.hold.end()
	_ = k.listener.SetDeadline(k.hold.until)
	for {
		conn, err := k.listener.Accept()
		if err != nil {
			return
		}
		_ = conn.SetDeadline(k.hold.until)
		var request [1]byte
		if _, err := io.ReadFull(conn, request[:]); err != nil {
			conn.Close() // a probe by KeepsPort
			continue
		}
		k.listener.Close()
		k.hold.end()
		conn.Close()
		return
	}
}

// KeepsPort reports whether a guard is keeping the port of its previous server open for the next one.
func KeepsPort(controlSocket string) bool {
	conn, err := net.DialTimeout("unix", portSocket(controlSocket), releaseTimeout)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// releaseTimeout is how long a guard may take to close a port that it keeps.
const releaseTimeout = time.Second

// ReleasePort makes the guard of a previous server close that server's port, and waits until the port is closed. It
// kills a guard that does not respond, and returns an error only if the kill fails. It does nothing if no guard is
// keeping the port.
func ReleasePort(ctx context.Context, controlSocket string) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", portSocket(controlSocket))
	if err != nil {
		return nil //nolint:nilerr // no listener: the port is free
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	// Any byte requests the release. The guard closes the connection once the port is closed.
	if _, err := conn.Write([]byte{1}); err != nil {
		return nil //nolint:nilerr // the guard has just exited
	}
	if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, io.EOF) {
		return nil
	}
	return killListener(conn.(*net.UnixConn))
}

// killListener kills the process that listens on the other end of a connection.
func killListener(conn *net.UnixConn) error {
	peer, err := socket.Peer(conn)
	if err != nil {
		return err
	}
	// The peer is alive, or the connection would have closed, so its process ID has not been reused.
	if err := unix.Kill(int(peer.Pid), unix.SIGKILL); err != nil {
		return fmt.Errorf("kill process %d, which does not release PostgreSQL's port: %w", peer.Pid, err)
	}
	_ = conn.SetDeadline(time.Now().Add(releaseTimeout))
	_, _ = conn.Read(make([]byte, 1)) // returns when the process has exited
	return nil
}

// since returns h with its Limit reduced by the time elapsed since sentAt, on CLOCK_BOOTTIME.
func (h Hold) since(sentAt time.Duration) Hold {
	h.Limit -= clock.SinceBoot() - sentAt
	return h
}
