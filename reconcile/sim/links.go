package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

// linkChecks holds the links of a host in one cluster state, as if all of them worked.
type linkChecks struct {
	rec    *state.Record
	passed []state.LinkResult
}

// checkLinks returns state.Report.Links. Only the network makes a link fail, because the links to hosts and servers that
// are down have no effect.
func (h *host) checkLinks() []state.LinkResult {
	c := &h.ramd.links
	if rec := h.appliedRecord(); c.rec != rec {
		*c = linkChecks{rec, readiness.Passed(rec, h.name)}
	}
	if len(h.w.blocked) == 0 && len(h.w.firewalled) == 0 {
		return c.passed
	}
	results := slices.Clone(c.passed)
	for i, l := range results {
		cut := h.w.blocked[[2]string{h.name, l.To}] || h.w.blocked[[2]string{l.To, h.name}]
		filtered := h.w.firewalled[connection{h.name, l.To, l.Service}]
		if l.To != h.name && (cut || filtered) {
			results[i].Error = "timeout"
		}
	}
	return results
}

// applyLinkPhrase applies "cannot-reach NODE SERVICE", "unchecked" (no link has a result), or "rejects-logins DURATION".
func applyLinkPhrase(r *state.Report, verb, rest string) (err error) {
	switch verb {
	case "unchecked":
		r.Links = nil
	case "rejects-logins":
		r.LoginFailure = &state.LoginFailure{Error: "could not open shared memory segment"}
		r.LoginFailure.For, err = time.ParseDuration(rest)
	default:
		i := slices.IndexFunc(r.Links, func(l state.LinkResult) bool { return l.To+" "+string(l.Service) == rest })
		if i < 0 {
			return fmt.Errorf("the node has no link %q", rest)
		}
		r.Links = slices.Clone(r.Links)
		r.Links[i].Error = "timeout"
	}
	return err
}
