package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/spec"
)

const (
	// handshakeWait is the time in which a connection that has already begun appears among PgBouncer's clients.
	handshakeWait = 200 * time.Millisecond
	// DisconnectWait is the age up to which a drain lets a session continue, so that a short one can end by itself.
	// Waiting for an older one would only make the new clients of an endpoint exceed their connect_timeout.
	DisconnectWait = 2 * time.Second
	// disconnectInterval is how often a drain checks whether clients remain.
	disconnectInterval = 50 * time.Millisecond
	// stopWait is how long a drained PgBouncer waits to be stopped. The endpoint moves in that time.
	stopWait = time.Minute
)

// drain prepares PgBouncer for a stop that interrupts no transaction. New connections get no response, so that they are
// retried after the stop: at the next holder of the endpoint, or at the next host of the connection string. The
// remaining clients are paused within DisconnectWait, and their transactions have up to limit to finish.
//
// PgBouncer serves no client afterwards. It is therefore restarted if ramd has not stopped it after stopWait.
func (p *process) drain(ctx context.Context, limit time.Duration) error {
	pid, _ := p.bouncer.state()
	if pid == 0 { // also with a hook
		return nil
	}
	p.background.Go(func() {
		if clock.Sleep(ctx, DisconnectWait+limit+stopWait) {
			p.bouncer.restart()
		}
	})
	// Even without the filter, the transactions in progress can finish.
	filterErr := ignoreNewConnections(pid)
	p.log.Info().Msg("draining the clients before a stop")
	clock.Sleep(ctx, handshakeWait)
	p.mu.Lock()
	config, held := p.settings.Config, p.hold
	p.mu.Unlock()
	clock.PollFor(ctx, DisconnectWait, disconnectInterval, func() bool {
		clients, err := command(ctx, config, "SHOW CLIENTS")
		return err == nil && !hasRecentClient(clients)
	})
	if config.Pooler.Mode == spec.PoolSessions {
		return filterErr // a pause would wait until the clients disconnect
	}
	pausing, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// The end of a hold, such as that of the shutdown's own switchover, would also end this pause.
	if held != nil {
		select {
		case <-held.ended:
		case <-pausing.Done():
		}
	}
	if err := pause(pausing, config); err != nil {
		return errors.Join(filterErr, fmt.Errorf("wait for the open transactions: %w", err))
	}
	return filterErr
}

// hasRecentClient reports whether the rows of SHOW CLIENTS include a TCP client that is younger than DisconnectWait.
// The newest client is the console's own, on the Unix socket. It gives the present time in PgBouncer's time zone.
func hasRecentClient(clients []map[string]string) bool {
	var now, latest time.Time
	for _, client := range clients {
		// The time is followed by the abbreviation of its zone, which Go cannot parse for every zone.
		text := client["connect_time"]
		connected, err := time.Parse(time.DateTime, text[:min(len(text), len(time.DateTime))])
		if err != nil {
			return true
		}
		if connected.After(now) {
			now = connected
		}
		if client["addr"] != "unix" && connected.After(latest) {
			latest = connected
		}
	}
	return now.Sub(latest) < DisconnectWait
}

// ignoreNewConnections makes the kernel drop each SYN for the listening TCP sockets of a process. Closing those sockets
// would refuse the clients of a virtual IP address, which have no other host to try.
func ignoreNewConnections(pid int) error {
	listeners, err := socket.Copy(pid, func(s int) bool {
		listens, _ := unix.GetsockoptInt(s, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
		return listens == 1 && addressFrom(unix.Getsockname(s)).IsValid()
	})
	defer socket.CloseAll(listeners)
	const (
		atFlags  = 13 // in the TCP header, where the filter begins to read
		syn, ack = 0x02, 0x10
	)
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: atFlags},
		{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: syn | ack},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: syn, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1<<32 - 1},
	}
	filter := &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	for _, s := range listeners {
		err = errors.Join(err, unix.SetsockoptSockFprog(s, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, filter))
	}
	if err != nil {
		return fmt.Errorf("turn new connections away: %w", err)
	}
	return nil
}
