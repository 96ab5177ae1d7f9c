package transport

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
)

const (
	// LookupWait is how long Lookup waits for a lookup, counted from the start of the lookup. It is short, because a
	// failover may be waiting too.
	LookupWait = 50 * time.Millisecond
	// slowLookup is the duration after which a lookup counts as failing, even if it succeeds later.
	slowLookup = 2 * time.Second
	// LookupTimeout limits a lookup. It leaves the system's resolver time to try each of its servers.
	LookupTimeout = 30 * time.Second
)

// Resolver resolves the host names of nodes. It keeps the last addresses of each name, so that a cluster continues to
// work while DNS does not. It keeps them after a negative response too, because a record that is missing for a moment
// must not interrupt replication.
//
// A Resolver is safe for concurrent use. A nil Resolver knows no addresses, and only Watch may not be called on it.
type Resolver struct {
	file   string
	lookup func(ctx context.Context, host string) ([]netip.Addr, error)

	mu sync.Mutex // guards the fields below
	// known maps names to their last addresses, IPv4 first. The map and its slices are replaced, never modified.
	known   map[string][]netip.Addr
	pending map[string]pendingLookup
	// failed holds the names whose last finished lookup failed or was slow.
	failed map[string]bool
}

type pendingLookup struct {
	began time.Time
	done  chan struct{}
}

// OpenResolver returns a Resolver that starts with the addresses in file, to which Watch saves them. The file is a
// cache; see statedir.ReadCache.
func OpenResolver(log zerolog.Logger, file string) *Resolver {
	r := &Resolver{file: file, pending: map[string]pendingLookup{}, failed: map[string]bool{}}
	r.lookup = func(ctx context.Context, host string) ([]netip.Addr, error) {
		return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	}
	r.known = statedir.ReadCache[map[string][]netip.Addr](log, file)
	return r
}

// Lookup resolves a name, and returns its last known addresses if that fails or takes longer than 50 ms. current
// reports whether they are the result of this lookup. The result is empty for an IP address, and for a name that has
// never been resolved. The caller must not modify it.
func (r *Resolver) Lookup(ctx context.Context, host string) (addrs []netip.Addr, current bool) {
	return r.lookupWithin(ctx, host, LookupWait)
}

func (r *Resolver) lookupWithin(ctx context.Context, host string, wait time.Duration) ([]netip.Addr, bool) {
	if _, err := netip.ParseAddr(host); err == nil || r == nil {
		return nil, false
	}
	lookup := r.begin(ctx, host)
	select {
	case <-lookup.done:
	case <-time.After(time.Until(lookup.began.Add(wait))):
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// A lookup that has finished is no longer pending.
	return r.known[host], !r.failed[host] && r.pending[host] != lookup
}

// begin returns the lookup of host that is in progress, after starting one if necessary. It outlives ctx.
func (r *Resolver) begin(ctx context.Context, host string) pendingLookup {
	r.mu.Lock()
	defer r.mu.Unlock()
	if lookup, ok := r.pending[host]; ok {
		return lookup
	}
	lookup := pendingLookup{time.Now(), make(chan struct{})}
	r.pending[host] = lookup
	go func() {
		defer close(lookup.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), LookupTimeout)
		defer cancel()
		addrs, err := r.lookup(ctx, host)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.pending, host)
		r.failed[host] = err != nil || time.Since(lookup.began) >= slowLookup
		if err != nil {
			return
		}
		r.store(host, addrs)
	}()
	return lookup
}

// store records the addresses of a name, unless only their order has changed. The caller holds mu.
func (r *Resolver) store(host string, found []netip.Addr) {
	var addrs []netip.Addr
	for _, addr := range found {
		if !slices.Contains(addrs, addr.Unmap()) {
			addrs = append(addrs, addr.Unmap())
		}
	}
	before := r.known[host]
	isNew := func(addr netip.Addr) bool { return !slices.Contains(before, addr) }
	if len(addrs) == len(before) && !slices.ContainsFunc(addrs, isNew) {
		return
	}
	slices.SortStableFunc(addrs, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	known := map[string][]netip.Addr{}
	maps.Copy(known, r.known)
	known[host] = addrs
	r.known = known
}

// Known returns the last addresses of all names, without a lookup. The caller must not modify the result.
func (r *Resolver) Known() map[string][]netip.Addr {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.known
}

// Address returns the first of the last addresses of a name, without a lookup. If there is none, it returns host.
func (r *Resolver) Address(host string) string {
	if addrs := r.Known()[host]; len(addrs) > 0 {
		return addrs[0].String()
	}
	return host
}

// Failing reports whether the latest lookup of a name has failed or is slow.
func (r *Resolver) Failing(host string) bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed[host] {
		return true
	}
	lookup, isPending := r.pending[host]
	return isPending && time.Since(lookup.began) >= slowLookup
}

// Expand returns addr (host:port) once for each address that Lookup finds for its host, or unchanged if there is none.
func (r *Resolver) Expand(ctx context.Context, addr string) []string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return []string{addr}
	}
	ips, _ := r.Lookup(ctx, host)
	if len(ips) == 0 {
		return []string{addr}
	}
	addrs := make([]string, len(ips))
	for i, ip := range ips {
		addrs[i] = net.JoinHostPort(ip.String(), port)
	}
	return addrs
}

// Refresh resolves names concurrently, for Known. It returns when each lookup has finished or has lasted for wait, or
// when ctx is done.
func (r *Resolver) Refresh(ctx context.Context, hosts []string, wait time.Duration) {
	var lookups sync.WaitGroup
	for _, host := range hosts {
		lookups.Go(func() { r.lookupWithin(ctx, host, wait) })
	}
	lookups.Wait()
}

// Update resolves the names of hosts again, and saves all known addresses unless they equal saved. It returns the addresses
// that are now saved, which the caller passes to the next call.
func (r *Resolver) Update(
	ctx context.Context, hosts []string, saved map[string][]netip.Addr,
) (map[string][]netip.Addr, error) {
	r.Refresh(ctx, hosts, slowLookup)
	known := r.Known()
	if maps.EqualFunc(known, saved, slices.Equal) {
		return saved, nil
	}
	if err := statedir.WriteJSON(r.file, known); err != nil {
		return saved, err
	}
	return known, nil
}
