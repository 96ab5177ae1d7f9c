package backups_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// begin starts a job on node b, and returns its ID.
func (c *scheduler) begin(kind state.JobKind) uint64 {
	c.t.Helper()
	c.do(state.Command{BeginJob: &state.BeginJob{Job: state.Job{Kind: kind, Repository: "main", Node: "b"}}})
	return c.job().ID
}

// end ends a job that has listed the backups.
func (c *scheduler) end(id uint64, listed ...state.CatalogBackup) {
	c.t.Helper()
	c.obs.Now = c.obs.Now.Add(time.Second)
	result := state.JobResult{Catalog: &state.Catalog{At: c.obs.Now, Backups: listed}}
	c.do(state.Command{EndJob: &state.EndJob{ID: id, Outcome: state.OutcomeDone, Result: result}})
}

func TestAScheduledBackupBeginsDuringAVerification(t *testing.T) {
	for format, want := range map[int]string{8: "", state.RecordFormat: "backup nightly on b, attempt 1"} {
		c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
		c.rec.Format = format
		c.begin(state.JobVerify)
		earlier := state.Locks{Exclusive: state.LockCatalog | state.LockScratch, Shared: state.LockData | state.LockBackups}
		if locks := c.rec.Operations[0].Phase.Locks; format == 8 && locks != earlier {
			t.Errorf("format 8 has the locks %v, want those of 0.3.0", locks)
		}
		c.want("at its time", c.at("2026-11-23 02:00:00"), want)
	}
}

func TestAVerificationThatHangsIsStopped(t *testing.T) {
	for stalled, want := range map[time.Duration]bool{23 * time.Hour: false, 24 * time.Hour: true} {
		c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
		id, node := c.begin(state.JobVerify), c.obs.Nodes["b"]
		node.Report.Jobs = []state.JobReport{{ID: id, Stall: &state.Stall{For: stalled}}}
		c.obs.Nodes["b"] = node
		if stop := backups.JobToStop(c.rec, c.obs); (stop != nil) != want {
			t.Errorf("after %s without progress: JobToStop() = %+v", stalled, stop)
		}
	}
}

func TestAScheduledVerificationWaitsForABackup(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.Verify = &spec.Verify{Schedule: "0 13 * * *"}
	c := scheduled(t, "2026-11-22 12:00:00", b)
	first := state.CatalogBackup{ID: "first", Name: b.Name}
	c.end(c.begin(state.JobBackup), first)
	backup := c.begin(state.JobBackup)
	c.want("during the backup", c.at("2026-11-22 18:00:00"), "")
	c.end(backup, first)
	c.want("after the backup", c.step(), "verify nightly on b, attempt 1")
}

func TestAScheduledVerificationWaitsForOnlyOneBackup(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.Verify = &spec.Verify{Schedule: "0 13 * * *"}
	c := scheduled(t, "2026-11-22 12:00:00", b)
	backup := c.begin(state.JobBackup)
	c.want("during the first backup", c.at("2026-11-22 18:00:00"), "")
	c.end(backup, state.CatalogBackup{ID: "first", Name: b.Name})
	c.begin(state.JobBackup)
	c.want("during the second backup", c.step(), "verify nightly on b, attempt 1")
}

func TestConcurrentVerificationsKeepEachOthersFindings(t *testing.T) {
	at := reconciletest.ParseTime(t, "2026-11-22 12:00:00")
	type catalog = []state.CatalogBackup
	listings := map[string]catalog{
		"a": {{ID: "a", VerifiedAt: at}, {ID: "b"}, {ID: "c", Invalid: "found by a"}, {ID: "d"}},
		"b": {{ID: "a"}, {ID: "b", VerifiedAt: at}, {ID: "c"}, {ID: "d", Invalid: "found by b"}},
	}
	want := catalog{listings["a"][0], listings["b"][1], listings["a"][2], listings["b"][3]}
	for _, order := range [][]string{{"a", "b"}, {"b", "a"}} {
		c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
		c.end(c.begin(state.JobBackup), catalog{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}}...)
		ids := map[string]uint64{}
		for _, name := range order {
			job := state.Job{Kind: state.JobVerify, Repository: "main", Node: name, Backup: name}
			c.do(state.Command{BeginJob: &state.BeginJob{Job: job}})
			ids[name] = c.rec.LastOperation
		}
		for _, name := range order {
			c.end(ids[name], listings[name]...)
		}
		if diff := cmp.Diff(want, c.rec.Catalogs["main"].Backups); diff != "" {
			t.Errorf("%s ends last (-want +got):\n%s", order[1], diff)
		}
	}
}

func TestConcurrentJobsKeepEachOthersResults(t *testing.T) {
	at := reconciletest.ParseTime(t, "2026-11-22 12:00:00")
	type catalog = []state.CatalogBackup
	before := catalog{{ID: "old"}, {ID: "sharing"}, {ID: "repaired", Invalid: "a pack is missing"}}
	verified := catalog{
		{ID: "old", VerifiedAt: at, FetchRate: 1, ReplayRate: 2},
		{ID: "sharing", Invalid: "a pack is damaged", DatabaseDamage: "an index"},
		{ID: "repaired"},
	}
	for kind, change := range map[state.JobKind]func(catalog) catalog{
		state.JobBackup: func(c catalog) catalog { return catalog{c[0], c[1], c[2], {ID: "new"}} },
		state.JobKeep: func(c catalog) catalog {
			kept := c[0]
			kept.KeepUntil = at
			return catalog{kept, c[1], c[2]}
		},
	} {
		for _, last := range []state.JobKind{state.JobVerify, kind} {
			c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
			c.end(c.begin(state.JobBackup), before...)
			// Each job lists the repository before the other has changed it.
			verification, other := c.begin(state.JobVerify), c.begin(kind)
			if last == state.JobVerify {
				c.end(other, change(before)...)
				c.end(verification, verified...)
			} else {
				c.end(verification, verified...)
				c.end(other, change(before)...)
			}
			if diff := cmp.Diff(change(verified), c.rec.Catalogs["main"].Backups); diff != "" {
				t.Errorf("verify and %s, of which %s ends last (-want +got):\n%s", kind, last, diff)
			}

			c.end(c.begin(last), before...)
			if diff := cmp.Diff(before, c.rec.Catalogs["main"].Backups); diff != "" {
				t.Errorf("%s alone does not replace the catalog (-want +got):\n%s", last, diff)
			}
		}
	}
}

func TestOnlyADisplacedVerificationIsRepeated(t *testing.T) {
	for want, stop := range map[string]func(state.Operation, string) *state.OperationUpdate{
		"verify nightly on b, attempt 1": state.Operation.DisplaceJob, "": state.Operation.CancelJob,
	} {
		b := reconciletest.NightlyBackup()
		b.Verify = &spec.Verify{Schedule: "0 13 * * *"}
		c := scheduled(t, "2026-11-22 12:00:00", b)
		c.end(c.begin(state.JobBackup), state.CatalogBackup{ID: "first", Name: b.Name})
		c.want("at its time", c.at("2026-11-22 13:00:00"), "verify nightly on b, attempt 1")
		c.do(state.Command{Operate: &state.StateChange{Operation: stop(c.rec.ActiveJobs()[0], "a restore")}})
		c.do(state.Command{EndJob: &state.EndJob{ID: c.job().ID, Outcome: state.OutcomeCanceled}})
		c.want("before the restore has its locks", c.at("2026-11-22 13:00:59"), "")
		c.want("later", c.at("2026-11-22 13:01:00"), want)
	}
}
