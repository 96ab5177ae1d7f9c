package endpoint

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// comparisonFormat is the first format in which members perform a Comparison.
const comparisonFormat = 9

// maxCandidates limits the poolers that a Comparison checks besides the holder's.
const maxCandidates = 2

// Comparison is the leader's request to check poolers as a client would use them. A check logs in, exchanges more than a
// full packet each way with the server behind the pooler, and requires that this server is the current primary.
//
// A node that performs the request, an observer, first checks only the holder, within ScreeningTimeout. If that fails,
// it checks the holder and the candidates at the same time.
type Comparison struct {
	Holder string `json:"holder"`
	// Candidates are the possible successors, the best one first.
	Candidates []string `json:"candidates"`
	// Timeline is the primary's. A server on an earlier timeline is a primary that has been replaced.
	Timeline pg.Timeline `json:"timeline"`
	// Timeout is how long the holder has to pass a check.
	Timeout time.Duration `json:"timeout_ns"`
}

// ScreeningTimeout limits the first check of the holder.
func (c Comparison) ScreeningTimeout() time.Duration { return c.Timeout / 5 }

// CandidateTimeout is how long a candidate has to pass its check. A network that is slow for all poolers must not make the
// holder fail while a candidate passes. The holder may need twice the round trips of the primary's pooler, because its own
// login to the server crosses the network too, so a candidate gets a quarter of the holder's time.
func (c Comparison) CandidateTimeout() time.Duration { return c.Timeout / 4 }

// Duration returns the longest time that an observer takes.
func (c Comparison) Duration() time.Duration { return c.ScreeningTimeout() + c.Timeout }

// Finding is the result of a Comparison at one observer.
type Finding struct {
	// HolderError is why the observer could not use the holder's pooler; empty if it could.
	HolderError string `json:"holder_error,omitempty"`
	// Passed are the candidates that the observer could use while the holder failed.
	Passed []string `json:"passed,omitempty"`
}

// Observers returns the nodes that perform a Comparison: all that report and are in the active site.
func Observers(rec *state.Record, obs state.Observed) (observers []string) {
	for _, n := range rec.Spec.Nodes {
		if obs.Nodes[n.Name].Reachable && !rec.Passive(n.Name) {
			observers = append(observers, n.Name)
		}
	}
	return observers
}

// Winner returns the candidate to which the endpoint moves, or "" if it stays. findings has an entry for each observer
// that has responded. The endpoint moves only if no observer other than the current holder could use the holder's
// pooler, and at least two could use the candidate's. The first such candidate wins.
func (c Comparison) Winner(findings map[string]Finding) string {
	votes := map[string]int{}
	for observer, finding := range findings {
		// The holder's own check does not cross the network that its clients need, so its success proves nothing.
		if finding.HolderError == "" && observer != c.Holder {
			return ""
		}
		for _, candidate := range finding.Passed {
			votes[candidate]++
		}
	}
	for _, candidate := range c.Candidates {
		// One observer cannot determine at which end a fault is. Of two, at least one is not the candidate itself, and so
		// has reached the candidate over the network.
		if votes[candidate] >= 2 {
			return candidate
		}
	}
	return ""
}

// comparisonFor returns the Comparison that can show whether clients can use the holder, the node that serves the
// endpoint. It returns nil while there is no reason to doubt that, so a healthy cluster makes no checks. It also
// returns nil if no other node could take the endpoint.
func comparisonFor(rec *state.Record, obs state.Observed, e Evidence) *Comparison {
	if rec.Format < comparisonFormat {
		return nil // a member may run an older ramd, which cannot perform the checks
	}
	// Without a primary, every pooler would fail.
	if rec.Primary == "" || !isUnderSuspicion(rec, obs, e) {
		return nil
	}
	candidates := successors(rec, obs)
	if len(candidates) == 0 {
		return nil
	}
	return &Comparison{
		Holder:     rec.Endpoint.Node,
		Candidates: candidates[:min(len(candidates), maxCandidates)],
		Timeline:   obs.Nodes[rec.Primary].Report.Server.Timeline,
		// A login depends on the load, and so gets as long as in the client check of the primary.
		Timeout: rec.Timeouts().Lease,
	}
}

// isUnderSuspicion reports whether clients may be unable to use the holder, the node whose pooler serves the endpoint.
// A true result only leads to a Comparison, not to a move. The holder's heartbeats do not refute the suspicion: they
// are small, and pass neither through its pooler nor to the primary.
func isUnderSuspicion(rec *state.Record, obs state.Observed, e Evidence) bool {
	name := rec.Endpoint.Node
	holder := obs.Nodes[name]
	if !holder.Reachable {
		return true
	}
	// The holder's pooler leads to the primary in the holder's own cluster state, which may no longer be updated.
	if e.Primary != rec.Primary {
		return true
	}
	// The holder's own test connection gets no writable session.
	if endpointReport(obs, name).SessionError != "" {
		return true
	}
	toPrimary := state.Link{To: rec.Primary, Service: state.ServiceReplication}
	hasFailed := func(l state.LinkResult) bool { return l.Link == toPrimary && l.Error != "" }
	if slices.ContainsFunc(holder.Report.Links, hasFailed) {
		return true
	}
	// The remaining signs are poor network paths. A high load causes those too, and would follow the endpoint.
	if holder.Saturated() {
		return false
	}
	if holder.Report.Path(toPrimary).Quality.Poor() {
		return true
	}
	// At least two nodes have a poor path to the holder's PostgreSQL. The fault of a host's network usually affects all
	// its ports, and so the pooler too.
	return len(obs.PoorlyReached(name, state.ServiceReplication)) > 0
}
