// Package activity computes the history of a cluster's load, from which the live page draws its charts. No decision
// reads it.
//
// Each node samples its server about every ten seconds. A span is the time between two samples, with the load in that
// time. A time that no span covers is a gap, in which the load is unknown. The consecutive spans of an idle server are
// joined, so that a node has nothing new to store while it is idle.
package activity

import (
	"math"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/spec"
)

// Format is the first format of the cluster state in which the members store and exchange spans.
const Format = 9

// Unknown is the value of a rate or a lag that was not measured.
const Unknown = -1

const (
	// minSpan is the least time between two samples that count. Sessions are sampled more often while commits wait.
	minSpan = 9 * time.Second
	// maxSpan is the longest time between two samples that is not a gap.
	maxSpan = 30 * time.Second
	// ramd's own checks and write probes vary the commits per second and the lag of an idle server by less than this.
	idleCommitsNoise = 10
	idleLagNoise     = 64 * 1024
)

// Span is the load of one server between two samples, or in a time in which it was idle.
type Span struct {
	// To and From are readings of the server's clock. To is first, so that a reader can skip a stored span by its prefix.
	To   time.Time `json:"to"`
	From time.Time `json:"from"`
	Node string    `json:"node"`
	// Primary is set if the server was not in recovery.
	Primary bool `json:"primary,omitempty"`
	// Idle is set if no application has used the server. A later span with the same From may then replace this one.
	Idle bool `json:"idle,omitempty"`
	// Commits is the number of transactions per second, including read-only ones and ramd's own, or Unknown.
	Commits float64 `json:"commits"`
	// LagBytes is the most WAL that a standby of this primary has not replayed, or Unknown.
	LagBytes int64 `json:"lag_bytes"`
	// Connections is the number of the applications' sessions.
	Connections int `json:"connections"`
	// Waits counts the working sessions by their wait event.
	Waits map[string]int `json:"waits,omitempty"`
}

// Replaces reports whether s is a later version of an idle span.
func (s Span) Replaces(earlier Span) bool {
	return s.Node == earlier.Node && s.From.Equal(earlier.From)
}

// Recorder derives the spans of one postmaster from its samples. The zero value has seen none. It is immutable.
type Recorder struct {
	// at, commits and primary are those of the latest sample that counted.
	at      time.Time
	commits int64
	primary bool
	// latest is the span that ends at that sample; zero if there is none.
	latest Span
}

// Next returns the recorder that includes a new sample, and the span that ends with it. There is no such span (ok is
// false) for the first sample, for one after a gap or a promotion, and for one that follows the previous one too soon.
func (r Recorder) Next(c *spec.Cluster, s contention.Sample) (next Recorder, span Span, ok bool) {
	at := s.Activity.At.UTC().Truncate(time.Millisecond)
	next = Recorder{at: at, commits: s.Commits, primary: !s.Server.Recovery}
	elapsed := at.Sub(r.at)
	if elapsed < 0 || elapsed > maxSpan || next.primary != r.primary {
		return next, Span{}, false
	}
	if elapsed < minSpan {
		return r, Span{}, false
	}
	span = Span{From: r.at, To: at, Node: s.Node, Primary: next.primary, Commits: Unknown, LagBytes: largestLag(c, s.Server)}
	// The counter falls after a reset of the statistics, and after DROP DATABASE.
	if s.Commits >= r.commits {
		span.Commits = round(float64(s.Commits-r.commits) / elapsed.Seconds())
	}
	span.addSessions(s.Activity)
	if span.continues(r.latest) {
		span = r.latest.joinedWith(span)
	}
	next.latest = span
	return next, span, true
}

// addSessions sets Connections, Waits and Idle.
func (s *Span) addSessions(a pg.Activity) {
	s.Idle = true
	for _, b := range a.Clients() {
		if contention.IsOwn(b) {
			continue
		}
		s.Connections++
		if b.StateChanged.After(s.From) {
			s.Idle = false
		}
		if !contention.IsWorking(b) {
			continue
		}
		s.Idle = false
		if s.Waits == nil {
			s.Waits = map[string]int{}
		}
		s.Waits[contention.WaitOf(b)]++
	}
}

// continues reports whether s and the span before it are idle, and alike. A sample misses the sessions that began and
// ended since the previous one, so only the commits show those.
func (s Span) continues(previous Span) bool {
	if !s.Idle || !previous.Idle || s.Connections != previous.Connections {
		return false
	}
	return isAlike(s.Commits, previous.Commits, idleCommitsNoise) &&
		isAlike(float64(s.LagBytes), float64(previous.LagBytes), idleLagNoise)
}

func isAlike(a, b, noise float64) bool {
	if a == Unknown || b == Unknown {
		return a == b
	}
	return math.Abs(a-b) <= noise
}

// joinedWith returns s extended by the span that continues it. It has the mean of their commits, and the lesser lag,
// because a write probe that was in transit during one sample is no lag of the whole time.
func (s Span) joinedWith(next Span) Span {
	weight := next.To.Sub(next.From).Seconds() / next.To.Sub(s.From).Seconds()
	s.Commits += (next.Commits - s.Commits) * weight
	s.LagBytes = min(s.LagBytes, next.LagBytes)
	s.To = next.To
	return s
}

// largestLag returns Span.LagBytes. It considers the nodes without a delay that stream directly from a primary.
func largestLag(c *spec.Cluster, server pg.Server) int64 {
	largest := int64(Unknown)
	if server.Recovery {
		return largest
	}
	for _, sender := range server.Senders {
		isReceiver := func(n spec.Node) bool {
			return n.HasData() && n.Delay == 0 && pg.ApplicationName(n.Name) == sender.Application
		}
		// A clone has no replay position.
		if sender.ReplayLSN != 0 && slices.ContainsFunc(c.Nodes, isReceiver) {
			largest = max(largest, int64(sender.ReplayLSN.Behind(server.LSN)))
		}
	}
	return largest
}

// round rounds to two decimals.
func round(value float64) float64 { return math.Round(100*value) / 100 }
