package backups_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// damagedRepository simulates a repository, the primary's surveys of it, and the leader.
type damagedRepository struct {
	*scheduler
	// actual is what a survey would find now.
	actual state.Survey
	// hopeless is set if no backup ends the gap.
	hopeless bool
	backups  int
}

var lostSegment = []state.Damage{{Object: "000000010000000000000003"}}

func newDamagedRepository(t *testing.T) *damagedRepository {
	b := reconciletest.NightlyBackup()
	b.Schedule = "0 0 29 2 *"
	return &damagedRepository{scheduler: scheduled(t, "2026-11-22 12:00:00", b)}
}

func (d *damagedRepository) survey() map[string]state.Survey {
	s := d.actual
	s.CatalogAt = d.rec.Catalogs["main"].At
	return map[string]state.Survey{"main": s}
}

// lead lets the leader act on a report, a minute later.
func (d *damagedRepository) lead(surveys map[string]state.Survey) {
	d.obs.Now = d.obs.Now.Add(time.Minute)
	primary := d.obs.Nodes["a"]
	primary.Report.Surveys = surveys
	d.obs.Nodes["a"] = primary
	if next := backups.NextSurvey(d.rec, d.obs); next != nil {
		d.do(state.Command{RecordSurvey: next})
	}
	if again := backups.NextSurvey(d.rec, d.obs); again != nil {
		d.t.Fatalf("%+v is recorded repeatedly", again)
	}
	d.step()
}

// finish ends the running job, if any.
func (d *damagedRepository) finish(outcome state.Outcome) {
	job := d.job()
	if job == nil {
		return
	}
	end := &state.EndJob{ID: job.ID, Outcome: outcome}
	switch {
	case job.Kind == state.JobVerify:
		d.actual = state.Survey{Damage: lostSegment, NeedsBackup: true}
		end.Result = state.JobResult{Catalog: &state.Catalog{At: d.obs.Now}, Survey: &state.Survey{Damage: lostSegment}}
	case !job.Full:
		d.t.Error("the backup may reuse damaged blocks")
	case outcome == state.OutcomeDone:
		d.backups++
		d.actual.NeedsBackup = d.hopeless
		end.Result.Catalog = &state.Catalog{At: d.obs.Now}
	}
	d.do(state.Command{EndJob: end})
}

// The leader gets arbitrarily old surveys, or none as after a restart or in an outage, and backups fail at random.
func TestDamageOutlastsStaleReportsAndCausesOneBackup(t *testing.T) {
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		d := newDamagedRepository(t)
		reports := []map[string]state.Survey{nil, d.survey()}
		d.do(state.Command{BeginJob: &state.BeginJob{Job: state.Job{Kind: state.JobVerify, Repository: "main", Node: "b"}}})
		d.finish(state.OutcomeFailed)
		for step := range 60 {
			switch faulty := step < 40; {
			case !faulty:
				d.lead(d.survey())
				d.finish(state.OutcomeDone)
			case random.IntN(4) == 0:
				reports = append(reports, d.survey())
			case random.IntN(3) == 0:
				d.finish([]state.Outcome{state.OutcomeDone, state.OutcomeFailed}[random.IntN(2)])
			default:
				d.lead(reports[random.IntN(len(reports))])
			}
			if len(backups.DamageOf(d.rec, "main")) == 0 {
				t.Fatalf("seed %d: the damage was forgotten in step %d", seed, step)
			}
		}
		d.actual = state.Survey{}
		d.lead(d.survey())
		if left := backups.DamageOf(d.rec, "main"); d.backups != 1 || len(left) > 0 {
			t.Fatalf("seed %d: %d backups, and %v after the repair", seed, d.backups, left)
		}
	}
}

// The primary's copy of the cluster state may lag, so it can survey a repository during a deletion.
func TestASurveyDuringADeletionIsNotRecorded(t *testing.T) {
	d := newDamagedRepository(t)
	d.do(state.Command{BeginJob: &state.BeginJob{Job: state.Job{Kind: state.JobPrune, Repository: "main", Node: "b"}}})
	d.actual = state.Survey{Damage: lostSegment}
	during := d.survey()
	d.lead(during)
	d.do(state.Command{EndJob: &state.EndJob{
		ID: d.job().ID, Outcome: state.OutcomeDone, Result: state.JobResult{Catalog: &state.Catalog{At: d.obs.Now}},
	}})
	d.lead(during)
	if damage := backups.DamageOf(d.rec, "main"); len(damage) > 0 {
		t.Fatalf("a survey during the deletion has recorded %v", damage)
	}
	d.lead(d.survey())
	if len(backups.DamageOf(d.rec, "main")) == 0 {
		t.Error("a survey after the deletion has recorded no damage")
	}
}

func TestBackupsThatDoNotEndAGapAreLimited(t *testing.T) {
	d := newDamagedRepository(t)
	d.hopeless = true
	d.actual = state.Survey{Damage: lostSegment, NeedsBackup: true}
	for range 100 {
		d.lead(d.survey())
		d.finish(state.OutcomeDone)
	}
	if d.backups != 3 {
		t.Errorf("%d backups, want 3", d.backups)
	}
}

func TestAFailedVerificationLastsUntilAnEqualOnePasses(t *testing.T) {
	ended := func(outcome state.Outcome, job state.Job) state.Operation {
		job.Kind = state.JobVerify
		return state.Operation{Job: &job, Outcome: outcome}
	}
	const failed, done = state.OutcomeFailed, state.OutcomeDone
	full, quick := state.Job{Repository: "main"}, state.Job{Repository: "main", Quick: true}
	scheduled, elsewhere := state.Job{Repository: "main", Schedule: "nightly"}, state.Job{Repository: "offsite"}
	for _, rule := range []struct {
		name          string
		first, second state.Operation
		want          bool
	}{
		{"an earlier success does not count", ended(done, full), ended(failed, quick), true},
		{"a schedule fails too", ended(done, full), ended(failed, scheduled), true},
		{"a request ends the failure of a schedule", ended(failed, scheduled), ended(done, full), false},
		{"a quick check ends the failure of another", ended(failed, quick), ended(done, quick), false},
		{"a quick check does not replace a test restore", ended(failed, full), ended(done, quick), true},
		{"another repository proves nothing", ended(failed, full), ended(done, elsewhere), true},
		{"a cancellation proves nothing", ended(failed, full), ended(state.OutcomeCanceled, full), true},
		{"a running job proves nothing", ended(failed, full), ended("", full), true},
	} {
		rec := &state.Record{Operations: []state.Operation{rule.first, rule.second}}
		if _, got := backups.FailedVerification(rec, "main"); got != rule.want {
			t.Errorf("%s: failed = %t, want %t", rule.name, got, rule.want)
		}
	}
}
