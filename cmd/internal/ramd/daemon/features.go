package daemon

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/feature/endpoint"
	"github.com/ramhq/ram/cmd/internal/feature/extraction"
	"github.com/ramhq/ram/cmd/internal/feature/pooler"
	"github.com/ramhq/ram/cmd/internal/feature/prewarm"
)

// clientPaths are the features through which applications reach the servers. The daemon calls them directly, because
// the order matters: the leader holds the clients before it stops a primary, and a node hands over the endpoint before
// it stops its pooler, and that before its server.
type clientPaths struct {
	pooler   *pooler.Node    // nil on a witness
	poolers  *pooler.Cluster // those of all nodes
	endpoint *endpoint.Node
}

// openFeatures opens the optional features. This is the only list of them on a host, and other files of ramd import one
// only as the layering test permits. The features add to a report in this order.
func (m *membership) openFeatures() []feature.Hooks {
	n := feature.Node{Host: m.host, Calls: m.router(), ReportNow: func() { m.agent.ReportNow() }}
	return []feature.Hooks{
		prewarm.Open(n),
		extraction.Open(n),
	}
}

// handleFeatureJobs makes a data node run the jobs of the features.
func (m *membership) handleFeatureJobs() {
	if m.host == nil {
		return
	}
	for _, f := range m.features {
		m.host.Jobs.Handle(f.Jobs)
	}
}

// serveFeatures adds the services of the features to the backend of the API.
func (m *membership) serveFeatures(backend *api.Backend) {
	for _, f := range m.features {
		if f.Serve != nil {
			f.Serve(m.operator.Core, backend)
		}
	}
}
