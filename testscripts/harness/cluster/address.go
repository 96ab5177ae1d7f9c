package cluster

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
)

// block is the address range 127.50.N.1 to 127.50.N.99. The process that listens on lock owns the block, so the block
// is released when that process exits.
type block struct {
	n    int
	lock net.Listener
}

// lockPort is the port on 127.50.N.254 that locks the block.
const lockPort = 7399

// nodePorts are the default ports of a node.
var nodePorts = [...]int{5432, 8080, 7400, 9090}

func claimBlock() (block, error) {
	for _, n := range rand.Perm(256) {
		lock, err := net.Listen("tcp", fmt.Sprintf("127.50.%d.254:%d", n, lockPort))
		if err != nil {
			continue
		}
		b := block{n, lock}
		if b.free() {
			return b, nil
		}
		lock.Close() // a server from a killed test run is still listening
	}
	return block{}, fmt.Errorf("every block of addresses in 127.50.0.0/16 is in use")
}

// addr returns the address of the node with zero-based index i.
func (b block) addr(i int) string { return fmt.Sprintf("127.50.%d.%d", b.n, i+1) }

// free reports whether the default ports are unused on the block's first addresses.
func (b block) free() bool {
	for i := range 8 {
		for _, port := range nodePorts {
			l, err := net.Listen("tcp", net.JoinHostPort(b.addr(i), strconv.Itoa(port)))
			if err != nil {
				return false
			}
			l.Close()
		}
	}
	return true
}
