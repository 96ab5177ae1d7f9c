// Package metrics exports the state of a node and, on the Raft leader, of the cluster to Prometheus.
//
// Most metrics are derived from the cluster state at each scrape and added to a Page. Those that count events as they
// happen belong to Instruments.
package metrics

import (
	"maps"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Page holds the metrics of one scrape. It is not safe for concurrent use.
type Page struct {
	samples    []prometheus.Metric
	collectors []prometheus.Collector
}

// NewPage returns an empty page.
func NewPage() *Page { return &Page{} }

// Set adds metrics with common labels to a page. All samples of one metric must have the same type and help.
type Set struct {
	page   *Page
	labels prometheus.Labels
}

// With returns a set with the given labels, which are alternating names and values.
func (p *Page) With(labels ...string) Set { return Set{page: p}.With(labels...) }

// With returns a set with additional labels, which are alternating names and values.
func (s Set) With(labels ...string) Set {
	all := prometheus.Labels{}
	maps.Copy(all, s.labels)
	for i := 0; i+1 < len(labels); i += 2 {
		all[labels[i]] = strings.ToValidUTF8(labels[i+1], "\uFFFD") // the name of a database can have any encoding
	}
	return Set{page: s.page, labels: all}
}

// Gauge adds a value that can rise and fall.
func (s Set) Gauge(name, help string, value float64) { s.add(prometheus.GaugeValue, name, help, value) }

// Flag adds a gauge that is 1 or 0.
func (s Set) Flag(name, help string, value bool) {
	if value {
		s.Gauge(name, help, 1)
		return
	}
	s.Gauge(name, help, 0)
}

// Counter adds a value that only grows until its source restarts. The name must end in _total.
func (s Set) Counter(name, help string, value float64) {
	s.add(prometheus.CounterValue, name, help, value)
}

func (s Set) add(kind prometheus.ValueType, name, help string, value float64) {
	desc := prometheus.NewDesc(name, help, nil, s.labels)
	sample, err := prometheus.NewConstMetric(desc, kind, value)
	if err != nil {
		sample = prometheus.NewInvalidMetric(desc, err)
	}
	s.page.samples = append(s.page.samples, sample)
}

// include adds the metrics of collectors, with the labels of the set.
func (s Set) include(collectors ...prometheus.Collector) {
	for _, c := range collectors {
		s.page.collectors = append(s.page.collectors, prometheus.WrapCollectorWith(s.labels, c))
	}
}

// Describe implements prometheus.Collector. It describes nothing, because the metrics differ between scrapes.
func (p *Page) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (p *Page) Collect(metrics chan<- prometheus.Metric) {
	for _, sample := range p.samples {
		metrics <- sample
	}
	for _, c := range p.collectors {
		c.Collect(metrics)
	}
}

// Handler returns a handler that serves the page in the format that the client negotiates: Prometheus text,
// OpenMetrics or protocol buffers. An invalid or duplicate sample is omitted and reported to errorLog, which may be nil.
func (p *Page) Handler(errorLog promhttp.Logger) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(p) // cannot fail without descriptors
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true, ErrorHandling: promhttp.ContinueOnError, ErrorLog: errorLog,
	})
}
