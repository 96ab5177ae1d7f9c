// Package endpoint serves the cluster's endpoint on this host: it holds and announces the virtual IP address, resets the
// connections of earlier holders, and runs the spec's command. reconcile/routing/endpoint makes the decisions. See
// DESIGN.md.
//
// PostgreSQL and the pooler keep running while ramd is stopped, so the address must stay too. An address without a
// lifetime would also stay after the cluster has moved it. A ramd that exits therefore starts the keeper, a process
// that renews the address while it is in use and no other host has it.
//
// The leader's reply to a heartbeat, the grant, renews the holder's lease on the address.
package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Config configures a Node. All fields are required.
type Config struct {
	Node string
	// DataDir is ramd's own directory.
	DataDir string
	// KeeperCommand starts the process that calls KeeperMain.
	KeeperCommand []string
	// Record returns the cluster state. Changed returns a channel that is closed when it changes.
	Record  func() *state.Record
	Changed func() <-chan struct{}
	// Send calls Receive on a member, which may be this node.
	Send func(ctx context.Context, node string, h Heartbeat) (Reply, error)
	// Leads reports whether this node is the Raft leader and has applied all earlier decisions.
	Leads func() bool
	// PrimaryLease returns when this node's lease as the primary of a term expires, or the zero time if it has none.
	PrimaryLease func(term uint64) time.Time
	// CheckService returns an error unless the pooler or primary of this node could serve the endpoint of a spec.
	CheckService func(*spec.Cluster) error
	// CheckCommand returns an error if the host does not allow a command, and User returns the user that runs it.
	CheckCommand func(program string) error
	User         func() (sysuser.User, error)
	// ReportNow makes the agent send a report. It must not block.
	ReportNow func()
	Logger    zerolog.Logger
	Warnings  *logs.Warnings
}

// Node is one member's part in serving the endpoint. Its methods are safe for concurrent use, unless they state
// otherwise.
type Node struct {
	cfg Config
	// wake makes Run decide again. It has a buffer of one.
	wake chan struct{}
	// leaving is set once Leave has been called for a pooled endpoint.
	leaving atomic.Bool

	// Only the goroutine of Run uses the following fields.
	calls     sync.WaitGroup
	tenure    *tenure // nil while this node does not serve the endpoint
	served    uint64  // see endpoint.Host
	contested bool    // see endpoint.Host
	// denied is the error with which the kernel has forbidden deniedAddress, or nil.
	denied        error
	deniedAddress netip.Addr
	held          netip.Addr
	expires       time.Time // when the kernel removes held
	sent          sentHeartbeat
	connections   connectionCache
	// assigned is the latest holder in the cluster state, and assignedAt is when Run first saw that holder.
	assigned   state.EndpointHolder
	assignedAt time.Time

	mu       sync.Mutex // guards the following fields
	report   *state.EndpointReport
	grant    endpoint.Grant
	replaced uint64 // see endpoint.Host
	peers    map[string]*peerState
	// alive is the latest holder that was known to serve the endpoint. aliveAt is the time of that evidence.
	alive   state.EndpointHolder
	aliveAt time.Time
}

// NewNode returns a Node that does nothing until Run is called.
func NewNode(cfg Config) *Node {
	return &Node{cfg: cfg, wake: make(chan struct{}, 1), peers: map[string]*peerState{}}
}

const (
	// idleInterval is how often a node that is not the holder checks its host.
	idleInterval = 2 * time.Second
	// A new holder checks every promotionPoll, for up to promotionWait, whether its server has been promoted.
	promotionPoll, promotionWait = 10 * time.Millisecond, 5 * time.Second
)

// Run serves the endpoint whenever this node is its holder, until ctx is done, and then returns nil. The caller must
// then call Release or HandOver, or the address expires with the lease. Only a data node calls Run.
func (n *Node) Run(ctx context.Context) error {
	n.dismissKeeper()
	defer n.calls.Wait()
	for {
		changed := n.cfg.Changed()
		var again <-chan time.Time
		if pause := n.update(ctx, n.cfg.Record()); pause > 0 {
			again = time.After(pause)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-n.wake:
		case <-again:
		}
	}
}

// update reconciles the host with the cluster state, and returns the time until the next call; zero for no limit.
func (n *Node) update(ctx context.Context, rec *state.Record) time.Duration {
	if rec.Spec == nil {
		// The cluster has no spec yet, or this node has not received it.
		return 0
	}
	own, inSpec := rec.Spec.Node(n.cfg.Node)
	if !inSpec || !rec.Spec.Endpoint.HasHolder() {
		n.Release()
		n.setReport(nil)
		return 0
	}
	if n.assigned != rec.Endpoint {
		n.assigned = rec.Endpoint
		n.assignedAt = time.Now()
	}
	var report state.EndpointReport
	virtual, err := n.checkHost(rec.Spec.Endpoint, own.Site)
	if n.held.IsValid() && n.held != rec.Spec.Endpoint.AddressIn(own.Site) {
		// The spec has another address now.
		n.Release()
	}
	serviceErr := n.cfg.CheckService(rec.Spec)
	if n.tenure != nil {
		n.contested = n.tenure.report().Duplicate != ""
	}
	host := n.host(rec)
	host.Contested = n.contested
	action, until := endpoint.Decide(rec, host, time.Now())
	servedThisTerm := n.served == rec.Endpoint.Term
	switch {
	case action == endpoint.Release:
		// Another node is the holder.
		if virtual.added {
			// An earlier process may have added it, and Release removes only n.held.
			n.held = virtual.ip
			virtual.added = false
		}
		n.Release()
	case action == endpoint.Expire:
		// No holder is confirmed, or the next one does not serve yet. The kernel removes the address when its lifetime
		// ends.
		n.endTenure()
		report.Waiting = "the Raft leader has not confirmed it"
	case err != nil:
		n.endTenure()
	case serviceErr != nil && !servedThisTerm:
		// Do not attract clients before the server can accept them.
		report.Waiting = serviceErr.Error()
	default:
		err = n.hold(ctx, rec, &virtual, until)
		if err == nil {
			report = n.tenure.report()
			n.denied = nil
		} else if errors.Is(err, fs.ErrPermission) {
			n.denied = err
			n.deniedAddress = virtual.ip
		}
	}
	report.HasAddress = virtual.added || virtual.configured
	switch {
	case err != nil:
		report.Problem = err.Error()
	case n.denied != nil && n.deniedAddress == virtual.ip:
		// Only a holder gets this error. If it ended with the role, the role would keep moving among such hosts.
		report.Problem = n.denied.Error() + "; permit it, and restart ramd"
	case n.leaving.Load(): // it must not be chosen as a successor
		report.Problem = "it is about to stop"
	}
	isHolder := rec.Endpoint.Node == n.cfg.Node
	if !isHolder {
		report.Waiting = ""
	}
	n.setReport(&report)
	if !isHolder && !virtual.added {
		return idleInterval
	}
	// A former holder that still has the address sends heartbeats too, because the leader's reply can release it.
	serving := report.Term != 0 && serviceErr == nil
	pause := n.sendHeartbeats(ctx, rec, serving)
	// A new holder polls quickly, so that it serves as soon as its server has been promoted.
	if report.Waiting != "" && time.Since(n.assignedAt) < promotionWait {
		return min(pause, promotionPoll)
	}
	return pause
}

func (n *Node) host(rec *state.Record) endpoint.Host {
	lease := n.cfg.PrimaryLease(rec.Term)
	n.mu.Lock()
	defer n.mu.Unlock()
	return endpoint.Host{Node: n.cfg.Node, Grant: n.grant, PrimaryLease: lease, Served: n.served, Replaced: n.replaced}
}

// hold serves the endpoint until the given time. a is the zero address if the endpoint has none. It adds or renews the
// address, and begins a tenure if none fits: the announcements, the command and the session checks of one period as the
// holder.
func (n *Node) hold(ctx context.Context, rec *state.Record, a *address, until time.Time) error {
	// Other programs are notified of each renewal, so the lifetime is replaced only after a noticeable change.
	lifetimeChanged := until.Sub(n.expires).Abs() > min(time.Second, rec.Timeouts().Lease/5)
	needsRenewal := !a.added || lifetimeChanged
	if a.ip.IsValid() && needsRenewal {
		if err := a.renew(time.Until(until)); err != nil {
			return err
		}
		if !a.added {
			n.endTenure() // the address must be announced again
		}
		n.held = a.ip
		n.expires = until
		a.added = true
	}
	if n.tenure != nil && !n.tenure.isFor(rec, a.ip) {
		n.endTenure()
	}
	if n.tenure == nil {
		n.cfg.Logger.Info().Uint64("endpoint_term", rec.Endpoint.Term).Msg("serving the endpoint")
		n.tenure = n.beginTenure(ctx, rec, *a)
		n.served = rec.Endpoint.Term
	}
	return nil
}

func (n *Node) endTenure() {
	if n.tenure != nil {
		n.cfg.Logger.Info().Uint64("endpoint_term", n.tenure.holder.Term).Msg("no longer serving the endpoint")
		n.tenure.cancel()
		n.tenure = nil
	}
}

// leaveTimeout is how long a successor may take to serve the endpoint, in addition to failover.detect.
const leaveTimeout = 5 * time.Second

// Leave requests that a pooled endpoint moves away, because this node's pooler is about to be stopped. Run must be
// running. Leave waits until another node serves the endpoint, and returns an error if none does in time. Only the
// first call has an effect.
func (n *Node) Leave(ctx context.Context) error {
	rec := n.cfg.Record()
	// An endpoint without poolers moves only with the primary.
	if !endpoint.MayMove(rec) || n.leaving.Swap(true) {
		return nil
	}
	n.decideAgain()
	maySucceed := func(other spec.Node) bool { return other.Name != n.cfg.Node && rec.MayHoldEndpoint(other.Name) }
	if rec.Endpoint.Node != n.cfg.Node || !slices.ContainsFunc(rec.Spec.Nodes, maySucceed) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rec.Timeouts().Detect+leaveTimeout)
	defer cancel()
	// Replaced is the latest term in which another node has served the endpoint.
	successorServes := func() bool { return n.host(rec).Replaced > rec.Endpoint.Term }
	if !clock.Poll(ctx, promotionPoll, successorServes) {
		return fmt.Errorf("wait for another node to serve the endpoint: %w", context.Cause(ctx))
	}
	return nil
}

// Release stops serving the endpoint, and removes the address. It must not be called while Run runs.
func (n *Node) Release() {
	n.endTenure()
	if !n.held.IsValid() {
		return
	}
	if err := removeAddress(n.held); err != nil {
		n.cfg.Logger.Warn().Err(err).Msg("could not remove the address of the endpoint; it expires by itself")
	}
	n.held = netip.Addr{}
}

// checkHost returns an error if this host cannot serve an endpoint in a site. It also returns the virtual address, if
// the endpoint has one.
func (n *Node) checkHost(e *spec.Endpoint, site string) (a address, err error) {
	ip := e.AddressIn(site)
	if !ip.IsValid() {
		return address{}, nil
	}
	a, err = locate(ip)
	switch {
	case a.configured:
		return a, fmt.Errorf("this host already has the address %s: remove it, and stop the program that adds it", ip)
	case err != nil:
		return a, err
	case a.link.Flags&net.FlagRunning == 0:
		return a, fmt.Errorf("the interface %s is down or has no carrier: repair it", a.link.Name)
	}
	return a, checkPrivileges()
}

// checkCommand returns an error if this host lacks a command or does not allow it.
func (n *Node) checkCommand(command []string) error {
	if err := n.cfg.CheckCommand(command[0]); err != nil {
		return err
	}
	if _, err := os.Stat(command[0]); err != nil {
		return fmt.Errorf("%w; install the command on every data node", err)
	}
	return nil
}

// CheckSpec returns the reasons why this host could not serve the endpoint of a spec.
func (n *Node) CheckSpec(c *spec.Cluster) (findings []state.HostFinding) {
	own, inSpec := c.Node(n.cfg.Node)
	if !inSpec || !own.HasData() || !c.Endpoint.HasHolder() {
		return nil
	}
	add := func(err error, attributes ...string) {
		if err != nil {
			findings = append(findings, state.HostFinding{Object: "endpoint", Attributes: attributes, Text: "endpoint: " + err.Error()})
		}
	}
	a, err := n.checkHost(c.Endpoint, own.Site)
	current := n.cfg.Record().Spec
	// The current address is not probed, because its holder would respond.
	isCurrent := current != nil && current.Endpoint.AddressIn(own.Site) == a.ip
	isNew := a.ip.IsValid() && !isCurrent
	if err == nil && isNew && probes(c.Endpoint.Command) {
		var other string
		other, err = a.probe()
		if other != "" || a.added {
			err = errors.New("the address " + a.ip.String() + " is in use: choose another, or remove it from the host that has it")
		}
	}
	add(err, "address", "site_addresses."+own.Site)
	if command := c.Endpoint.Command; len(command) > 0 {
		add(n.checkCommand(command), "command[0]")
	}
	return findings
}

// probes reports whether a response to ARP or NDP shows that another host has the address. With a command, the network
// may be a cloud's, which responds on behalf of the hosts.
func probes(command []string) bool { return len(command) == 0 }

func (n *Node) setReport(r *state.EndpointReport) {
	n.mu.Lock()
	before := n.report
	n.report = r
	n.mu.Unlock()
	if r == nil {
		return
	}
	if before == nil || *before != *r {
		n.cfg.ReportNow()
	}
}

// AddToReport adds the state of the endpoint on this host.
func (n *Node) AddToReport(r *state.Report) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r.Endpoint = n.report
}

// decideAgain wakes Run.
func (n *Node) decideAgain() {
	select {
	case n.wake <- struct{}{}:
	default:
	}
}
