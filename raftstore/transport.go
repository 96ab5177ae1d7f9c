package raftstore

import (
	"errors"
	"io"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/ramhq/ram/pg/base/clock"
)

// targetSeparator separates a member's ID from its address in the targets that targetOf returns.
const targetSeparator = "@"

// targetOf returns a Dial target that combines a member's ID and address. hashicorp/raft requests do not identify their
// receiver, and its connection pool is keyed by address only. Without the ID, a node that has lost its raft directory
// would receive vote requests meant for its previous incarnation, and grant them.
func targetOf(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(string(id) + targetSeparator + string(address))
}

// transport wraps hashicorp/raft's network transport so that every request is addressed to a specific incarnation.
type transport struct {
	*raft.NetworkTransport
	gate     *heartbeatGate
	contacts *followerContacts
	screened chan raft.RPC // see Store.screenRequests
}

// heartbeatGate stops heartbeat handling before the log is closed. Heartbeats are handled on their connections'
// goroutines so that a slow disk does not delay them. Raft.Shutdown does not wait for those goroutines, and a heartbeat
// with a new term writes to the log.
type heartbeatGate struct {
	mu     sync.RWMutex // read-locked while a heartbeat is handled
	closed bool
}

func (h *heartbeatGate) wrap(handle func(raft.RPC)) func(raft.RPC) {
	return func(rpc raft.RPC) {
		h.mu.RLock()
		defer h.mu.RUnlock()
		if !h.closed {
			handle(rpc)
		}
	}
}

func (h *heartbeatGate) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
}

// maxPool is the number of idle connections that are kept for each member: one for replication, one for
// heartbeats and one for votes.
const maxPool = 3

func newTransport(stream *stream, cfg Config, logger *raftLogger) transport {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: stream, MaxPool: maxPool, Timeout: cfg.Timeouts.rpcTimeout(), Logger: logger,
	})
	return transport{
		NetworkTransport: network, gate: &heartbeatGate{}, contacts: &followerContacts{}, screened: make(chan raft.RPC),
	}
}

// Consumer implements raft.Transport.
func (t transport) Consumer() <-chan raft.RPC { return t.screened }

// SetHeartbeatHandler implements raft.Transport.
func (t transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.gate.wrap(handle))
}

// Close implements raft.WithClose. After it returns, no connection is open or using the log. It is idempotent.
func (t transport) Close() error {
	t.gate.close()
	return t.NetworkTransport.Close()
}

// AppendEntriesPipeline implements raft.Transport. It always fails, which disables pipelining. When a follower rejects
// an entry, the goroutine that should close raft's pipeline can deadlock inside it. That follower then receives
// heartbeats but no entries until the leader's process exits, and Shutdown hangs. Seen in 1.8.0; see
// https://github.com/hashicorp/raft/issues/612.
func (t transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// skipClosed sends a request, and repeats it if the member has closed the connection. Connections between followers are
// idle, so the pool keeps them when a member restarts. Raft repeats a vote request only after an election timeout.
func skipClosed(send func() error) error {
	for range maxPool {
		err := send()
		_, rejected := errors.AsType[*rejectedError](err) // the connection was a new one
		wasClosed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
		if rejected || !wasClosed {
			return err
		}
	}
	return send()
}

// AppendEntries implements raft.Transport.
func (t transport) AppendEntries(
	id raft.ServerID, address raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	sent := clock.SinceBoot()
	if err := t.NetworkTransport.AppendEntries(id, targetOf(id, address), args, resp); err != nil {
		return err
	}
	t.contacts.record(id, args, resp, sent)
	return nil
}

// RequestVote implements raft.Transport.
func (t transport) RequestVote(
	id raft.ServerID, address raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return skipClosed(func() error { return t.NetworkTransport.RequestVote(id, targetOf(id, address), args, resp) })
}

// RequestPreVote implements raft.WithPreVote.
func (t transport) RequestPreVote(
	id raft.ServerID, address raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return skipClosed(func() error { return t.NetworkTransport.RequestPreVote(id, targetOf(id, address), args, resp) })
}

// InstallSnapshot implements raft.Transport.
func (t transport) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	return t.NetworkTransport.InstallSnapshot(id, targetOf(id, address), args, resp, data)
}

// TimeoutNow implements raft.Transport.
func (t transport) TimeoutNow(
	id raft.ServerID, address raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return t.NetworkTransport.TimeoutNow(id, targetOf(id, address), args, resp)
}
