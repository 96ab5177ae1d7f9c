package metrics

import (
	"cmp"
	"net/http"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// Instruments are the counters and histograms of one process. The zero value is ready to use, and the methods may be
// called concurrently.
type Instruments struct {
	once            sync.Once
	requests        *prometheus.CounterVec
	requestErrors   prometheus.Counter
	requestDuration prometheus.Histogram
	commitDuration  prometheus.Histogram
	process         []prometheus.Collector
}

func (m *Instruments) initialize() {
	m.requests = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "ramd_api_requests_total", Help: "Requests that this ramd has served, by route and HTTP status.",
	}, []string{"method", "path", "code"})
	m.requestErrors = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "ramd_api_errors_total", Help: "Requests to paths below /api with an HTTP status of 400 or higher.",
	})
	m.requestDuration = newDurationHistogram("ramd_api_request_duration_seconds", "Latency of requests, excluding long polls.")
	m.commitDuration = newDurationHistogram("ramd_raft_commit_duration_seconds",
		"Time until a majority had stored a change, while this ramd was the Raft leader.")
	m.process = []prometheus.Collector{
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "go_gc_cycles_total",
			Help: "Completed garbage collections.",
		}, gcCycles),
	}
}

// newDurationHistogram returns a histogram of seconds that has both classic and native buckets.
// See https://prometheus.io/docs/specs/native_histograms/.
func newDurationHistogram(name, help string) prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: name, Help: help,
		Buckets:                     []float64{0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10},
		NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 160,
	})
}

func gcCycles() float64 {
	sample := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(sample)
	return float64(sample[0].Value.Uint64())
}

// AddTo adds the instruments with the labels of the set, and the standard Go and process metrics without labels.
func (m *Instruments) AddTo(set Set) {
	m.once.Do(m.initialize)
	set.include(m.requests, m.requestErrors, m.requestDuration, m.commitDuration)
	set.page.With().include(m.process...)
}

// ObserveCommit records the duration of a Raft commit.
func (m *Instruments) ObserveCommit(took time.Duration) {
	m.once.Do(m.initialize)
	m.commitDuration.Observe(took.Seconds())
}

// otherLabel replaces unknown paths and methods, so that clients cannot create an unlimited number of series.
const otherLabel = "other"

// Serve passes a request to handler, which must be the http.ServeMux with the routes, and counts it. A long poll is
// left out of the latency histogram.
func (m *Instruments) Serve(handler http.Handler, w http.ResponseWriter, r *http.Request, longPoll bool) {
	m.once.Do(m.initialize)
	begin, response := time.Now(), &statusRecorder{ResponseWriter: w, status: http.StatusOK}
	handler.ServeHTTP(response, r)
	if !longPoll {
		m.requestDuration.Observe(time.Since(begin).Seconds())
	}
	_, path, _ := strings.Cut(r.Pattern, " ") // a pattern is "GET /path"
	path = strings.TrimSuffix(cmp.Or(path, otherLabel), "{$}")
	m.requests.WithLabelValues(knownMethod(r.Method), strings.ToValidUTF8(path, ""), strconv.Itoa(response.status)).Inc()
	if response.status >= http.StatusBadRequest && strings.HasPrefix(path, "/api/") {
		m.requestErrors.Inc()
	}
}

func knownMethod(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete:
		return method
	}
	return otherLabel
}

// statusRecorder records the status of a response.
type statusRecorder struct {
	http.ResponseWriter
	status  int
	written bool
}

// WriteHeader implements http.ResponseWriter.
func (r *statusRecorder) WriteHeader(status int) {
	if !r.written {
		r.status, r.written = status, true
	}
	r.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (r *statusRecorder) Write(p []byte) (int, error) {
	r.written = true
	return r.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController find the methods of the writer.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
