package faults

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"
)

// BenchmarkRequests measures the total throughput and median latency of the three nodes' APIs, with eight closed-loop
// clients per node. It then compares outages with and without load on /api/v1/cluster/status and /primary. The load is
// first 200 requests per second on each path (the default limit per address), and then the maximum rate.
func BenchmarkRequests(b *testing.B) {
	const clients = 8
	s := threeNodes
	s.Cluster = "  api { rate_limit = 100000 }"
	c := New(b, s, Defaults)
	c.Form()
	for _, path := range []string{"/api/v1/cluster/status", "/primary"} {
		b.Run(path[1:], func(b *testing.B) {
			for b.Loop() {
				l := c.startLoad(clients, 0, path)
				time.Sleep(10 * time.Second)
				latencies, lasted := l.stop()
				b.ReportMetric(float64(len(latencies))/lasted.Seconds(), "requests/s")
				b.ReportMetric(float64(quantile(latencies, 0.5)), "ns/op")
				b.ReportMetric(float64(quantile(latencies, 0.99))/1e6, "p99-ms")
			}
		})
	}
	for _, o := range outages[:2] {
		for _, rate := range []int{200, 0} {
			name, interval := "maximum rate", time.Duration(0)
			if rate > 0 {
				name, interval = fmt.Sprintf("%d per second",
					rate), time.Second*time.Duration(clients*len(c.Nodes()))/time.Duration(rate)
			}
			b.Run(o.name+"/"+name, func(b *testing.B) {
				reportPairs(b, func(loaded bool) time.Duration {
					if loaded {
						defer c.startLoad(clients, interval, "/api/v1/cluster/status", "/primary").stop()
					}
					return c.measure(o)
				})
			})
		}
	}
}

// load is a set of API clients on the client host.
type load struct {
	cancel context.CancelFunc
	begun  time.Time
	http   *http.Client
	ended  sync.WaitGroup

	mu        sync.Mutex // guards the following field
	latencies []time.Duration
}

// startLoad starts the given number of clients for each node and path. Each waits for interval between requests.
func (c *Cluster) startLoad(clients int, interval time.Duration, paths ...string) *load {
	ctx, cancel := context.WithCancel(context.Background())
	l := &load{cancel: cancel, begun: time.Now(), http: &http.Client{Timeout: time.Second, Transport: &http.Transport{
		DialContext: c.Client.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		MaxIdleConnsPerHost: clients * len(paths),
	}}}
	token := c.Token()
	for i := range clients {
		for _, node := range c.Nodes() {
			for _, path := range paths {
				l.ended.Go(func() {
					time.Sleep(interval * time.Duration(i) / time.Duration(clients)) // staggers the clients
					l.run(ctx, "https://"+c.Host(node)+":8080"+path, token, interval)
				})
			}
		}
	}
	return l
}

// run sends requests sequentially, and retries if the node does not respond.
func (l *load) run(ctx context.Context, url, token string, interval time.Duration) {
	var latencies []time.Duration
	for ctx.Err() == nil {
		begun := time.Now()
		if l.get(ctx, url, token) {
			latencies = append(latencies, time.Since(begun))
			time.Sleep(time.Until(begun.Add(interval)))
			continue
		}
		time.Sleep(max(interval, 10*time.Millisecond))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latencies = append(l.latencies, latencies...)
}

// get reports whether there was a response. A standby responds to /primary with 503.
func (l *load) get(ctx context.Context, url, token string) bool {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}
	r.Header.Set("Authorization", "Bearer "+token)
	resp, err := l.http.Do(r)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err == nil && (resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusServiceUnavailable)
}

// stop returns the sorted latencies and the duration of the load.
func (l *load) stop() ([]time.Duration, time.Duration) {
	l.cancel()
	lasted := time.Since(l.begun)
	l.ended.Wait()
	l.http.CloseIdleConnections()
	slices.Sort(l.latencies)
	return l.latencies, lasted
}
