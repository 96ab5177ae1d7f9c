package status

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/readiness"
)

// addUnmet makes a node with unmet needs unhealthy. Reason gets one message for each kind of need, and mentions a check
// without a result only if there is nothing else.
func (s *NodeStatus) addUnmet(unmet []readiness.Unmet) {
	if len(unmet) == 0 {
		return
	}
	var reasons []string
	if s.Reason != "" {
		reasons = append(reasons, s.Reason)
	}
	for i, u := range unmet {
		repeats := strings.Contains(s.Reason, u.Message) ||
			slices.ContainsFunc(unmet[:i], func(earlier readiness.Unmet) bool { return earlier.Need == u.Need })
		// Connections fail as a consequence of a wrong address.
		follows := u.Peer != "" && unmet[0].Need == readiness.NeedAddress
		if !repeats && !follows && (!u.Unknown || s.Healthy && i == 0) {
			reasons = append(reasons, u.Message)
		}
	}
	s.Healthy, s.Unmet, s.Reason = false, unmet, strings.Join(reasons, "; ")
}
