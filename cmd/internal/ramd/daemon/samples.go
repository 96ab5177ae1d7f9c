package daemon

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// samplesAfter handles the call samples. It returns this node's samples that are later than the given time.
func (m *membership) samplesAfter(_ context.Context, after time.Time) ([]status.Sample, error) {
	return slices.DeleteFunc(m.leader.Samples(), func(s status.Sample) bool { return !s.At.After(after) }), nil
}

// copySamples copies the samples of the Raft leader, so that the page's graphs continue if this node succeeds it. They
// are not worth an entry in the Raft log. It returns nil when ctx is done.
func (m *membership) copySamples(ctx context.Context) error {
	var source string
	var latest time.Time // on the clock of source
	for clock.Sleep(ctx, status.SampleInterval) {
		leader, _, _ := m.raft.Leader()
		if leader == "" || leader == m.start.Node.Name {
			continue
		}
		if leader != source {
			source = leader
			latest = time.Time{}
		}
		call, cancel := context.WithTimeout(ctx, status.SampleInterval)
		samples, _ := m.samplesOn(call, leader, latest) // the next call includes the samples of a failed one
		cancel()
		if len(samples) > 0 {
			m.leader.MergeSamples(samples)
			latest = samples[len(samples)-1].At
		}
	}
	return nil
}
