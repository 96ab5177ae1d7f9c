package daemon

import (
	"sync/atomic"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// sensitiveCache caches the sensitive values of the latest revision, which are needed to redact every report and log
// line. The zero value is ready to use, and it is safe for concurrent use.
type sensitiveCache struct {
	latest atomic.Pointer[cachedSensitive]
}

type cachedSensitive struct {
	spec   *spec.Cluster
	values *state.SensitiveValues
}

func (c *sensitiveCache) of(rec *state.Record) *state.SensitiveValues {
	cached := c.latest.Load()
	if cached == nil || cached.spec != rec.Spec {
		cached = &cachedSensitive{rec.Spec, rec.SensitiveValues()}
		c.latest.Store(cached)
	}
	return cached.values
}
