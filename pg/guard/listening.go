package guard

import (
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/socket"
)

// copyListeners duplicates the TCP sockets on which a process listens. While a duplicate is open, the port stays open
// even after the process exits. The caller must close the duplicates.
func copyListeners(pid int) ([]int, error) { return socket.Copy(pid, listensForTCP) }

func listensForTCP(socket int) bool {
	listens, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
	if err != nil || listens != 1 {
		return false
	}
	protocol, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	return err == nil && protocol == unix.IPPROTO_TCP
}

func closeAll(sockets []int) { socket.CloseAll(sockets) }
