package links

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// trafficInterval is the least time between two samples of the host's traffic.
	trafficInterval = 2 * time.Second
	// segmentInterval is the time between two samples of its retransmissions.
	segmentInterval = time.Second
)

// PathConfig configures a PathMonitor. All fields are required.
type PathConfig struct {
	Node string
	// Record returns the cluster state, and Changed a channel that is closed at its next change.
	Record  func() *state.Record
	Changed func() <-chan struct{}
	// RoundTrip is like transport.RoundTrip. It is called concurrently.
	RoundTrip func(ctx context.Context, host string, port int) (time.Duration, error)
	// OnChange is called when the quality of a path changes. It must not block.
	OnChange func()
}

// PathMonitor sends the probes that a readiness.Meter requests. It is safe for concurrent use.
type PathMonitor struct {
	cfg  PathConfig
	wake chan struct{} // capacity 1

	mu      sync.Mutex // guards the fields below
	meter   readiness.Meter
	traffic readiness.Traffic
}

// NewPathMonitor returns a PathMonitor for which all paths are good until Run has probed them.
func NewPathMonitor(cfg PathConfig) *PathMonitor {
	return &PathMonitor{cfg: cfg, wake: make(chan struct{}, 1)}
}

// AddToReport sets Report.Paths and Report.Saturated.
func (m *PathMonitor) AddToReport(r *state.Report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r.Paths = m.meter.Results()
	r.Saturated = m.traffic.Saturated(time.Now(), m.cfg.Record().Timeouts().Detect)
}

// Run probes each path when it is due. It returns nil when ctx is done.
func (m *PathMonitor) Run(ctx context.Context) error {
	var probes sync.WaitGroup
	defer probes.Wait()
	var sampledAt time.Time
	segments := m.sampleSegments(segmentCounts{})
	tick := time.NewTicker(segmentInterval)
	defer tick.Stop()
	for {
		changed := m.cfg.Changed()
		rec := m.cfg.Record()
		m.mu.Lock()
		m.meter.SetPaths(readiness.Paths(rec, m.cfg.Node), rec.Timeouts())
		due, wait := m.meter.TakeDue(time.Now())
		timeout := m.meter.Timeout()
		m.mu.Unlock()
		for _, path := range due {
			probes.Go(func() { m.probe(ctx, path, timeout) })
		}
		if time.Since(sampledAt) >= trafficInterval {
			sampledAt = time.Now()
			m.sampleTraffic()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-m.wake:
		case <-tick.C:
			segments = m.sampleSegments(segments)
		case <-time.After(wait):
		}
	}
}

// probe sends one probe, and records its result.
func (m *PathMonitor) probe(ctx context.Context, path readiness.Path, timeout time.Duration) {
	sent := time.Now()
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	roundTrip, err := m.cfg.RoundTrip(limited, path.Host, path.Port)
	if ctx.Err() != nil || wasNotSent(err) {
		return
	}
	// A refusal has crossed the network in both directions.
	refused := errors.Is(err, syscall.ECONNREFUSED)
	result := readiness.Probe{Sent: sent, Lost: err != nil && !refused, Refused: refused, RoundTrip: roundTrip}
	m.mu.Lock()
	changed := m.meter.Record(path, result)
	m.mu.Unlock()
	if !changed {
		return
	}
	m.cfg.OnChange()
	m.signal() // the rate of the probes depends on the quality
}

// Retry makes Run probe the failing paths to a node immediately.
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

// wasNotSent reports whether a probe has failed for a reason that is unrelated to its path.
func wasNotSent(err error) bool {
	_, unresolved := errors.AsType[*net.DNSError](err)
	lacksFiles := errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
	lacksPorts := errors.Is(err, syscall.EADDRNOTAVAIL)
	return unresolved || lacksFiles || lacksPorts
}

// segmentCounts are the TCP counters of a network namespace. The zero value is unknown.
type segmentCounts struct{ sent, retransmitted float64 }

// sampleSegments records how the counters of this process's network namespace have changed, and returns them. If they
// cannot be read, it records nothing.
//
// See https://docs.kernel.org/networking/snmp_counter.html.
func (m *PathMonitor) sampleSegments(previous segmentCounts) segmentCounts {
	self, err := procfs.NewProc(os.Getpid())
	if err != nil {
		return previous
	}
	snmp, _ := self.Snmp()
	stats, _ := self.Netstat()
	if snmp.OutSegs == nil || snmp.RetransSegs == nil || stats.TCPSynRetrans == nil || stats.TCPOFOQueue == nil {
		return previous
	}
	// Requests for new connections do not count, because a firewall may have dropped them.
	now := segmentCounts{sent: *snmp.OutSegs, retransmitted: *snmp.RetransSegs - *stats.TCPSynRetrans}
	// A segment that arrives out of order shows that the other end must retransmit.
	now.retransmitted += *stats.TCPOFOQueue
	if previous != (segmentCounts{}) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.meter.RecordSegments(time.Now(), now.sent-previous.sent, now.retransmitted-previous.retransmitted)
	}
	return now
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
