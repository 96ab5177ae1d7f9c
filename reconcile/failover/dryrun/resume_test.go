package dryrun_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestResumeBeforeTheFirstRevision(t *testing.T) {
	rec := &state.Record{Pause: &state.Pause{}}
	if cmd, err := dryrun.Resume(rec, state.Observed{}, "", false); err != nil || cmd.Paused || cmd.Failover != nil {
		t.Errorf("got %+v, %v; want a command that only ends the pause", cmd, err)
	}
	if _, err := dryrun.Resume(rec, state.Observed{}, "b", false); err == nil {
		t.Error("a node without data was accepted as the primary")
	}
}

func TestResumeAfterAManualPromotion(t *testing.T) {
	for _, rule := range []struct {
		name, seen, keep string
		promoted         bool
		// wantErr is a substring of the expected error. If there is none, primary is the primary after the command, or
		// empty if a failover has begun.
		wantErr, primary string
	}{
		{name: "needs no choice without a promotion", seen: "a stopped", primary: "a"},
		{name: "offers the promoted node", seen: "a stopped", promoted: true, wantErr: "ramctrl resume --primary b"},
		{name: "offers the primary", promoted: true, wantErr: "ramctrl resume --primary a"},
		{name: "needs a choice even if the promoted node is unreachable", seen: "b silent", promoted: true, wantErr: "stays paused"},
		{name: "continues with the primary", seen: "a stopped", keep: "a", promoted: true, primary: "a"},
		{name: "never starts the primary that was not chosen", seen: "a stopped", keep: "b", promoted: true},
		{name: "rejects another node", keep: "c", promoted: true, wantErr: "node c is not the primary"},
		{name: "rejects a failover that cannot succeed", seen: "b silent", keep: "b", promoted: true, wantErr: "does not respond"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			rec := reconciletest.Apply(t, w.Record, state.Command{Pause: &state.SetPause{Paused: true}})
			obs := reconciletest.Observe(t, w, rule.seen)
			if b := obs.Nodes["b"]; rule.promoted {
				b.Report.ManualPromotion, b.Report.Server.Recovery = &pg.DivergedWAL{Timeline: 2, Transactions: 5}, false
				obs.Nodes["b"] = b
			}
			cmd, err := dryrun.Resume(rec, obs, rule.keep, false)
			if rule.wantErr != "" || err != nil {
				if err == nil || rule.wantErr == "" || !strings.Contains(err.Error(), rule.wantErr) {
					t.Errorf("got %v, want %q", err, rule.wantErr)
				}
				return
			}
			after := reconciletest.Apply(t, rec, state.Command{Pause: cmd})
			if f := after.Failover; after.Pause != nil || after.Primary != rule.primary || f != nil && (f.Target != "b" || !f.AcceptLoss) {
				t.Errorf("pause %v, primary %q, failover %+v", after.Pause, after.Primary, f)
			}
		})
	}
}

func TestARepeatedResumeConfirmsThatTheOldPrimaryIsStopped(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	begin := failover.BeginRequested(w.Record, state.KindFailover, "b", failover.Consent{Loss: true})
	rec := reconciletest.Apply(t, w.Record, state.Command{BeginFailover: begin})
	for _, stopped := range []bool{false, true} {
		cmd, err := dryrun.Resume(rec, reconciletest.Observe(t, w, "a silent"), "b", stopped)
		if err != nil {
			t.Fatal(err)
		}
		after := reconciletest.Apply(t, rec, state.Command{Pause: cmd})
		if f := after.Failover; f.OldPrimaryStopped != stopped || f.Target != "b" || after.Term != rec.Term {
			t.Errorf("confirmed %t: term %d, failover %+v", stopped, after.Term, f)
		}
	}
}
