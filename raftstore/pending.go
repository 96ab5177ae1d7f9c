package raftstore

import (
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// maxPendingHandshakes limits the number of incoming connections with an incomplete handshake.
const maxPendingHandshakes = 64

// errEvicted reports that a connection was evicted before its handshake completed.
var errEvicted = errors.New("too many connections do not complete the raft handshake; check that only ramd nodes can reach this port")

// pendingHandshakes tracks incoming connections with an incomplete handshake. Unauthenticated clients can open them, so
// their number is limited. At the limit, a new connection evicts an existing one instead of waiting.
type pendingHandshakes struct {
	mu    sync.Mutex // guards the following fields
	conns []pendingConn
	// memberHosts returns the members' hosts. It is nil until Raft has started.
	memberHosts func() []string
}

type pendingConn struct {
	io.Closer
	host string
}

func (u *pendingHandshakes) setMemberHosts(memberHosts func() []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.memberHosts = memberHosts
}

// add registers a connection. If that exceeds the limit, it evicts and closes one.
func (u *pendingHandshakes) add(conn io.Closer, host string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.conns = append(u.conns, pendingConn{Closer: conn, host: host})
	if len(u.conns) <= maxPendingHandshakes {
		return
	}
	var members []string
	if u.memberHosts != nil {
		members = u.memberHosts()
	}
	i := connToEvict(u.conns, members)
	_ = u.conns[i].Close()
	u.conns = slices.Delete(u.conns, i, i+1)
}

// remove unregisters a connection after its handshake. It returns false if the connection was evicted.
func (u *pendingHandshakes) remove(conn io.Closer) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	i := slices.IndexFunc(u.conns, func(c pendingConn) bool { return c.Closer == conn })
	if i >= 0 {
		u.conns = slices.Delete(u.conns, i, i+1)
	}
	return i >= 0
}

// connToEvict returns the index of the connection to evict: the oldest one from the host with the most connections.
// Connections from member hosts are chosen only if there are no others. The conns slice is in arrival order.
func connToEvict(conns []pendingConn, memberHosts []string) int {
	count := map[string]int{}
	for _, c := range conns {
		count[c.host]++
	}
	for _, host := range memberHosts {
		count[host] -= len(conns) // rank members below all other hosts
	}
	index := 0
	for i, c := range conns {
		if count[c.host] > count[conns[index].host] {
			index = i
		}
	}
	return index
}

// rejectionLog logs rejected connections. Each kind of reason is logged once per peer until a connection succeeds. The
// total is also rate-limited, because unauthenticated clients control their addresses and parts of the reasons.
type rejectionLog struct {
	logger zerolog.Logger

	mu     sync.Mutex        // guards the following fields
	kinds  map[string]string // by peer
	minute time.Time         // start of the current minute
	lines  int               // logged in the current minute
}

const (
	maxRejections       = 1024 // number of peers whose last rejection is stored
	maxRejectionsLogged = 30   // lines per minute
)

// failed logs a rejection, unless the peer's previous one was of the same kind or too many were logged in this minute.
// id is the member ID that was claimed or dialed.
func (r *rejectionLog) failed(peer, id string, reason error) {
	kind := kindOf(reason)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.kinds[peer] == kind {
		return
	}
	if len(r.kinds) >= maxRejections {
		clear(r.kinds)
	}
	r.kinds[peer] = kind
	if now := time.Now(); now.Sub(r.minute) >= time.Minute {
		r.minute, r.lines = now, 0
	}
	r.lines++
	switch {
	case r.lines < maxRejectionsLogged:
		r.logger.Warn().Str("peer", peer).Str("id", id).Err(reason).Msg("raft connection rejected")
	case r.lines == maxRejectionsLogged:
		r.logger.Warn().Msg("too many rejected raft connections; suppressing further messages for this minute")
	}
}

func (r *rejectionLog) succeeded(peer string) {
	r.mu.Lock()
	_, known := r.kinds[peer]
	delete(r.kinds, peer)
	r.mu.Unlock()
	if known {
		r.logger.Info().Str("peer", peer).Msg("raft connection accepted again")
	}
}

// kindOf returns a key that is equal for rejections with the same cause. It omits variable parts, such as the port
// numbers in network errors.
func kindOf(reason error) string {
	var network *net.OpError
	var untrusted *untrustedInputError
	switch {
	case errors.As(reason, &untrusted):
		return untrusted.status.err().Error()
	case errors.As(reason, &network), errors.Is(reason, io.EOF), errors.Is(reason, io.ErrUnexpectedEOF):
		return "network"
	}
	return reason.Error()
}
