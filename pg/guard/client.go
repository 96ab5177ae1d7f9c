package guard

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/strictjson"
)

// ErrLost is returned when the connection to a guard closes before the guard has reported that all server processes
// have exited. The guard was killed, and the kernel has sent the postmaster SIGQUIT. Call Processes to check whether
// the server is still running.
var ErrLost = errors.New("the guard was killed before it reported PostgreSQL's exit status")

// ErrNoGuard is returned when no guard listens on a socket.
var ErrNoGuard = errors.New("no guard is listening")

// Client is a connection to a guard. Its methods may be called concurrently.
type Client struct {
	conn net.Conn
	// postmasterGone is closed when the postmaster has exited or the guard is lost. done is closed by read after the
	// last message.
	postmasterGone, done chan struct{}
	// supportsDelegation is set once the guard has recognized opDelegate.
	supportsDelegation atomic.Bool

	mu      sync.Mutex
	last    Status
	nextID  uint64
	waiting map[uint64]chan message
	end     error // the error of Exit; nil after an exit event
}

// Connect connects to the guard that listens on socket. It returns ErrNoGuard if there is none, and ErrSocketPath if
// the path is too long.
func Connect(ctx context.Context, socket string) (*Client, error) {
	if err := checkSocketPath(socket); err != nil {
		return nil, err
	}
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "unix", socket)
	if err != nil {
		return nil, fmt.Errorf("%w on %s: %w", ErrNoGuard, socket, err)
	}
	lines := bufio.NewScanner(conn)
	hello, err := readHello(ctx, conn, lines)
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("%w on %s: %w", ErrNoGuard, socket, err)
	}
	c := &Client{conn: conn, postmasterGone: make(chan struct{}), done: make(chan struct{}), waiting: make(map[uint64]chan message)}
	c.record(hello)
	go c.read(lines)
	return c, nil
}

// readHello reads the first message of a connection, with which a guard sends its status.
func readHello(ctx context.Context, conn net.Conn, lines *bufio.Scanner) (message, error) {
	// A deadline in the past interrupts the read.
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	if !lines.Scan() {
		return message{}, errors.Join(ctx.Err(), errors.New("it closed the connection"))
	}
	m, err := decodeMessage(lines.Bytes())
	if err != nil {
		return m, err
	}
	if m.Event != eventHello || m.Status == nil {
		return m, errors.New("the response is not from a guard")
	}
	return m, nil
}

func decodeMessage(line []byte) (m message, err error) {
	ignored, err := strictjson.DecodeMessage(line, &m)
	if m.Status != nil {
		m.Status.Ignored = cmp.Or(m.Status.Ignored, ignored)
	}
	return m, err
}

// read processes the guard's messages until the exit event arrives or the connection closes.
func (c *Client) read(lines *bufio.Scanner) {
	end := ErrLost
	for lines.Scan() {
		m, err := decodeMessage(lines.Bytes())
		if err != nil {
			continue
		}
		if c.record(m) {
			end = nil
			break
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.end = end
	// Otherwise record has closed the channel.
	if c.last.Exit == nil {
		close(c.postmasterGone)
	}
	c.conn.Close()
	close(c.done)
}

// record stores the status in a message, delivers a response to its caller, and reports whether the message was the
// exit event.
func (c *Client) record(m message) (last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A response that was sent before the postmaster exited may arrive after the event that reports the exit.
	isOutdated := m.Status != nil && m.Status.Exit == nil && c.last.Exit != nil
	if m.Status != nil && !isOutdated {
		if m.Status.Exit != nil && c.last.Exit == nil {
			close(c.postmasterGone)
		}
		c.last = *m.Status
	}
	if reply := c.waiting[m.ID]; reply != nil {
		delete(c.waiting, m.ID)
		reply <- m
	}
	return m.Event == eventEnded
}

// Status requests the current status. If the guard has exited normally, Status returns the last known status without an
// error. If the guard was killed, the error is ErrLost.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return c.call(ctx, request{Op: opStatus})
}

// Last returns the last known status without contacting the guard.
func (c *Client) Last() Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// Stop requests a shutdown of PostgreSQL and does not wait for it. After timeout the guard escalates to an immediate
// shutdown and then to a kill, even if the caller has exited. Zero means no timeout. Stop returns an error if the mode
// is invalid, the postmaster cannot be signaled or the guard does not respond.
func (c *Client) Stop(ctx context.Context, mode Mode, timeout time.Duration) error {
	_, err := c.call(ctx, request{Op: opStop, Mode: mode, TimeoutMS: timeout.Milliseconds()})
	return err
}

// KillTree kills the postmaster and all its descendants without a shutdown. It returns once they have been signaled;
// Done is closed when they have exited. If signaling fails, KillTree returns the error and the guard keeps retrying.
func (c *Client) KillTree(ctx context.Context) error {
	_, err := c.call(ctx, request{Op: opKill})
	return err
}

// Renew extends the lease: the server may run as the primary of term for ttl from the time of this call. A server
// without a lease acquires one, and a delegation ends. The guard kills the server when
// the lease expires. It may reject the renewal with ErrStaleTerm, ErrLate or ErrEnded, or with ErrUnknownOp if it
// predates leases. After any other error it is unknown whether the lease was renewed.
func (c *Client) Renew(ctx context.Context, term uint64, ttl time.Duration) error {
	_, err := c.call(ctx, request{Op: opRenew, Term: term, TTLMS: ttl.Milliseconds(), SentNS: int64(clock.SinceBoot())})
	return err
}

// RenewWith is like Renew, but with a policy. An older guard gets the part of the policy that it supports, and so fences
// the server earlier.
func (c *Client) RenewWith(ctx context.Context, term uint64, ttl time.Duration, policy Policy) (err error) {
	if !policy.Delegable {
		return c.Renew(ctx, term, ttl)
	}
	r := request{
		Term: term, TTLMS: ttl.Milliseconds(), SentNS: int64(clock.SinceBoot()), TimeoutMS: policy.Grace.Milliseconds(),
	}
	for _, op := range []string{opRenewWithGrace, opRenewDelegable, opRenew} {
		r.Op = op
		_, err = c.call(ctx, r)
		if !errors.Is(err, ErrUnknownOp) {
			break
		}
	}
	return err
}

// Delegation lets the guard renew a lease itself, whenever the synchronous standbys have confirmed one of its writes.
type Delegation struct {
	Term uint64
	// TTL is the duration of each lease, counted from before the write.
	TTL time.Duration
	// For is how long the delegation lasts, unless a renewal by ramd ends it earlier. Zero means no limit.
	For time.Duration
}

// Delegate begins or prolongs a delegation, and returns the time for which the lease is valid now. The guard may reject
// it with ErrNotDelegable or ErrEnded, or with ErrUnknownOp if it is too old.
func (c *Client) Delegate(ctx context.Context, d Delegation, login Login) (left time.Duration, err error) {
	// An old guard would report the login as an unknown field until it exits, so the first request has none.
	if !c.supportsDelegation.Load() {
		if _, err := c.call(ctx, request{Op: opDelegate}); !errors.Is(err, ErrNotDelegable) {
			return 0, err
		}
		c.supportsDelegation.Store(true)
	}
	status, err := c.call(ctx, request{
		Op: opDelegate, Term: d.Term, TTLMS: d.TTL.Milliseconds(), TimeoutMS: d.For.Milliseconds(), Login: &login,
	})
	if err != nil {
		return 0, err
	}
	return status.Lease.Left, nil
}

// PostmasterExited returns a channel that is closed when the postmaster has exited or the guard is lost. Other server
// processes may run until Done is closed.
func (c *Client) PostmasterExited() <-chan struct{} { return c.postmasterGone }

// Done returns a channel that is closed when all server processes have exited or the guard is lost. Exit distinguishes
// the two cases.
func (c *Client) Done() <-chan struct{} { return c.done }

// Exit returns the exit status of the server, or ErrLost. Call it after Done is closed.
func (c *Client) Exit() (Exit, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.end != nil {
		return Exit{}, c.end
	}
	if c.last.Exit == nil {
		return Exit{}, errors.New("guard: the server has not exited")
	}
	return *c.last.Exit, nil
}

// Close closes the connection and waits until the Done channel is closed. The guard and the server keep running.
func (c *Client) Close() error {
	err := c.conn.Close()
	<-c.done
	return err
}

// call sends a request and waits for the response. With an error, it returns the last known status.
func (c *Client) call(ctx context.Context, r request) (Status, error) {
	reply := make(chan message, 1)
	if err := c.send(ctx, &r, reply); err != nil {
		if errors.Is(err, syscall.EPIPE) {
			// The guard has closed the connection, perhaps after an exit event that read has yet to process.
			select {
			case <-c.done:
			case <-ctx.Done():
			}
		}
		return c.whenDone(r, err)
	}
	var m message
	select {
	case m = <-reply:
	case <-c.done:
		select {
		case m = <-reply: // it arrived before the exit event
		default:
			return c.whenDone(r, ErrLost)
		}
	case <-ctx.Done():
		c.mu.Lock()
		delete(c.waiting, r.ID)
		c.mu.Unlock()
		return c.Last(), fmt.Errorf("the guard did not respond: %w", ctx.Err())
	}
	if m.Error != nil {
		return c.Last(), m.Error
	}
	return *m.Status, nil
}

func (c *Client) send(ctx context.Context, r *request, reply chan message) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nextID++
	r.Version, r.ID = Protocol, c.nextID
	c.waiting[r.ID] = reply
	deadline, _ := ctx.Deadline() // the zero time means no deadline
	_ = c.conn.SetWriteDeadline(deadline)
	if err := json.NewEncoder(c.conn).Encode(r); err != nil {
		delete(c.waiting, r.ID)
		return err
	}
	return nil
}

// whenDone returns the result of a request that could not be sent or got no response. A status request returns the last
// known status. If the guard has exited normally, a request to stop or kill the server succeeds too, and any other
// fails with CodeEnded.
func (c *Client) whenDone(r request, err error) (Status, error) {
	select {
	case <-c.done:
	default:
		return c.Last(), fmt.Errorf("send a request to the guard: %w", err)
	}
	if _, exitErr := c.Exit(); exitErr != nil {
		return c.Last(), exitErr
	}
	// The guard may exit before it responds to the request that stopped the server.
	if r.Op == opStatus || r.Op == opStop || r.Op == opKill {
		return c.Last(), nil
	}
	return c.Last(), &Error{CodeEnded, "the postmaster has exited"}
}
