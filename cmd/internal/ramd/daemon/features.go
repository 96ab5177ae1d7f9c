package daemon

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/feature/extraction"
	"github.com/ramhq/ram/cmd/internal/feature/prewarm"
	"github.com/ramhq/ram/cmd/internal/server/operator"
)

// openFeatures opens the optional features, and makes a data node run their jobs. No other file of ramd imports a feature.
// The features add to a report in this order.
func openFeatures(n feature.Node) []feature.Hooks {
	features := []feature.Hooks{
		prewarm.Open(n),
		extraction.Open(n),
	}
	if n.Host != nil {
		for _, f := range features {
			n.Host.Jobs.Handle(f.Jobs)
		}
	}
	return features
}

// serveFeatures adds the services of the features to the backend of the API.
func serveFeatures(features []feature.Hooks, services operator.Services, backend *api.Backend) {
	for _, f := range features {
		if f.Serve != nil {
			f.Serve(services.Core, backend)
		}
	}
}
