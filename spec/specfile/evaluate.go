package specfile

import (
	"context"
	"errors"
	"fmt"
	"runtime/metrics"
	"time"

	"github.com/ramhq/ram/spec/hclspec"
)

// Resource limits of an evaluation. A spec with a hundred nodes needs a few milliseconds and megabytes.
const (
	maxMemory   = 256 << 20
	maxDuration = 10 * time.Second
	// sampleInterval is how often memory use is sampled. The heap can grow by a few megabytes in that time.
	sampleInterval = 5 * time.Millisecond
)

// ErrTooExpensive is returned for a spec whose expressions need too much memory or time.
var ErrTooExpensive = errors.New("the spec's expressions cannot be evaluated")

var (
	errTooSlow = fmt.Errorf("%w: they take more than %s; simplify its functions, for expressions and local values",
		ErrTooExpensive, maxDuration)
	errTooBig = fmt.Errorf("%w: they take more than %d MB of memory; simplify its functions, for expressions and local values",
		ErrTooExpensive, maxMemory>>20)
)

// Evaluate is [hclspec.Evaluate] with resource limits. It returns ctx.Err() if ctx is done, and ErrTooExpensive if the
// spec needs too much memory or time. The evaluation cannot be interrupted, so the process must exit soon after an
// error.
func Evaluate(ctx context.Context, sources []hclspec.Source, opts hclspec.Options) (hclspec.Result, error) {
	computed := make(chan hclspec.Result, 1)
	before := heapBytes()
	go func() { computed <- hclspec.Evaluate(sources, opts) }()
	watch := stopwatch{last: time.Now()}
	sample := time.NewTicker(sampleInterval)
	defer sample.Stop()
	for {
		select {
		case r := <-computed:
			return r, nil
		case <-ctx.Done():
			return hclspec.Result{}, ctx.Err()
		case <-sample.C:
			if watch.advance(time.Now()) > maxDuration {
				return hclspec.Result{}, errTooSlow
			}
			if heapBytes() > before+maxMemory {
				return hclspec.Result{}, errTooBig
			}
		}
	}
}

// stopwatch measures the time in which this process runs, so that a stalled host does not make a spec too expensive.
type stopwatch struct {
	last    time.Time // of the previous reading
	elapsed time.Duration
}

// longestStep is the most that one interval between two readings counts. In a longer one, the process did not run.
const longestStep = 100 * time.Millisecond

// advance takes a reading, and returns the running time so far. It must be called every sampleInterval.
func (s *stopwatch) advance(now time.Time) time.Duration {
	s.elapsed += min(now.Sub(s.last), longestStep)
	s.last = now
	return s.elapsed
}

// heapBytes returns the size of all heap objects, including garbage that is not yet collected.
func heapBytes() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
