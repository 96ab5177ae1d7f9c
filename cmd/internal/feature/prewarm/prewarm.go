// Package prewarm keeps the primary's hot blocks in the memory of the standbys that may succeed it.
//
// A standby's Warmer requests the blocks from the primary's Source. They are not stored, and no failover depends on the
// result. The decisions are a phase of the switchover; see switchover.Prewarms.
package prewarm

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/node/local"
)

// Open returns the hooks of prewarming.
func Open(n feature.Node) feature.Hooks {
	if n.Host == nil {
		return feature.Hooks{}
	}
	source := NewSource(n.Host.Env(), n.Host.Server, n.Host.Latest())
	respond := func(_ context.Context, r Request) (Response, error) { return source.Respond(r) }
	warmer := NewWarmer(n.Host.Env(), Config{
		Server: n.Host.Server, Latest: n.Host.Latest(), ReportNow: n.ReportNow,
		Fetch: peer.Register(n.Calls, "hot-blocks", respond),
	})
	return feature.Hooks{Workers: []local.Worker{warmer}}
}
