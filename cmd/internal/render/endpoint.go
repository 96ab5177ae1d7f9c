package render

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/status"
)

// statusEndpoint writes the names and the holder of the endpoint, if there is one.
func statusEndpoint(out *strings.Builder, e *status.EndpointStatus) {
	if e == nil {
		return
	}
	hosts := e.Names
	if e.Address != "" {
		hosts = append(slices.Clone(hosts), e.Address)
	}
	out.WriteString("  endpoint " + strings.Join(hosts, ", "))
	if e.Holder != "" {
		out.WriteString(" on node " + e.Holder)
	}
	if e.Command != "" {
		out.WriteString(", command " + string(e.Command))
	}
	out.WriteString("\n")
}
