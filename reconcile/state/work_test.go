package state

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
)

func TestWorkOfAReport(t *testing.T) {
	rec := &Record{
		Run: &Run{Steps: []RunStep{{ID: "prewarm/b", State: StepRunning}}},
	}
	background := func(a Activity, operation uint64) []Work {
		return []Work{{Activity: a, Effect: WorkInBackground, Operation: operation}}
	}
	clone, restart := Activity{Step: StepClone, Done: 1, Total: 2}, Activity{Step: StepRestart}
	restore, stall := Activity{Step: StepRestore}, &Stall{For: time.Hour}
	for _, c := range []struct {
		rule                   string
		report                 Report
		want                   []Work
		stopsService, ramdBusy bool
	}{
		{rule: "no work"},
		{"a clone", Report{
			AgentFacts: AgentFacts{Activity: &clone},
		}, []Work{{Activity: clone, Effect: WorkReplacesData}}, true, true},
		{"a restart", Report{
			AgentFacts: AgentFacts{Activity: &restart},
		}, []Work{{Activity: restart, Effect: WorkBrief}}, false, true},
		{
			"the replay of a backlog continues without ramd",
			Report{Server: pg.Server{ReplayPending: true}, ReplicationFacts: ReplicationFacts{NotStreamingFor: time.Minute}},
			[]Work{{Effect: WorkCatchesUp}},
			true, false,
		},
		{
			"a restore is staged beside the server",
			Report{
				OperationFacts: OperationFacts{
					Staging: &StagingReport{ID: StagingID{Operation: 7}, Activity: &restore},
				},
			},
			background(restore, 7), false, true,
		},
		{rule: "a staged copy waits", report: Report{
			OperationFacts: OperationFacts{Staging: &StagingReport{State: StagingDone}},
		}},
		{"a job", Report{
			BackupFacts: BackupFacts{Jobs: []JobReport{{ID: 8, Stall: stall}}},
		}, background(Activity{Stall: stall}, 8), false, true},
		{
			"a switchover waits for the cache",
			Report{Node: "b", HealthFacts: HealthFacts{Cache: &CacheReport{Hot: 2, Cached: 1}}},
			background(Activity{Step: StepPrewarm, Done: 1, Total: 2}, 0), false, true,
		},
		{rule: "a cache is kept warm without end", report: Report{
			Node:        "c",
			HealthFacts: HealthFacts{Cache: &CacheReport{Hot: 2, Cached: 1}},
		}},
	} {
		t.Run(c.rule, func(t *testing.T) {
			work := c.report.Work(rec)
			if diff := cmp.Diff(c.want, work); diff != "" {
				t.Fatalf("(-want +got):\n%s", diff)
			}
			if got := len(work) > 0 && work[0].StopsService(); got != c.stopsService {
				t.Errorf("StopsService() = %t", got)
			}
			if got := c.report.RamdIsIdle(rec); got == c.ramdBusy {
				t.Errorf("RamdIsIdle() = %t", got)
			}
		})
	}
}
