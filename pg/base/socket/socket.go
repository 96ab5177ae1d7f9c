// Package socket opens the Unix sockets through which the processes of a host communicate, and duplicates the
// sockets of other processes.
package socket

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// ErrInUse means that another process is listening on the path.
var ErrInUse = errors.New("another process is listening")

// Listen opens a socket that only the given user and root may use. The zero User is the user of this process. Listen
// replaces the stale socket of a dead process, and returns ErrInUse if a process accepts connections at path. Closing
// the listener removes the path.
func Listen(path string, as sysuser.User) (*net.UnixListener, error) {
	listener, err := listen(path, as)
	if !errors.Is(err, syscall.EADDRINUSE) {
		return listener, err
	}
	if err := removeStale(path, as); err != nil {
		return nil, err
	}
	return listen(path, as)
}

// listen creates the socket with mode 0600. User.At keeps the privileges of root only in a directory that the user
// cannot modify, so that a symbolic link cannot redirect the calls.
func listen(path string, as sysuser.User) (listener *net.UnixListener, err error) {
	err = as.At(path, func(path string) (err error) {
		listener, err = net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
		if err != nil {
			return err
		}
		if err := os.Chmod(path, 0o600); err != nil {
			return err
		}
		// Other is set if this process is root and the user is another one. At may then have created the socket as
		// root.
		if as.Other {
			return os.Lchown(path, int(as.UID), -1)
		}
		return nil
	})
	if err != nil && listener != nil {
		listener.Close()
	}
	if err != nil {
		return nil, err
	}
	return listener, nil
}

// dialTimeout is how long a process may take to accept a connection before it counts as dead.
const dialTimeout = time.Second

// removeStale removes the socket at path, unless a process accepts connections there.
func removeStale(path string, as sysuser.User) error {
	info, err := as.Lstat(path)
	if err != nil {
		return err
	}
	if info.Mode().Type() != os.ModeSocket {
		return fmt.Errorf("%s is not a socket; move it away", path)
	}
	conn, err := net.DialTimeout("unix", path, dialTimeout)
	if err == nil {
		conn.Close()
		return fmt.Errorf("%w on %s", ErrInUse, path)
	}
	return as.Remove(path)
}

// Peer returns the credentials that the process at the other end of a connection had when it connected or listened. It
// returns an error if the connection is closed. See SO_PEERCRED in https://man7.org/linux/man-pages/man7/unix.7.html.
func Peer(conn *net.UnixConn) (peer *syscall.Ucred, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	controlErr := raw.Control(func(fd uintptr) {
		peer, err = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	return peer, errors.Join(controlErr, err)
}
