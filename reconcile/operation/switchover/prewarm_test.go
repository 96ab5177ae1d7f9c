package switchover_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestASwitchoverWaitsForAWarmCache(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	w.DatabaseSize = pg.GB
	w.Rounds(5)
	finished := state.CacheReport{FinishedFor: 1}
	for _, c := range []struct {
		rule    string
		to      string
		cache   state.CacheReport // of node b
		after   time.Duration
		consent failover.Consent
		begins  bool
		warning string
	}{
		{rule: "a report from before the request does not count", to: "b", cache: state.CacheReport{Hot: 1, Cached: 1}},
		{rule: "only the target counts", to: "b", cache: finished, begins: true},
		{rule: "without a target, every candidate counts", cache: finished},
		{rule: "a host that shuts down does not wait", consent: failover.Consent{ColdCache: true}, begins: true},
		{rule: "the wait is limited", to: "b", after: 2 * time.Minute, begins: true, warning: "not warm after 2m"},
		{
			rule: "a problem is only a warning", to: "b", cache: state.CacheReport{FinishedFor: 1, Problem: "no memory"},
			begins: true, warning: "no memory",
		},
	} {
		obs := w.Observed()
		start := switchover.Start(w.Record, obs, state.KindSwitchover, c.to, c.consent)
		rec := reconciletest.Apply(t, w.Record, state.Command{At: ten, Operate: &start})
		b := obs.Nodes["b"]
		b.Report.Cache = &c.cache
		obs.Nodes["b"] = b
		begin, rec := decide(t, rec, obs, ten.Add(c.after))
		warning := rec.Operations[0].Warning
		if (begin != nil) != c.begins || !strings.Contains(warning, c.warning) || (warning == "") != (c.warning == "") {
			t.Errorf("%s: begins = %t, warning %q", c.rule, begin != nil, warning)
		}
		if aborted := rec.Operations[0].PhaseAborted(0); aborted != (c.warning != "") {
			t.Errorf("%s: the first phase is aborted: %t", c.rule, aborted)
		}
	}
}
