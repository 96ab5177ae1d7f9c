package links

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

// trafficInterval is the least time between two samples of the host's traffic.
const trafficInterval = 2 * time.Second

// PathConfig configures a PathMonitor. All fields are required.
type PathConfig struct {
	Node string
	// Record returns the cluster state, and Changed a channel that is closed at its next change.
	Record  func() *state.Record
	Changed func() <-chan struct{}
	// Addresses returns at least one address (host:port) for a port of a host. It is called concurrently.
	Addresses func(host string, port int) []string
	// CAFile verifies the certificates that ram issues.
	CAFile string
	// OnChange is called when the quality of a path changes. It must not block.
	OnChange func()
}

// PathMonitor performs the checks that a readiness.Meter requests. It is safe for concurrent use.
type PathMonitor struct {
	cfg  PathConfig
	wake chan struct{} // capacity 1

	mu      sync.Mutex // guards the fields below
	meter   readiness.Meter
	traffic readiness.Traffic
	// clients has the session of the latest login on each path.
	clients map[state.Link]*client
}

// NewPathMonitor returns a PathMonitor for which all paths are good until Run has probed them.
func NewPathMonitor(cfg PathConfig) *PathMonitor {
	return &PathMonitor{cfg: cfg, wake: make(chan struct{}, 1), clients: map[state.Link]*client{}}
}

// AddToReport sets Report.Paths and Report.Saturated.
func (m *PathMonitor) AddToReport(r *state.Report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r.Paths = m.meter.Results()
	r.Saturated = m.traffic.Saturated(time.Now(), m.cfg.Record().Timeouts().Detect)
}

// Run begins each check when it is due. It returns nil when ctx is done.
func (m *PathMonitor) Run(ctx context.Context) error {
	defer m.closeClients(func(readiness.Path) bool { return false })
	var checks sync.WaitGroup
	defer checks.Wait()
	var sampledAt time.Time
	var reported []state.PathResult
	for {
		changed := m.cfg.Changed()
		rec := m.cfg.Record()
		m.mu.Lock()
		m.meter.SetPaths(readiness.Paths(rec, m.cfg.Node), rec.Timeouts())
		due, wait := m.meter.TakeDue(time.Now())
		results := m.meter.Results()
		m.mu.Unlock()
		m.closeClients(m.meter.Watches)
		for _, check := range due {
			checks.Go(func() { m.perform(ctx, rec, check) })
		}
		if !slices.Equal(results, reported) {
			reported = results
			m.cfg.OnChange()
		}
		// Only the traffic of a node that serves clients affects a decision.
		if rec.Primary == m.cfg.Node || rec.Endpoint.Node == m.cfg.Node {
			if time.Since(sampledAt) >= trafficInterval {
				sampledAt = time.Now()
				m.sampleTraffic()
			}
			wait = min(wait, trafficInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-m.wake:
		case <-time.After(wait):
		}
	}
}

// closeClients closes the sessions of the paths that are not needed. It holds mu while it calls isNeeded.
func (m *PathMonitor) closeClients(isNeeded func(readiness.Path) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for link, c := range m.clients {
		if !isNeeded(c.path) {
			c.close()
			delete(m.clients, link)
		}
	}
}

// perform performs one check, and records its result.
func (m *PathMonitor) perform(ctx context.Context, rec *state.Record, check readiness.Check) {
	ctx, cancel := context.WithTimeout(ctx, check.Timeout)
	defer cancel()
	m.mu.Lock()
	kept := m.clients[check.Link]
	m.mu.Unlock()

	sent := time.Now()
	var probe readiness.Probe
	var opened *client
	switch {
	case !check.Connects:
		probe = kept.exchange(ctx)
	case check.LogsIn:
		opened, probe = m.logIn(ctx, rec, check.Path, kept)
	default:
		roundTrip, err := transport.RoundTrip(ctx, m.cfg.Addresses(check.Host, check.Port))
		probe = readiness.Probe{Outcome: outcomeOfDial(err), RoundTrip: roundTrip}
	}
	probe.Sent = cmp.Or(probe.Sent, sent)
	probe.Ended = time.Now()

	m.mu.Lock()
	defer m.mu.Unlock()
	if opened != nil {
		kept.close()
		m.clients[check.Link] = opened
	}
	m.meter.Record(check, probe)
	m.signal()
}

// Retry makes Run connect to a node immediately, if it watches its paths.
func (m *PathMonitor) Retry(node string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.meter.Retry(node)
	m.signal()
}

func (m *PathMonitor) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// outcomeOfDial classifies the result of an attempt to connect.
func outcomeOfDial(err error) readiness.Outcome {
	_, unresolved := errors.AsType[*net.DNSError](err)
	lacksFiles := errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
	lacksPorts := errors.Is(err, syscall.EADDRNOTAVAIL)
	switch {
	case err == nil:
		return readiness.Answered
	case unresolved, lacksFiles, lacksPorts:
		return readiness.Skipped // nothing was sent
	case errors.Is(err, syscall.ECONNREFUSED):
		return readiness.Refused
	}
	return readiness.Lost
}

// sampleTraffic records the counters of this process's network namespace. If they cannot be read, the host does not count
// as saturated.
func (m *PathMonitor) sampleTraffic() {
	self, err := procfs.NewProc(os.Getpid())
	if err != nil {
		return
	}
	sample := readiness.TrafficSample{At: time.Now()}
	interfaces, _ := self.NetDev()
	for name, counters := range interfaces {
		if name != "lo" {
			sample.Bytes += counters.RxBytes + counters.TxBytes
		}
	}
	if stats, _ := self.Netstat(); stats.ListenOverflows != nil {
		sample.Overflows = uint64(*stats.ListenOverflows)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.traffic.Add(sample)
}
