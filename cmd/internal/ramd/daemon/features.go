package daemon

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/feature/extraction"
	"github.com/ramhq/ram/cmd/internal/feature/prewarm"
)

// openFeatures opens the optional features. No other file of ramd imports one.
// The features add to a report in this order.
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
