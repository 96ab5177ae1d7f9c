package backups_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// scheduler is a cluster state with a backup schedule, and the observations that include the current time.
type scheduler struct {
	t   *testing.T
	rec *state.Record
	obs state.Observed
}

// scheduled returns a cluster with a backup block, in which a is the primary and b streams.
func scheduled(t *testing.T, at string, b spec.Backup) *scheduler {
	t.Helper()
	c := &scheduler{t: t}
	want := reconciletest.MustSpec(t, "a b")
	want.Repositories = []spec.Repository{spec.NewRepository("main")}
	b.Repository = "main"
	want.Backups = []spec.Backup{b}
	c.obs.Now = reconciletest.ParseTime(t, at)
	up := &state.Upstream{Node: "a", Host: "h", Port: 5432}
	c.rec = &state.Record{
		Format: state.RecordFormat, Cluster: want.Name, SystemID: 7, Primary: "a", Term: 1,
		Members:     map[string]state.Member{},
		Assignments: map[string]state.Assignment{"a": {Serial: 1, Duty: state.Primary{}.Duty()}, "b": {Serial: 1, Duty: state.Follow{Upstream: up}.Duty()}},
	}
	for _, n := range want.Nodes {
		c.rec.Members[n.Name] = state.Member{Name: n.Name, Incarnation: "1", Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft}
	}
	c.obs.Nodes = map[string]state.NodeView{
		"a": {Reported: true, Reachable: true, Report: state.Report{
			Server:    pg.Server{State: pg.ServerRunning},
			DiskFacts: state.DiskFacts{FreeSpace: pg.TB},
		}},
		"b": {Reported: true, Reachable: true, Report: state.Report{
			Server: pg.Server{
				State: pg.ServerRunning, Recovery: true, Receiver: &pg.WALReceiver{Status: "streaming", Host: "h", Port: 5432},
			},
			DiskFacts: state.DiskFacts{FreeSpace: pg.TB},
		}},
	}
	c.do(state.Command{AcceptSpec: &state.AcceptSpec{Spec: want, Trigger: state.TriggerApply}})
	return c
}

func (c *scheduler) do(cmd state.Command) {
	c.t.Helper()
	cmd.At = c.obs.Now
	next, err := state.Transition(c.rec, cmd)
	if err != nil {
		c.t.Fatal(err)
	}
	c.rec = next
}

// step applies the result of NextJob or JobToStop, and returns it as text.
func (c *scheduler) step() string {
	c.t.Helper()
	begin, end := backups.NextJob(c.rec, c.obs)
	stop := backups.JobToStop(c.rec, c.obs)
	switch {
	case stop != nil && end == nil:
		c.do(state.Command{Operate: &state.StateChange{Operation: stop}})
		return stop.Message
	case begin != nil:
		c.do(state.Command{BeginJob: begin})
		return fmt.Sprintf("%s %s on %s, attempt %d", begin.Job.Kind, begin.Job.Schedule, begin.Job.Node, begin.Job.Attempt)
	case end != nil:
		c.do(state.Command{EndJob: end})
		return "ended: " + strings.TrimSpace(string(end.Outcome)+" "+end.Error)
	}
	return ""
}

func (c *scheduler) at(text string) string {
	c.t.Helper()
	c.obs.Now = reconciletest.ParseTime(c.t, text)
	return c.step()
}

// job returns the newest job in progress, or nil.
func (c *scheduler) job() (job *state.Job) {
	for _, op := range c.rec.ActiveJobs() {
		job = op.Job
	}
	return job
}

// report makes the job's node report how the job ended.
func (c *scheduler) report(current state.Outcome, catalog ...state.CatalogBackup) {
	v := c.obs.Nodes[c.job().Node]
	v.Report.Jobs = []state.JobReport{{ID: c.job().ID, Outcome: current, Error: "the disk is full"}}
	if current == state.OutcomeDone {
		v.Report.Jobs[0].Error = ""
		v.Report.Jobs[0].Result.Catalog = &state.Catalog{Backups: catalog}
	}
	c.obs.Nodes[c.job().Node] = v
}

func (c *scheduler) want(step, got, want string) {
	c.t.Helper()
	if got != want {
		c.t.Errorf("%s: got %q, want %q", step, got, want)
	}
}

func TestAScheduledBackupRunsOnceAndOnTime(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.MaxRate = 5 * pg.MB
	c := scheduled(t, "2026-11-22 12:00:00", b)
	c.want("after the spec is accepted", c.step(), "")
	c.want("before its time", c.at("2026-11-23 01:59:59"), "")
	c.want("at its time", c.at("2026-11-23 02:00:00"), "backup nightly on b, attempt 1")
	c.want("while it runs", c.at("2026-11-23 02:00:01"), "")
	if c.job().MaxRate != b.MaxRate {
		t.Errorf("the rate is %s, want %s", c.job().MaxRate, b.MaxRate)
	}
	c.report(state.OutcomeDone)
	c.want("when it has ended", c.at("2026-11-23 02:10:00"), "ended: done")
	c.want("afterwards", c.at("2026-11-23 02:10:01"), "")
	c.want("the day after", c.at("2026-11-24 02:00:30"), "backup nightly on b, attempt 1")
}

func TestAServerThatIsAboutToRestartTakesNoBackup(t *testing.T) {
	c := scheduled(t, "2026-11-22 01:00:00", reconciletest.NightlyBackup())
	c.rec = reconciletest.WithRestart(c.rec, "b")
	if node, _, err := backups.SourceNode(c.rec, c.obs, spec.FromStandby); node != "a" || err != nil {
		t.Errorf("SourceNode = %q, %v; want the primary", node, err)
	}
	c.rec = reconciletest.WithRestart(c.rec, "a")
	for _, from := range []string{spec.FromStandby, spec.FromPrimary, "a", "b"} {
		if node, _, err := backups.SourceNode(c.rec, c.obs, from); err == nil {
			t.Errorf("SourceNode(%q) = %q while both servers await a restart", from, node)
		}
	}
}

func TestABackupFromAStoppedPrimaryDoesNotBlameTheStandbys(t *testing.T) {
	c := scheduled(t, "2026-11-22 01:00:00", reconciletest.NightlyBackup())
	delete(c.obs.Nodes, "a")
	const want = "no backup can be taken from the primary, because it is not running"
	if _, _, err := backups.SourceNode(c.rec, c.obs, spec.FromPrimary); err == nil || err.Error() != want {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestSeveralMissedRunsCauseOneBackup(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	c.want("after five days without a leader", c.at("2026-11-27 09:00:00"), "backup nightly on b, attempt 1")
	c.report(state.OutcomeDone)
	c.want("when it has ended", c.at("2026-11-27 09:10:00"), "ended: done")
	c.want("afterwards", c.at("2026-11-27 09:11:00"), "")
}

func TestAFailedRunIsTriedThreeTimes(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	c.want("first", c.at("2026-11-23 02:00:00"), "backup nightly on b, attempt 1")
	c.report(state.OutcomeFailed)
	c.want("its end", c.at("2026-11-23 02:01:00"), "ended: failed the disk is full")
	c.want("before the retry delay", c.at("2026-11-23 02:01:30"), "")
	c.want("a minute later", c.at("2026-11-23 02:02:00"), "backup nightly on b, attempt 2")
	c.report(state.OutcomeFailed)
	c.want("its end", c.at("2026-11-23 02:03:00"), "ended: failed the disk is full")
	c.want("five minutes later", c.at("2026-11-23 02:08:00"), "backup nightly on b, attempt 3")
	c.report(state.OutcomeFailed)
	c.want("its end", c.at("2026-11-23 02:09:00"), "ended: failed the disk is full")
	c.want("hours later", c.at("2026-11-23 12:00:00"), "")
	c.want("the day after", c.at("2026-11-24 02:00:00"), "backup nightly on b, attempt 1")
}

func TestAJobOnALostNodeFailsAndIsRetriedElsewhere(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	c.want("first", c.at("2026-11-23 02:00:00"), "backup nightly on b, attempt 1")
	v := c.obs.Nodes["b"]
	v.Reachable, v.SinceReport = false, 20*time.Second
	c.obs.Nodes["b"] = v
	c.want("before the node timeout", c.step(), "")
	v.SinceReport = 31 * time.Second
	c.obs.Nodes["b"] = v
	c.want("after the node timeout", c.step(), "ended: failed node b has been unreachable for 30s")
	c.want("the next attempt", c.at("2026-11-23 02:02:00"), "backup nightly on a, attempt 2")
	if note := c.job().Note; !strings.Contains(note, "no standby is available") {
		t.Errorf("the note is %q", note)
	}
}

func TestSchedulesAndRetriesIgnoreUnrelatedJobs(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.Verify = &spec.Verify{Schedule: b.Schedule}
	c := scheduled(t, "2026-11-22 12:00:00", b)
	begin := func(job state.Job) { c.do(state.Command{BeginJob: &state.BeginJob{Job: job}}) }
	begin(state.Job{Kind: state.JobExtract, Repository: "main", Node: "a", Extraction: &state.Extraction{}})
	c.want("during an extraction", c.at("2026-11-23 02:00:00"), "backup nightly on b, attempt 1")
	c.report(state.OutcomeDone, state.CatalogBackup{ID: "new", Name: "nightly"})
	c.want("the later job ends first", c.step(), "ended: done")
	c.want("after the backup", c.step(), "verify nightly on b, attempt 1")
	c.report(state.OutcomeFailed)
	c.step()
	c.report(state.OutcomeDone, c.rec.Catalogs["main"].Backups...)
	c.want("the extraction", c.step(), "ended: done")
	begin(state.Job{Kind: state.JobRestorePoint, Node: "a"})
	c.want("the retry is on another node", c.at("2026-11-23 02:02:00"), "verify nightly on a, attempt 2")
	c.want("the retry begins once", c.at("2026-11-23 02:30:00"), "")
	c.want("during the verification", c.at("2026-11-24 02:00:00"), "backup nightly on b, attempt 1")
}

func TestAPausedClusterBeginsNoScheduledJob(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	c.do(state.Command{Pause: &state.SetPause{Paused: true}})
	c.want("while paused", c.at("2026-11-23 02:00:00"), "")
	c.do(state.Command{Pause: &state.SetPause{}})
	c.want("resumed", c.at("2026-11-23 08:00:00"), "backup nightly on b, attempt 1")
}

func TestTheNewestBackupIsVerifiedOnANodeWithSpace(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.Verify = &spec.Verify{Schedule: "0 5 * * 0"}
	c := scheduled(t, "2026-11-21 12:00:00", b)
	c.at("2026-11-22 02:00:00")
	c.report(
		state.OutcomeDone, state.CatalogBackup{ID: "old", Name: "nightly"}, state.CatalogBackup{ID: "new", Name: "nightly", Size: pg.GB},
		state.CatalogBackup{ID: "manual", Name: "before-upgrade"},
		state.CatalogBackup{ID: "abandoned", Name: "nightly", OnAbandonedTimeline: true},
	)
	c.want("the backup's end", c.at("2026-11-22 02:10:00"), "ended: done")
	v := c.obs.Nodes["b"]
	v.Report.FreeSpace = pg.GB
	c.obs.Nodes["b"] = v
	c.want("on Sunday at five", c.at("2026-11-22 05:00:00"), "verify nightly on a, attempt 1")
	if got := c.job().Backup; got != "new" {
		t.Errorf("verifies %q", got)
	}
}

func TestScheduleRecoversFromWrongLeaderClock(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	c.want("with a clock that is a year ahead", c.at("2027-11-22 12:00:00"), "backup nightly on b, attempt 1")
	c.report(state.OutcomeDone)
	c.want("when it has ended", c.step(), "ended: done")
	c.want("with a correct clock", c.at("2026-11-22 12:00:00"), "")
	c.want("at its time", c.at("2026-11-23 02:00:00"), "backup nightly on b, attempt 1")
	c.report(state.OutcomeDone)
	c.want("when that has ended", c.step(), "ended: done")
	c.want("a moment later", c.at("2026-11-23 02:00:30"), "")
}

func TestDueBackupSurvivesUnrelatedSpecChange(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	again := *c.rec.Spec
	again.Failover.Detect *= 2
	c.obs.Now = reconciletest.ParseTime(t, "2026-11-23 03:00:00") // the run at 02:00 is due, but has not started
	c.do(state.Command{AcceptSpec: &state.AcceptSpec{Spec: &again, Base: 1, Trigger: state.TriggerApply}})
	c.want("after the change", c.step(), "backup nightly on b, attempt 1")
}

// catalogOf parses backups such as "n3 n2+ n1- n1/ x0". Each word is a letter, the age in days, and an optional suffix:
//
//	n  named nightly
//	x  another name
//	o  like n, but of another system
//	r  like o, and the upgrade from that system can still be rolled back
//
//	+  passed a restore test
//	-  failed a restore test
//	/  passed a restore test, and is on an abandoned timeline
//	~  unauthenticated
//	*  unauthenticated, and marked as having passed a restore test
//	!  kept until tomorrow
func catalogOf(words string, now time.Time) []state.CatalogBackup {
	var list []state.CatalogBackup
	for word := range strings.FieldsSeq(words) {
		var age int
		fmt.Sscanf(word[1:], "%d", &age)
		at := now.AddDate(0, 0, -age)
		b := state.CatalogBackup{ID: word, Name: "nightly", Started: at, Finished: at}
		if word[0] == 'x' {
			b.Name = "other"
		}
		b.OtherSystem, b.RollbackPossible = word[0] == 'o' || word[0] == 'r', word[0] == 'r'
		switch word[len(word)-1] {
		case '+':
			b.VerifiedAt = at
		case '-':
			b.Invalid = "part 1 is damaged"
		case '/':
			b.VerifiedAt, b.OnAbandonedTimeline = at, true
		case '!':
			b.KeepUntil = now.AddDate(0, 0, 1)
		case '<':
			b.UndoUntil = at.AddDate(0, 0, state.UndoDays)
		case '~':
			b.Unauthenticated = true
		case '*':
			b.VerifiedAt, b.Unauthenticated = at, true
		}
		list = append(list, b)
	}
	return list
}

func TestBackupsThatAnOperatorMayNotDelete(t *testing.T) {
	now := reconciletest.ParseTime(t, "2026-11-22 12:00:00")
	for _, rule := range []struct{ name, backups, delete, want string }{
		{"an old backup may be deleted", "n9 n8 n7", "n9", ""},
		{"the last backup is kept", "n9 n8", "n9 n8", "no backup would be left"},
		{"a broken backup does not count as remaining", "n9- n8", "n8", "no backup would be left"},
		{"a broken backup may be deleted", "n9- n8", "n9-", ""},
		{"the newest verified backup is kept", "n9+ n8+ n7", "n8+", "n8+ is the newest"},
		{"an older verified backup may be deleted", "n9+ n8+ n7", "n9+", ""},
		{"a verified backup on an abandoned timeline does not count", "n9+ n8/ n7", "n9+", "n9+ is the newest"},
		{"a backup on an abandoned timeline may be deleted", "n9+ n8/ n7", "n8/", ""},
		{"an unauthenticated backup does not count as remaining", "n9 n8~", "n9", "no backup would be left"},
		{"an unauthenticated backup may always be deleted", "n9+ n8*", "n8*", ""},
		{"a backup with KeepUntil is kept", "n9! n8", "n9!", "--clear first"},
		{"the backup that reverses a restore is kept", "n6< n1", "n6<", "needed to reverse a restore"},
		{"that backup may be deleted after a week", "n8< n1", "n8<", ""},
		{"the last backup for the rollback of an upgrade is kept", "r9- r8 n7", "r8", "finalize it first"},
		{"another backup for that rollback may be deleted", "r9 r8 n7", "r8", ""},
		{"a backup from before an upgrade may be deleted", "o9 n8", "o9", ""},
		{"the newest verified backup stays even if it is from before an upgrade", "o9+ n8", "o9+", "o9+ is the newest"},
		{"a backup from before an upgrade does not replace the only later one", "o9 n8", "n8", "no backup would be left"},
		{"a backup from an upgrade that was rolled back does not count", "n9+ o8+ n7", "n9+", "n9+ is the newest"},
		{"the last backups are kept even if they are unauthenticated", "n9~ n8~", "n9~ n8~", "no backup would be left"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			got := backups.DeletionForbidden(catalogOf(rule.backups, now), strings.Fields(rule.delete), now)
			if (got == "") != (rule.want == "") || !strings.Contains(got, rule.want) {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestExpired(t *testing.T) {
	now := reconciletest.ParseTime(t, "2026-11-22 12:00:00")
	for _, rule := range []struct {
		name       string
		last, days int
		backups    string
		want       string
	}{
		{"the last backups are kept", 2, 0, "n9 n8 n7 n6", "n9 n8"},
		{"recent backups are kept as well", 1, 8, "n9 n8 n7 n6", "n9 n8"},
		{"old backups are kept while there are too few", 3, 1, "n90 n80", ""},
		{"other names are not touched", 1, 0, "x90 n8 n7", "n8"},
		{"the newest verified backup is kept", 1, 0, "n9+ n8+ n7 n6", "n9+ n7"},
		{"broken backups do not count", 2, 0, "n9 n8 n7-", ""},
		{"broken backups expire after enough newer ones", 2, 0, "n9- n8 n7", "n9-"},
		{"broken backups expire after as many newer broken ones", 2, 0, "n10 n9- n8- n7-", "n9-"},
		{"a broken backup does not count as verified", 1, 0, "n9+ n8- n7", "n8-"},
		{"a backup on an abandoned timeline does not count", 2, 0, "n9 n8 n7/", ""},
		{"a backup on an abandoned timeline does not displace the newest verified one", 1, 0, "n9+ n8/ n7", ""},
		{"a backup on an abandoned timeline expires as it would have without the restore", 1, 0, "n8/ n7+", "n8/"},
		{"an unauthenticated backup expires no other", 1, 0, "n9+ n8~ n7* n6~", ""},
		{"an unauthenticated backup expires after enough newer ones", 1, 0, "n9~ n8", "n9~"},
		{"an unauthenticated backup stays if it is the newest verified one", 1, 0, "n9* n8 n7", "n8"},
		{"a verified unauthenticated backup expires once another is verified", 1, 0, "n9* n8+ n7", "n9*"},
		{"a backup with KeepUntil is kept", 1, 0, "n9! n8 n7", "n8"},
		{"backups from before an upgrade count", 2, 0, "o9 o8 n7", "o9"},
		{"a backup from before an upgrade counts as the newest verified one", 1, 0, "o9+ o8 n7", "o8"},
		{"the newest backup from before an upgrade is kept until it is finalized", 1, 0, "r9 r8 n7", "r9"},
		{"backups from an upgrade that was rolled back do not count", 1, 0, "n9+ o8 o7+", "o8"},
		{"an empty catalog", 1, 0, "", ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			b := spec.NewBackup("nightly")
			b.Keep = spec.Keep{Last: rule.last, Days: rule.days}
			got := strings.Join(backups.Prune(b, catalogOf(rule.backups, now), now).Delete, " ")
			if got != rule.want {
				t.Errorf("got %q, want %q", got, rule.want)
			}
			if list := backups.Prune(b, catalogOf(rule.backups, now), time.Time{}).Delete; len(list) > 0 {
				t.Errorf("%v would be deleted although the time is unknown", list)
			}
		})
	}
}

// This simulates a year of nightly backups and weekly restore tests, hour by hour. On each day the repository contains
// the backups that the retention rule requires, including the newest one that passed a restore test.
func TestAYearOfSchedules(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.Timezone = "Europe/Stockholm"
	b.Schedule = "30 2 * * *" // daylight saving time skips this time on one night, and repeats it on another
	b.Keep = spec.Keep{Last: 3, Days: 10}
	b.Verify = &spec.Verify{Schedule: "0 5 * * 0"}
	c := scheduled(t, "2026-01-01 00:00:00", b)
	var catalog []state.CatalogBackup
	counts := map[state.JobKind]int{}
	days := map[string]int{}
	for hour := range 365 * 24 {
		c.obs.Now = reconciletest.ParseTime(t, "2026-01-01 00:00:00").Add(time.Duration(hour)*time.Hour + 59*time.Minute)
		for c.step() != "" {
			job := c.job()
			if job == nil {
				break
			}
			counts[job.Kind]++
			switch job.Kind {
			case state.JobBackup:
				days[c.obs.Now.Format(time.DateOnly)]++
				catalog = append(catalog, state.CatalogBackup{ID: c.obs.Now.Format(time.RFC3339), Name: "nightly", Started: c.obs.Now, Finished: c.obs.Now})
			case state.JobVerify:
				catalog[len(catalog)-1].VerifiedAt = c.obs.Now
			}
			c.report(state.OutcomeDone, catalog...)
		}
		var kept []state.CatalogBackup
		expired := backups.Prune(b, catalog, c.obs.Now).Delete
		for _, x := range catalog {
			if !strings.Contains(strings.Join(expired, " "), x.ID) {
				kept = append(kept, x)
			}
		}
		catalog = kept
		// The catalog has only nine backups when daylight saving time ends, in the hour before that night's backup.
		if day := hour / 24; day > 20 && (len(catalog) < 9 || len(catalog) > 12) {
			t.Fatalf("on day %d there are %d backups", day, len(catalog))
		}
	}
	want := map[state.JobKind]int{state.JobBackup: 365, state.JobVerify: 52}
	if diff := cmp.Diff(want, counts); diff != "" {
		t.Errorf("jobs in a year (-want +got):\n%s", diff)
	}
	for day, n := range days {
		if n != 1 {
			t.Errorf("%d backups on %s", n, day)
		}
	}
}

func TestARestorePointIsRecorded(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	c.do(state.Command{BeginJob: &state.BeginJob{Job: state.Job{Kind: state.JobRestorePoint, Name: "before-upgrade", Node: "a"}}})
	c.do(state.Command{EndJob: &state.EndJob{ID: 1, Outcome: state.OutcomeDone, Result: state.JobResult{LSN: 0x300}}})
	if p, ok := c.rec.FindRestorePoint("before-upgrade"); !ok || p.LSN != 0x300 {
		t.Errorf("got %v, %t", p, ok)
	}
	if _, ok := c.rec.FindRestorePoint("another"); ok {
		t.Error("an unknown point was found")
	}
}

// becomeSystem changes the system identifier, as a major upgrade or its rollback does, and reads the catalog again.
func (c *scheduler) becomeSystem(id pg.SystemID) {
	c.do(state.Command{BeginJob: &state.BeginJob{Job: state.Job{Kind: state.JobVerify, Repository: "main", Node: "a"}}})
	changed := *c.rec
	changed.SystemID = id
	c.rec = &changed
	c.report(state.OutcomeDone, c.rec.Catalogs["main"].Backups...)
	c.step()
}

func TestABackupFollowsAMajorUpgradeAndItsRollback(t *testing.T) {
	c := scheduled(t, "2026-11-22 12:00:00", reconciletest.NightlyBackup())
	before, after := state.CatalogBackup{ID: "before", SystemID: 7}, state.CatalogBackup{ID: "after", SystemID: 8}
	c.at("2026-11-23 02:00:00")
	c.report(state.OutcomeDone, before)
	c.step()
	c.becomeSystem(8)
	if newest, ok := c.rec.Catalogs["main"].Newest(); ok {
		t.Errorf("the upgraded cluster counts on backup %s", newest.ID)
	}
	for attempt := 1; attempt <= 4; attempt++ {
		c.want("until it succeeds", c.at(fmt.Sprintf("2026-11-23 0%d:00:00", 2+attempt)), fmt.Sprint("backup  on b, attempt ", attempt))
		if awaits := backups.AwaitsFirstBackup(c.rec, "main"); awaits != (attempt == 1) {
			t.Errorf("during attempt %d, the cluster awaits its first backup: %t", attempt, awaits)
		}
		c.report(state.OutcomeFailed)
		c.step()
		c.want("right after a failure", c.step(), "")
	}
	c.at("2026-11-23 08:00:00")
	if c.job().Name != "nightly" {
		t.Errorf("the backup is named %q, so no retention rule applies to it", c.job().Name)
	}
	c.report(state.OutcomeDone, before, after)
	c.step()
	c.want("after the backup", c.at("2026-11-23 09:00:00"), "")
	c.becomeSystem(7)
	c.want("after the rollback", c.step(), "backup  on b, attempt 1")
	c.report(state.OutcomeCanceled)
	c.step()
	c.want("after it was canceled", c.at("2026-11-23 12:00:00"), "")
}

func TestABackupFollowsTheRepairOfIndexesAndIsVerifiedInstead(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.Verify = &spec.Verify{Schedule: "0 4 * * *"}
	c := scheduled(t, "2026-11-23 01:00:00", b)
	repair := func(kind pg.SuspectKind, name string) state.Repair {
		return state.Repair{Object: pg.Suspect{Kind: kind, Name: name, Verdict: pg.Differs}}
	}
	one, two, column := repair(pg.SuspectIndex, "one"), repair(pg.SuspectIndex, "two"), repair(pg.SuspectGenerated, "generated")
	done := func(r state.Repair) { c.do(state.Command{Progress: &state.Progress{DoneRepairs: []string{r.ID()}}}) }
	taken := func(id string) state.CatalogBackup {
		return state.CatalogBackup{ID: id, Name: b.Name, Started: c.obs.Now}
	}
	c.rec.Repairs = []state.Repair{one, two, column}
	c.want("a backup does not wait", c.at("2026-11-23 02:00:00"), "backup nightly on b, attempt 1")
	first := taken("first")
	c.report(state.OutcomeDone, first)
	c.at("2026-11-23 04:30:00")
	c.want("during the rebuilds", c.step(), "")

	late := c.obs
	late.Now = late.Now.Add(24 * time.Hour)
	idle := *c.rec
	name, _ := state.ScheduleNames(b)
	idle.LastScheduled = maps.Clone(idle.LastScheduled)
	idle.LastScheduled[name] = late.Now // no backup is due
	if begin, _ := backups.NextJob(&idle, late); begin == nil || begin.Job.Kind != state.JobVerify {
		t.Errorf("a day later, the next job is %+v, want the verification", begin)
	}

	failed := c.obs
	failed.Nodes = maps.Clone(c.obs.Nodes)
	primary := failed.Nodes["a"]
	primary.Report.Repairs = []state.RepairReport{{ID: one.ID(), Obstacle: "no space"}, {ID: two.ID(), Obstacle: "no space"}}
	failed.Nodes["a"] = primary
	if begin, _ := backups.NextJob(c.rec, failed); begin == nil || begin.Job.Kind != state.JobVerify {
		t.Errorf("after the rebuilds have failed, the next job is %+v, want the verification", begin)
	}

	done(one)
	c.want("while an index remains", c.step(), "")
	done(two)
	c.want("after the last index", c.step(), "backup  on b, attempt 1")
	c.want("during that backup", c.step(), "")
	c.report(state.OutcomeDone, first, taken("second"))
	c.step()
	c.want("after that backup", c.step(), "verify nightly on b, attempt 1")
	if c.job().Backup != "second" {
		t.Errorf("backup %s is verified, want the one after the repairs", c.job().Backup)
	}
	c.report(state.OutcomeDone, c.rec.Catalogs["main"].Backups...)
	c.at("2026-11-23 05:00:00")
	done(column)
	c.want("after the repair of a column", c.step(), "")
}

// restoreTo records a completed restore.
func (c *scheduler) restoreTo(done state.Restored) {
	c.do(state.Command{Operate: &state.StateChange{Restored: &done}})
}

func TestARestoreRemainsReversible(t *testing.T) {
	b := reconciletest.NightlyBackup()
	b.Schedule, b.Keep = "0 2 1 * *", spec.Keep{Last: 1, Monthly: 12}
	c := scheduled(t, "2026-11-30 12:00:00", b)
	backup := func(id, at string, timeline pg.Timeline, stop pg.LSN) state.CatalogBackup {
		taken := reconciletest.ParseTime(t, at)
		return state.CatalogBackup{ID: id, Name: b.Name, Started: taken, Finished: taken, Timeline: timeline, StopLSN: stop}
	}
	old, undo := backup("old", "2026-10-01 02:00:00", 1, 0x100), backup("undo", "2026-12-01 02:00:00", 1, 0x800)
	old.Standalone = true
	pruned := func(at string) string {
		daily := b
		daily.Schedule = "0 2 * * *" // otherwise undo is kept as the first backup of the month
		p := backups.Prune(daily, c.rec.Catalogs["main"].Backups, reconciletest.ParseTime(t, at))
		return strings.Join(append(p.Delete, p.Standalone...), " ")
	}
	c.at("2026-12-01 02:00:00")
	c.report(state.OutcomeDone, old, undo)
	c.step()
	c.want("before the restore", c.at("2026-12-02 12:00:00"), "")
	branch := func(timeline pg.Timeline, at pg.LSN) pg.TimelineHistory {
		return pg.TimelineHistory{Timeline: timeline, Ancestors: []pg.Switchpoint{{Timeline: 1, LSN: at}}}
	}
	c.restoreTo(state.Restored{Source: state.RestoreSource{Backup: "old", UndoBackup: "undo"}, History: branch(2, 0x100)})
	c.want("no backup leads to the present", c.step(), "backup  on b, attempt 1")
	undo.OnAbandonedTimeline = true
	c.report(state.OutcomeDone, old, undo, backup("next", "2026-12-02 12:00:00", 2, 0x200))
	c.step()
	c.want("after that backup", c.step(), "")
	c.want("pruned within a week", pruned("2026-12-09 11:00:00"), "")
	c.want("pruned after a week", pruned("2026-12-09 13:00:00"), "undo")

	c.restoreTo(state.Restored{Source: state.RestoreSource{Backup: "undo", Timeline: 1}, History: branch(3, 0x900)})
	if newest, _ := c.rec.Catalogs["main"].Newest(); newest.ID != "undo" {
		t.Errorf("after the restore was reversed, the cluster counts on backup %q", newest.ID)
	}
}

func TestAJobDelaysAScheduledBackupOnlyForALimitedTime(t *testing.T) {
	const stopped = "stopped by the schedule, because backup nightly has waited for it for "
	for _, rule := range []struct {
		name, began string
		stalled     time.Duration
		at, want    string
	}{
		{"it makes progress", "01 23:00:00", 0, "02 23:59:00", ""},
		{"it makes progress for a day", "01 23:00:00", 0, "03 00:00:00", stopped + spec.Duration(24*time.Hour).String()},
		{"it has stalled briefly", "01 23:00:00", 59 * time.Minute, "02 03:00:00", ""},
		{"it has stalled", "01 23:00:00", time.Hour, "02 03:00:00", stopped + "3h"},
		{"it has stalled, but the backup has hardly waited", "01 20:00:00", 4 * time.Hour, "02 00:59:00", ""},
		{"it began long after the backup was due", "09 12:00:00", 0, "09 13:00:00", ""},
	} {
		c := scheduled(t, "2026-01-01 12:00:00", spec.Backup{Name: "nightly", Schedule: "0 0 * * *", Timezone: "UTC", From: spec.FromStandby})
		c.obs.Now = reconciletest.ParseTime(t, "2026-01-"+rule.began)
		c.do(state.Command{BeginJob: &state.BeginJob{Job: state.Job{Kind: state.JobPrune, Repository: "main", Node: "a"}}})
		if v := c.obs.Nodes["a"]; rule.stalled != 0 {
			v.Report.Jobs = []state.JobReport{{ID: c.job().ID, Stall: &state.Stall{For: rule.stalled}}}
			c.obs.Nodes["a"] = v
		}
		if c.want(rule.name, c.at("2026-01-"+rule.at), rule.want); rule.want == "" {
			continue
		}
		c.want("the job keeps its locks until it has stopped", c.step(), "")
		c.report(state.OutcomeCanceled)
		c.step()
		c.want("the backup begins", c.step(), "backup nightly on b, attempt 1")
	}
}

func TestAFrequentBackupDoesNotStarveAnother(t *testing.T) {
	c := scheduled(t, "2026-01-01 23:30:00", spec.Backup{Name: "hourly", Schedule: "0 * * * *", Timezone: "UTC", From: spec.FromStandby})
	both := *c.rec.Spec
	both.Backups = append(both.Backups, spec.Backup{Name: "nightly", Repository: "main", Schedule: "0 0 * * *", Timezone: "UTC", From: spec.FromStandby})
	c.do(state.Command{AcceptSpec: &state.AcceptSpec{Spec: &both, Base: c.rec.Revision, Trigger: state.TriggerApply}})
	c.want("the first block begins", c.at("2026-01-02 00:00:00"), "backup hourly on b, attempt 1")
	c.report(state.OutcomeDone)
	c.want("it takes longer than its interval", c.at("2026-01-02 01:10:00"), "ended: done")
	c.want("the other block follows", c.step(), "backup nightly on b, attempt 1")
}
