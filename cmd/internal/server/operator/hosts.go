package operator

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// hostChecker queries the members' hosts for the facts that their reports lack.
type hostChecker struct {
	store  statestore.Store
	leader Observer

	callCheckHost   peer.Func[*spec.Cluster, state.HostCheck]
	callPrimaryOnly peer.Func[struct{}, pg.PrimaryOnly]

	// standIns has the results of standIn by public key. Nodes keep each password that they have decrypted.
	standIns sync.Map
}

// hostChecksTimeout is how long a plan waits for a host that keeps reporting.
const hostChecksTimeout = state.ComparisonTimeout + 5*time.Second

// checkHosts checks a spec on the hosts of all reachable members concurrently. The result is never nil.
func (h *hostChecker) checkHosts(ctx context.Context, c *spec.Cluster) map[string]state.HostCheck {
	return h.checkMembers(ctx, c, c)
}

// checkUnapproved is like checkHosts for a spec that must not act on the outside yet. The hosts do not receive its new
// files, addresses and programs, so that this holds for every version of ramd.
func (h *hostChecker) checkUnapproved(ctx context.Context, c *spec.Cluster) map[string]state.HostCheck {
	rec := h.store.Record()
	withheld := approval.Withhold(rec.Spec, c, h.standIn(rec))
	checks := h.checkMembers(ctx, c, withheld.Spec)
	for node, check := range checks {
		checks[node] = withheld.Relevant(node, check)
	}
	return checks
}

// standIn returns a random encrypted password, or "" if the cluster has no key for one.
func (h *hostChecker) standIn(rec *state.Record) string {
	public := password.PublicKey(rec.Secrets.PasswordKey)
	encrypted, err := password.Encrypt(public, peer.NewSecret())
	if err != nil {
		return ""
	}
	first, _ := h.standIns.LoadOrStore(public, encrypted)
	return first.(string)
}

// checkMembers sends checked to the reachable members that are nodes of c.
func (h *hostChecker) checkMembers(ctx context.Context, c, checked *spec.Cluster) map[string]state.HostCheck {
	ctx, cancel := context.WithTimeoutCause(ctx, hostChecksTimeout,
		fmt.Errorf("no response within %s", spec.Duration(hostChecksTimeout)))
	defer cancel()
	var nodes []string
	rec, views := h.store.Record(), h.leader.Observed().Nodes
	// The plan rejects the spec of another cluster, and a check would write to that cluster's repositories.
	if rec.Formed() && c.Name != rec.Cluster {
		return nil
	}
	for name := range rec.Members {
		if _, wanted := c.Node(name); wanted && views[name].Reachable {
			nodes = append(nodes, name)
		}
	}
	results := peer.FanOut(nodes, func(node string) (state.HostCheck, error) {
		n, _ := c.Node(node)
		call := func(ctx context.Context) (state.HostCheck, error) { return h.callCheckHost(ctx, node, checked) }
		check, err := awaitCheck(ctx, h.leader, n, rec.Members[node], call)
		if errors.Is(err, errUnreachable) {
			// An unchecked host does not prevent the change, whereas an unfinished check rejects it. Only the primary
			// compares the SQL objects with the spec.
			check.Unchecked = err.Error()
			if node == rec.Primary {
				check.ObjectsError = check.Unchecked
			}
		} else if err != nil {
			check.Unfinished = err.Error()
		}
		return check, nil
	})
	checks := map[string]state.HostCheck{}
	for _, result := range results {
		checks[result.Node] = result.Value
	}
	return checks
}

// errUnreachable ends a check on a node that is lost. Such a node must not prevent changes.
var errUnreachable = errors.New("its ramd does not respond")

// checkRetry is the pause after a failed call of a check, and checkRetryTimeout the time after the first failure in which
// another call may begin.
const checkRetry, checkRetryTimeout = 500 * time.Millisecond, 15 * time.Second

// awaitCheck repeats a call until it succeeds, it keeps failing or ctx is done. n is the node in the proposed spec. The
// error matches errUnreachable if the node stops reporting, or fails at an address that the spec replaces. Any other
// error means that the check has not finished.
func awaitCheck[T any](
	ctx context.Context, leader Observer, n spec.Node, m state.Member, call func(context.Context) (T, error),
) (none T, _ error) {
	ctx, stop := whileReachable(ctx, leader, n.Name)
	defer stop()
	var failure error
	var firstFailed time.Time
	for {
		result, err := call(ctx)
		switch {
		case err == nil:
			return result, nil
		case ctx.Err() != nil:
		// The error is only a result of the cancellation, so it does not replace failure.
		case n.Host != m.Host || n.Ports.API != m.APIPort:
			// The spec moves the node, which may already have left the address that was called.
			return none, fmt.Errorf("%w at its present address: %w", errUnreachable, err)
		case failure == nil:
			failure = err
			firstFailed = time.Now()
		case time.Since(firstFailed) > checkRetryTimeout:
			return none, err
		default:
			failure = err
		}
		if clock.Sleep(ctx, checkRetry) {
			continue
		}
		if cause := context.Cause(ctx); failure == nil || errors.Is(cause, errUnreachable) {
			return none, cause
		}
		return none, failure
	}
}

// whileReachable returns a context that is canceled with errUnreachable when a node stops reporting. The caller must
// call stop.
func whileReachable(ctx context.Context, leader Observer, node string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for clock.Sleep(ctx, time.Second) {
			if !leader.Observed().Nodes[node].Reachable {
				cancel(errUnreachable)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// primaryOnlyTimeout is slightly longer than the timeout on the primary's side.
const primaryOnlyTimeout = 3 * time.Second

// primaryOnly fetches the state that only the primary has, such as unlogged tables.
func (h *hostChecker) primaryOnly(ctx context.Context, rec *state.Record) pg.PrimaryOnly {
	switch {
	case rec.Primary == "":
		return pg.PrimaryOnly{}
	case !h.leader.Observed().Nodes[rec.Primary].Running():
		return pg.PrimaryOnly{Problem: fmt.Sprintf("PostgreSQL on node %s is not responding", rec.Primary)}
	}
	ctx, cancel := context.WithTimeout(ctx, primaryOnlyTimeout)
	defer cancel()
	found, err := h.callPrimaryOnly(ctx, rec.Primary, struct{}{})
	switch {
	case ctx.Err() != nil:
		found.Problem = fmt.Sprintf("ramd on node %s did not respond within %s", rec.Primary, primaryOnlyTimeout)
	case err != nil:
		found.Problem = err.Error()
	}
	return found
}
