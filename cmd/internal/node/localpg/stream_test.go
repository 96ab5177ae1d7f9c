package localpg

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

type fixedLog string

func (fixedLog) LogEnd() int64                { return 0 }
func (l fixedLog) ReceiverError(int64) string { return string(l) }

func TestAStandbyThatCannotReplicateRetriesSlowly(t *testing.T) { synctest.Test(t, testSlowRetries) }

func testSlowRetries(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	streaming, idle := w.Observed().Nodes["b"].Report.Server, reconciletest.Observe(t, w, "b idle").Nodes["b"].Report.Server
	watcher := newStreamWatcher(zerolog.Nop())
	for _, step := range []struct {
		rule     string
		after    time.Duration
		server   pg.Server
		upstream upstreamState
		slow     bool
		reason   string
	}{
		{"an outage begins with fast retries", 0, idle, upstreamState{}, false, ""},
		{"the reason is read", reasonInterval, idle, upstreamState{}, false, "refused"},
		{"a lasting one continues with slow ones", slowRetryAfter, idle, upstreamState{}, true, "refused"},
		{"until the primary is back", time.Second, idle, upstreamState{primaryRuns: true}, false, ""},
		{"a stream ends it", time.Hour, streaming, upstreamState{primaryRuns: true}, false, ""},
	} {
		time.Sleep(step.after)
		slow := watcher.update(t.Context(), fixedLog("refused"), w.Record.Assignments["b"], step.server, step.upstream)
		var r state.Report
		watcher.check.AddToReport(&r)
		if slow != step.slow || r.ReceiverError != step.reason {
			t.Errorf("%s: slow is %t, and the reason %q; want %t and %q", step.rule, slow, r.ReceiverError, step.slow, step.reason)
		}
	}
}
