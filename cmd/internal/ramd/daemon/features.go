package daemon

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/feature/extraction"
	"github.com/ramhq/ram/cmd/internal/feature/migration"
	"github.com/ramhq/ram/cmd/internal/feature/prewarm"
	"github.com/ramhq/ram/cmd/internal/node/hostcheck"
)

// openFeatures opens the optional features. This is the only list of them on a host, and no other file of ramd may import
// one. The features check a host, and add to a report, in this order.
func (m *membership) openFeatures() []feature.Hooks {
	n := feature.Node{
		Name: m.start.Node.Name, Host: m.host, Record: m.store.Record, Changed: m.store.Changed, Calls: m.router(),
		ReportNow: func() { m.agent.ReportNow() },
	}
	return []feature.Hooks{
		migration.Open(n, m.poolers.HoldDatabase),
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

// featureChecks returns the host checks of the features.
func (m *membership) featureChecks() (checks []hostcheck.Func) {
	for _, f := range m.features {
		if f.CheckHost != nil {
			checks = append(checks, f.CheckHost)
		}
	}
	return checks
}

// serveFeatures adds the services of the features to the backend of the API.
func (m *membership) serveFeatures(backend *api.Backend) {
	for _, f := range m.features {
		if f.Serve != nil {
			f.Serve(m.operator.Core, backend)
		}
	}
}
