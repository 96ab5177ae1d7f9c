package specfile

import (
	"context"
	"errors"
	"fmt"
	"runtime/metrics"
	"time"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// What it may take to compute a spec. One with a hundred nodes takes some milliseconds and megabytes.
const (
	maxMemory   = 256 << 20
	maxDuration = 10 * time.Second
	// lookInterval is how often the memory is measured. A program fills some megabytes in that time.
	lookInterval = 5 * time.Millisecond
)

// ErrTooExpensive is returned for a spec whose expressions need too much memory or time.
var ErrTooExpensive = errors.New("the spec's expressions cannot be computed")

var (
	errTooSlow = fmt.Errorf("%w: they take more than %s; simplify its functions, for expressions and local values", ErrTooExpensive, maxDuration)
	errTooBig  = fmt.Errorf("%w: they take more than %d MB of memory; simplify its functions, for expressions and local values", ErrTooExpensive, maxMemory>>20)
)

// Parse is hclspec.Parse within bounds: it returns when the context ends, and ErrTooExpensive for a spec that needs too
// much memory or time. The computation cannot be stopped, so the process has to end soon after an error.
func Parse(ctx context.Context, sources []hclspec.Source, opts hclspec.Options) (*spec.Cluster, hclspec.Diagnostics, error) {
	type result struct {
		cluster     *spec.Cluster
		diagnostics hclspec.Diagnostics
	}
	computed := make(chan result, 1)
	before := heapBytes()
	go func() {
		cluster, diagnostics := hclspec.Parse(sources, opts)
		computed <- result{cluster, diagnostics}
	}()
	tooLate := time.NewTimer(maxDuration)
	defer tooLate.Stop()
	look := time.NewTicker(lookInterval)
	defer look.Stop()
	for {
		select {
		case r := <-computed:
			return r.cluster, r.diagnostics, nil
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		case <-tooLate.C:
			return nil, nil, errTooSlow
		case <-look.C:
			if heapBytes() > before+maxMemory {
				return nil, nil, errTooBig
			}
		}
	}
}

// heapBytes returns the memory that objects take, with those that the garbage collector has yet to free.
func heapBytes() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
