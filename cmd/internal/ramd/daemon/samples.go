package daemon

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/state"
)

// spanCopyInterval is the time between two requests for the primary's spans.
const spanCopyInterval = 10 * time.Second

// spanCopier copies the primary's history of the load to this data node, so that the history outlasts the primary's host.
// It is not worth entries in the Raft log.
type spanCopier struct {
	node    string
	record  func() *state.Record
	log     *localpg.WorkLog
	spansOn peer.Func[time.Time, []activity.Span]
}

// recentSpans handles the call recent-spans.
func (c *spanCopier) recentSpans(_ context.Context, after time.Time) ([]activity.Span, error) {
	return c.log.RecentSpans(after), nil
}

// copySpans returns nil when ctx is done.
func (c *spanCopier) copySpans(ctx context.Context) error {
	var source string
	var latest time.Time // on the clock of source
	for local.Tick(ctx, spanCopyInterval) {
		rec := c.record()
		if rec.Format < activity.Format || rec.Primary == "" || rec.Primary == c.node {
			continue // no other node has spans to copy
		}
		if rec.Primary != source {
			source = rec.Primary
			latest = time.Time{}
		}
		call, cancel := context.WithTimeout(ctx, spanCopyInterval)
		spans, _ := c.spansOn(call, source, latest) // the next call includes the spans of a failed one
		cancel()
		if len(spans) > 0 {
			c.log.AddCopies(spans)
			latest = spans[len(spans)-1].To
		}
	}
	return nil
}
