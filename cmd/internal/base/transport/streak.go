package transport

import (
	"errors"
	"sync"
	"syscall"
	"time"
)

// maxReuse limits the time for which a Streak stands in for new attempts. It permits eight attempts a minute.
const maxReuse = 7500 * time.Millisecond

// Streak is a series of connection attempts with the same result. It spaces them out, because a firewall may limit the rate
// of new connections. The zero value has no attempts. It is not safe for concurrent use.
type Streak struct{ first, last time.Time }

// Extend adds an attempt that has just ended.
func (s *Streak) Extend() {
	s.last = time.Now()
	if s.first.IsZero() {
		s.first = s.last
	}
}

// Holds reports whether the result is assumed to be unchanged. That is the case for as long again as it has lasted, up to
// maxReuse.
func (s *Streak) Holds() bool { return time.Since(s.last) < min(s.last.Sub(s.first), maxReuse) }

// refusals holds the addresses at which members have refused the latest connections, as a host does while its ramd is down.
// Raft and the heartbeats would otherwise connect several times a second. The zero value is empty. It is safe for
// concurrent use.
type refusals struct {
	mu     sync.Mutex
	byNode map[string]map[string]refusal // by node, then by address
}

type refusal struct {
	Streak
	err error
}

// current returns the error of the last attempt if no new one is due, and otherwise nil.
func (r *refusals) current(node, addr string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.byNode[node][addr]; known.Holds() {
		return known.err
	}
	return nil
}

// record stores the result of an attempt. Only a refusal delays the next one, because nothing announces the end of a
// partition.
func (r *refusals) record(node, addr string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !errors.Is(err, syscall.ECONNREFUSED) {
		delete(r.byNode[node], addr)
		return
	}
	if r.byNode == nil {
		r.byNode = map[string]map[string]refusal{}
	}
	if r.byNode[node] == nil {
		r.byNode[node] = map[string]refusal{}
	}
	known := r.byNode[node][addr]
	known.Extend()
	known.err = err
	r.byNode[node][addr] = known
}

// forget ends the delays for a member that has connected to this one, as a ramd does when it starts.
func (r *refusals) forget(node string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byNode, node)
}
