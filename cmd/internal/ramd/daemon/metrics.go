package daemon

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/metrics"
)

// metricsHandler serves Prometheus scrapes. Every ramd exports the metrics of its own node. Only the leader exports
// those of the cluster, so that nothing is counted twice.
func (d *Daemon) metricsHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+clients.MetricsPath, d.serveMetrics)
	return mux
}

func (d *Daemon) serveMetrics(w http.ResponseWriter, r *http.Request) {
	d.metricsPage(r.Context()).Handler(metricsErrorLog{d.log}).ServeHTTP(w, r)
}

// metricsErrorLog logs samples that were omitted from a scrape.
type metricsErrorLog struct{ log zerolog.Logger }

// Println implements promhttp.Logger.
func (l metricsErrorLog) Println(v ...any) {
	l.log.Debug().Str("error", fmt.Sprint(v...)).Msg("metrics are incomplete")
}

// metricsPage collects the metrics for one scrape. Without a membership, as while Raft is reopened, the page has only
// those of the process.
func (d *Daemon) metricsPage(ctx context.Context) *metrics.Page {
	page := metrics.NewPage()
	own := page.With("cluster", d.start.Spec.Name, "node", d.start.Node.Name)
	own.With("version", buildinfo.Short()).Gauge("ramd_build_info", "The version of this ramd.", 1)
	if m := d.membership.Load(); m != nil {
		n := d.nodeMetrics(m)
		n.Failovers = d.failovers.Count(n.Record.Decisions)
		n.AddTo(own)
		if m.local.host != nil {
			// A data node also exports the metrics of Patroni and of postgres_exporter.
			m.health.localState().Facts.AddMetrics(page)
			metrics.AddStatistics(page, own, n.Report.Server, m.local.host.Statistics(ctx))
		}
		if n.Leads {
			// Only the leader has the reports of all nodes.
			if s, err := m.operator.Status.Status(ctx); err == nil {
				metrics.AddCluster(page.With("cluster", s.Cluster), n.Record, s)
			}
		}
	}
	d.instruments.AddTo(own)
	for reason, count := range d.limits.Rejected() {
		own.With("reason", clients.Reason(reason).String()).
			Counter("ramd_requests_refused_total", "Requests that were rejected before being processed, by reason.", float64(count))
	}
	return page
}

// nodeMetrics returns the metrics of this node.
func (d *Daemon) nodeMetrics(m *membership) metrics.Node {
	n := metrics.Node{
		Now: time.Now(), Member: m.raft.IsMember(), Leads: m.leader.Leads(), HasQuorum: m.raft.HasQuorum(), Applied: m.raft.Applied(),
		LeaderChanges: m.lastLeader.changed(), Record: m.store.Record(),
		Certificates: certificatesInUse(d.credentials, time.Now()),
	}
	if m.local.host != nil {
		report := m.agent.CurrentReport().Displayed()
		n.Report = &report
		n.Lease = m.local.host.Lease.Remaining()
		n.Certificates = report.Certificates
	}
	return n
}
