package prewarm

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/hotset"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// minInterval and maxInterval bound the result of intervalFor.
	minInterval = 5 * time.Second
	maxInterval = 5 * time.Minute
	// stableFactor multiplies the interval while the hot blocks stay the same.
	stableFactor = 8
	// maxSampleAge applies to a server that reads next to nothing, or does not count its reads.
	maxSampleAge = 15 * time.Minute
	// A change of at most 1/negligible of the hot blocks is ignored.
	negligible = 100
)

// intervalFor returns the least time between two examinations of a set. It grows with their cost, by 10 s per gigabyte.
func intervalFor(set hotset.Set) time.Duration {
	return min(max(time.Duration(set.Span()>>20)*10*time.Millisecond, minInterval), maxInterval)
}

// Request is a standby's request for the hot blocks.
type Request struct {
	// Have is the Response.ID of the set that the standby has; empty for none.
	Have string `json:"have,omitempty"`
	// Switchover is the ID of the operation that waits for the standby; zero for none. It causes a new sample.
	Switchover uint64 `json:"switchover,omitempty"`
}

// Response is the response to a Request. It must not be modified.
type Response struct {
	ID string `json:"id"`
	// Set is empty if ID equals Request.Have.
	Set hotset.Set `json:"set,omitzero"`
}

// Source samples the hot blocks of the local primary on demand. It is safe for concurrent use.
type Source struct {
	env    local.Environment
	server *local.Server
	latest *local.Latest

	mu   sync.Mutex // guards last, and is held while a sample is taken
	last sample
}

// sample is the result of one attempt to find the hot blocks.
type sample struct {
	Response
	err        error
	at         time.Time
	pid        int    // of the postmaster
	switchover uint64 // the latest nonzero Request.Switchover
	blocksRead int64  // by the server, before the sample
	// slowdown multiplies the interval. It grows while the server reads blocks but the set stays the same, as it does
	// if the set is larger than shared buffers.
	slowdown int
}

// hasReadMuch reports whether the server has read enough since the sample for the set to have changed.
func (s sample) hasReadMuch(blocksRead int64) bool {
	wasReset := blocksRead < s.blocksRead
	return wasReset || pg.Bytes(blocksRead-s.blocksRead)*s.Set.BlockSize > s.Set.Size()/negligible
}

// NewSource returns the Source of the local server.
func NewSource(env local.Environment, server *local.Server, latest *local.Latest) *Source {
	return &Source{env: env, server: server, latest: latest}
}

// Respond returns the hot blocks. It returns an error if the server is not a running primary, or the latest sample
// has failed. A sample continues if the standby stops waiting, so that its next request gets the result.
func (s *Source) Respond(r Request) (Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	inst, server := s.server.Opened(), s.latest.Observation().Server
	if inst == nil || !runsAsPrimary(s.latest.Assignment(), server) {
		return Response{}, errors.New("PostgreSQL does not run as the primary")
	}
	if s.last.pid != server.PID {
		s.last = sample{pid: server.PID}
	}
	ctx, cancel := context.WithTimeout(s.env.Lifetime, maxInterval)
	defer cancel()
	if err := s.refresh(ctx, inst, r.Switchover); err != nil {
		return Response{}, err
	}
	if r.Have == s.last.ID {
		return Response{ID: r.Have}, nil
	}
	return s.last.Response, nil
}

func runsAsPrimary(a state.Assignment, server pg.Server) bool {
	return a.Role() == state.RolePrimary && server.State == pg.ServerRunning && !server.Recovery
}

// refresh takes a sample if one is due, and returns the error of the latest one. A new switchover or maxSampleAge
// forces a sample. Otherwise one is taken after the interval, if the last one has failed or the server has read enough
// for the set to have changed.
func (s *Source) refresh(ctx context.Context, inst *instance.Instance, switchover uint64) error {
	last := s.last
	age := time.Since(last.at)
	required := switchover > last.switchover || age >= maxSampleAge
	if !required && age < time.Duration(last.slowdown)*intervalFor(last.Set) {
		return last.err
	}
	blocksRead, err := inst.Monitor.BlocksRead(ctx)
	if err != nil {
		return err
	}
	if !required && last.err == nil && !last.hasReadMuch(blocksRead) {
		return nil
	}
	set, err := takeSample(ctx, inst)
	s.last = sample{
		Response: Response{ID: rand.Text(), Set: set}, err: err, at: time.Now(), pid: last.pid,
		switchover: max(switchover, last.switchover), blocksRead: blocksRead, slowdown: 1,
	}
	if !required && set.AddedSince(last.Set) <= set.Size()/negligible {
		s.last.slowdown = min(2*last.slowdown, stableFactor)
	}
	s.env.Log.Debug().Err(err).Stringer("size", set.Size()).Msg("sampled the hot blocks")
	return err
}

func takeSample(ctx context.Context, inst *instance.Instance) (hotset.Set, error) {
	conn, err := inst.Sessions.ConnectTo(ctx, "")
	if err != nil {
		return hotset.Set{}, err
	}
	defer session.Close(conn)
	return dirOf(inst).Sample(ctx, conn)
}

func serverOf(inst *instance.Instance) hotset.Server {
	return hotset.Server{Connect: inst.Sessions.ConnectTo}
}

func dirOf(inst *instance.Instance) hotset.Dir {
	return hotset.Dir{Path: inst.DataDir(), User: inst.SystemUser()}
}
