package upgrades

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/derived"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// maxSuspects limits the objects that the cluster state lists, and maxSuspectWarnings those that a plan does.
	maxSuspects        = 500
	maxSuspectWarnings = 30
)

// addSuspects adds the objects that a rehearsal has found to the result of a check, with a warning for each. format is
// that of the cluster.
func addSuspects(check *state.UpgradeCheck, suspects []pg.Suspect, format int) {
	suspects = slices.Clone(suspects)
	for i, s := range suspects {
		if s.Verdict == pg.Deferred && format < state.DeferredRepairFormat {
			suspects[i].Verdict = pg.Unchecked // an older ramd would not run amcheck
		}
	}
	for _, s := range suspects[:min(len(suspects), maxSuspectWarnings)] {
		check.Warnings = append(check.Warnings, s.String()+": "+describeAction(s))
	}
	if more := len(suspects) - maxSuspectWarnings; more > 0 {
		var total pg.Suspect
		for _, s := range suspects[maxSuspectWarnings:] {
			total.RepairTime += s.RepairTime
		}
		check.Warnings = append(check.Warnings, fmt.Sprintf("%d more objects may need a repair%s: "+
			"ramctrl upgrade rehearse -o json and the log of the primary's ramd list them", more, total.DescribeRepairTime()))
	}
	check.Suspects = slices.Clone(suspects[:min(len(suspects), maxSuspects)])
	if more := len(suspects) - maxSuspects; more > 0 {
		check.Suspects = append(check.Suspects, pg.Suspect{
			Kind: pg.SuspectNote, Verdict: pg.Uncheckable, Name: "others",
			Detail: fmt.Sprintf("%d more objects may need a repair, and only the log of the rehearsal lists them", more),
		})
	}
}

// describeAction returns what happens to a suspect after the upgrade.
func describeAction(s pg.Suspect) string {
	isAutomatic := state.Repair{Object: s}.IsAutomatic()
	switch {
	case s.Verdict == pg.Deferred && isAutomatic:
		return "ram checks it with amcheck after the upgrade, and rebuilds it unless it passes"
	case s.Verdict == pg.Deferred:
		return "ram checks it with amcheck after the upgrade; unless it passes, " + s.Remedy()
	case isAutomatic:
		return "ram rebuilds it after the upgrade" + s.DescribeRepairTime()
	}
	return "after the upgrade, " + s.Remedy()
}

// abridge returns the first findings of a rehearsal, followed by the number of the others. It logs those.
func (u *Upgrader) abridge(findings []string) []string {
	if len(findings) <= maxSuspectWarnings {
		return findings
	}
	first, others := findings[:maxSuspectWarnings], findings[maxSuspectWarnings:]
	u.env.Log.Info().Strs("findings", others).Msg("the rehearsal of the upgrade has further findings")
	return append(slices.Clone(first), fmt.Sprintf("%d more are in the log of the primary's ramd", len(others)))
}

// repairer works on state.Record.Repairs while the node is the primary. Each pass rebuilds or verifies all of them.
type repairer struct {
	mu sync.Mutex // guards the fields below
	// cancel cancels the pass in progress; nil if there is none. next is the earliest time for the next one.
	cancel context.CancelFunc
	next   time.Time
	// obstacles has the state.RepairReport.Obstacle of each repair that has been examined, by ID.
	obstacles map[string]string
}

// A pass may read whole tables, so the time between two is restFactor times as long as a pass, and at least minRest.
const (
	restFactor = 20
	minRest    = 10 * time.Second
)

// updateRepairs begins a pass if one is due, and cancels the current one unless mayRun is set.
func (u *Upgrader) updateRepairs(inst *instance.Instance, rec *state.Record, mayRun bool) {
	r := &u.repairer
	r.mu.Lock()
	defer r.mu.Unlock()
	listed := map[string]bool{}
	for _, repair := range rec.Repairs {
		listed[repair.ID()] = true
	}
	maps.DeleteFunc(r.obstacles, func(id, _ string) bool { return !listed[id] })
	wanted := mayRun && len(rec.Repairs) > 0
	switch {
	case r.cancel != nil && !wanted:
		r.cancel()
	case r.cancel == nil && wanted && time.Now().After(r.next):
		ctx, cancel := context.WithCancel(u.env.Lifetime)
		r.cancel = cancel
		go func() {
			defer cancel()
			rest := max(minRest, restFactor*u.repairAll(ctx, inst, rec.Repairs))
			r.mu.Lock()
			defer r.mu.Unlock()
			r.cancel = nil
			r.next = time.Now().Add(rest)
		}()
	}
}

// repairAll is one pass. It returns the time that it has spent on verifying objects that are still not in order, which
// the next pass will spend again.
func (u *Upgrader) repairAll(ctx context.Context, inst *instance.Instance, repairs []state.Repair) (wasted time.Duration) {
	r := &u.repairer
	for _, repair := range repairs {
		r.mu.Lock()
		earlier, examined := r.obstacles[repair.ID()]
		r.mu.Unlock()
		isDone := examined && earlier == ""
		wasAcknowledged := !slices.Contains(u.env.Record().Repairs, repair)
		isVerifiable := repair.Object.Kind == pg.SuspectIndex || repair.Object.Verdict != pg.Uncheckable
		if isDone || wasAcknowledged || !isVerifiable {
			continue
		}
		// A rebuild that PostgreSQL has rejected would be rejected again, and may take hours.
		rebuild := repair.IsAutomatic() && !examined
		work := derived.Verify
		switch {
		case rebuild:
			work = derived.Rebuild
		case !examined:
			work = derived.VerifyFirst
		}
		began := time.Now()
		obstacle, err := examine(ctx, inst, repair.Object, work)
		if err != nil {
			u.env.Log.Debug().Err(err).Str("object", repair.Object.Path()).Msg("a repair was interrupted; it will be repeated")
			continue
		}
		if obstacle != nil && !rebuild {
			wasted += time.Since(began)
		}
		if examined && errors.Is(obstacle, derived.ErrNotRebuilt) {
			continue // keep the reason for which the rebuild has failed
		}
		r.record(repair.ID(), obstacle)
		u.reportNow()
	}
	return wasted
}

// examine rebuilds an object or verifies it. obstacle is nil if it is then in order. err is set instead if the session
// could not be opened, or has ended.
func examine(
	ctx context.Context, inst *instance.Instance, object pg.Suspect, work func(context.Context, *pgx.Conn, pg.Suspect) error,
) (obstacle, err error) {
	conn, err := inst.Sessions.ConnectTo(ctx, object.Database)
	if session.HasCode(err, sqlStateNoDatabase) {
		return errors.New("its database was dropped or renamed"), nil
	}
	if err != nil {
		return nil, err
	}
	defer session.Close(conn)
	obstacle = work(ctx, conn, object)
	if conn.IsClosed() || ctx.Err() != nil {
		return nil, obstacle // a failure of an interrupted session proves nothing about the object
	}
	return obstacle, nil
}

// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
const sqlStateNoDatabase = "3D000"

func (r *repairer) record(id string, obstacle error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.obstacles == nil {
		r.obstacles = map[string]string{}
	}
	r.obstacles[id] = ""
	if obstacle != nil {
		r.obstacles[id] = obstacle.Error()
	}
}

// reports returns the value of state.Report.Repairs.
func (r *repairer) reports() (reports []state.RepairReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.obstacles)) {
		reports = append(reports, state.RepairReport{ID: id, Obstacle: r.obstacles[id]})
	}
	return reports
}
