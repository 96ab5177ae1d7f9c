package transport

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ErrRetransmitted is returned by RoundTrip if the response came only after a retransmission.
var ErrRetransmitted = errors.New("the first request or its response was lost")

// RoundTrip measures the time that one of addrs (host:port) takes to accept a TCP connection. The error wraps
// syscall.ECONNREFUSED if a host has responded that nothing listens there.
//
// It resets the connection before the last step of the handshake, so the process behind the port is not woken and logs
// nothing. The result is the kernel's measurement, and so does not depend on the load of either host.
func RoundTrip(ctx context.Context, addrs []string) (time.Duration, error) {
	dialer := net.Dialer{KeepAlive: -1, Control: leaveHalfOpen}
	conn, err := DialAny(ctx, addrs, func(ctx context.Context, addr string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", addr)
	})
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	info, err := TCPInfo(conn)
	if err != nil {
		return 0, err
	}
	if info.Total_retrans > 0 {
		return 0, ErrRetransmitted
	}
	return time.Duration(info.Rtt) * time.Microsecond, nil
}

// TCPInfo returns the kernel's statistics of an open connection from Dial. See TCP_INFO in tcp(7).
func TCPInfo(conn net.Conn) (info *unix.TCPInfo, err error) {
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return nil, err
	}
	var infoErr error
	err = raw.Control(func(fd uintptr) { info, infoErr = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	return info, errors.Join(err, infoErr)
}

// leaveHalfOpen makes a socket delay its acknowledgment of the handshake, and send a reset when it is closed. See
// TCP_QUICKACK in tcp(7), and SO_LINGER in socket(7).
func leaveHalfOpen(_, _ string, raw syscall.RawConn) error {
	var optionErr error
	err := raw.Control(func(fd uintptr) {
		optionErr = errors.Join(
			unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0),
			unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}),
		)
	})
	return errors.Join(err, optionErr)
}
