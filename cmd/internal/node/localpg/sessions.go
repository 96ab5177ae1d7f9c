package localpg

import (
	"cmp"
	"context"
	"runtime"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/review/lockout"
	"github.com/ramhq/ram/reconcile/state"
)

// sessionSampler samples the server's sessions after each new diagnosis, whose count of commits is a part of the sample.
// It is safe for concurrent use.
type sessionSampler struct {
	env local.Environment
	// The subject of check is the PID of the postmaster.
	check   *local.Check[int, sessionHistory]
	clients clientMemory
	work    *WorkLog
}

// sessionHistory is what the samples of one postmaster show.
type sessionHistory struct {
	waits      contention.History
	load       contention.Load
	spans      activity.Recorder
	conditions []state.Condition
}

func newSessionSampler(env local.Environment, work *WorkLog) *sessionSampler {
	return &sessionSampler{
		env: env, work: work,
		check: local.NewCheck(local.CheckConfig[int, sessionHistory]{
			Name: "the sessions", Log: env.Log, Timeout: control.ProbeTimeout, Report: reportSessions,
		}),
	}
}

// sample takes a sample, derives its conditions, and stores it for ramctrl sessions --since, for the charts and for the
// plan.
func (s *sessionSampler) sample(ctx context.Context, inst *instance.Instance, server pg.Server, load pg.Load) {
	sample := contention.Sample{Node: s.env.Node, Server: server, CPUs: s.cpus(), At: time.Now(), Commits: load.Commits}
	s.check.Update(ctx, server.PID, func(ctx context.Context, _ int, previous sessionHistory) (next sessionHistory, err error) {
		sample.Activity, err = inst.Monitor.SampleActivity(ctx)
		if err != nil {
			return next, err
		}
		var work contention.Work
		next.waits, next.conditions = previous.waits.Next(sample)
		next.load, work = previous.load.Next(sample)
		next.conditions = append(next.conditions, next.load.Conditions()...)
		s.work.addWork(work)
		next.spans = s.recordSpan(previous.spans, sample)
		s.clients.add(lockout.SampleOf(sample.Activity))
		return next, nil
	})
}

// recordSpan stores the span that ends with a sample, and returns the recorder for the next one.
func (s *sessionSampler) recordSpan(recorder activity.Recorder, sample contention.Sample) activity.Recorder {
	rec := s.env.Record()
	if rec.Format < activity.Format {
		return recorder // the host may return to a ramd that cannot read spans
	}
	next, span, ok := recorder.Next(rec.Spec, sample)
	if ok {
		s.work.addOwn(span)
	}
	return next
}

// cpus returns the number of CPUs that the server may use.
func (s *sessionSampler) cpus() int {
	c := s.env.Record().Spec
	node, _ := c.Node(s.env.Node)
	return cmp.Or(c.ResourcesOf(node).CPUs, runtime.NumCPU())
}

// reportSessions adds the conditions of the sessions, if the reported server has a recent sample.
func reportSessions(r *state.Report, latest local.Result[int, sessionHistory]) {
	if latest.Subject == r.Server.PID && latest.Age() <= diagnoseGrace {
		r.Conditions = append(r.Conditions, latest.Value.conditions...)
	}
}
