package daemon

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// sampleCopier copies the leader's samples of the load to the other members.
type sampleCopier struct {
	node      string
	raft      *raftstore.Store
	leader    *leading
	samplesOn peer.Func[time.Time, []status.Sample]
}

// samplesAfter handles the call samples. It returns this node's samples that are later than the given time.
func (c *sampleCopier) samplesAfter(_ context.Context, after time.Time) ([]status.Sample, error) {
	return slices.DeleteFunc(c.leader.Samples(), func(s status.Sample) bool { return !s.At.After(after) }), nil
}

// copySamples copies the samples of the Raft leader, so that the page's graphs continue if this node succeeds it. They
// are not worth an entry in the Raft log. It returns nil when ctx is done.
func (c *sampleCopier) copySamples(ctx context.Context) error {
	var source string
	var latest time.Time // on the clock of source
	for local.Tick(ctx, status.SampleInterval) {
		leader, _, _ := c.raft.Leader()
		if leader == "" || leader == c.node {
			continue // no other node has samples to copy
		}
		if leader != source {
			source = leader
			latest = time.Time{}
		}
		call, cancel := context.WithTimeout(ctx, status.SampleInterval)
		samples, _ := c.samplesOn(call, leader, latest) // the next call includes the samples of a failed one
		cancel()
		if len(samples) > 0 {
			c.leader.MergeSamples(samples)
			latest = samples[len(samples)-1].At
		}
	}
	return nil
}
