package specfile

import (
	"context"
	"errors"
	"fmt"
	"runtime/metrics"
	"time"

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
var ErrTooExpensive = errors.New("the spec's expressions cannot be evaluated")

var (
	errTooSlow = fmt.Errorf("%w: they take more than %s; simplify its functions, for expressions and local values", ErrTooExpensive, maxDuration)
	errTooBig  = fmt.Errorf("%w: they take more than %d MB of memory; simplify its functions, for expressions and local values", ErrTooExpensive, maxMemory>>20)
)

// Evaluate is [hclspec.Evaluate] within bounds: it returns when the context ends, and ErrTooExpensive for a spec that
// needs too much memory or time. The computation cannot be stopped, so the process has to end soon after an error.
func Evaluate(ctx context.Context, sources []hclspec.Source, opts hclspec.Options) (hclspec.Result, error) {
	computed := make(chan hclspec.Result, 1)
	before := heapBytes()
	go func() { computed <- hclspec.Evaluate(sources, opts) }()
	tooLate := time.NewTimer(maxDuration)
	defer tooLate.Stop()
	look := time.NewTicker(lookInterval)
	defer look.Stop()
	for {
		select {
		case r := <-computed:
			return r, nil
		case <-ctx.Done():
			return hclspec.Result{}, ctx.Err()
		case <-tooLate.C:
			return hclspec.Result{}, errTooSlow
		case <-look.C:
			if heapBytes() > before+maxMemory {
				return hclspec.Result{}, errTooBig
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
