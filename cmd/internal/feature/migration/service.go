package migration

import (
	"context"
	"fmt"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/state"
)

// service shows and controls the migrations.
type service struct{ core operator.Core }

// Migrations implements api.MigrationService.
func (s service) Migrations(context.Context) ([]api.MigrationStatus, error) {
	rec, obs := s.core.Store.Record(), s.core.Leader.Observed()
	migrations := []api.MigrationStatus{}
	for _, m := range rec.Migrations {
		migrations = append(migrations, migrationStatus(rec, obs, m))
	}
	return migrations, nil
}

func migrationStatus(rec *state.Record, obs state.Observed, m state.Migration) api.MigrationStatus {
	report, reported := obs.MigrationReportOf(rec, m)
	status := api.MigrationStatus{
		Database: m.Database, Origin: fmt.Sprintf("%s:%d/%s", m.Origin.Host, m.Origin.PortOrDefault(), m.Origin.Database),
		Stage: m.Stage, Serving: m.Serving, Reverse: m.Origin.Reverses(), Serial: m.Serial, Comparison: m.Comparison,
		Reported: reported, Problem: report.Problem, Activity: report.Activity, Done: report.Done, Total: report.Total,
		Lag: report.Lag, RetainedWAL: report.RetainedWAL, WALLimit: m.Origin.WALLimit(), SchemaChanges: report.SchemaChanges,
	}
	if m.Stage.Stopped() {
		status.Stopped = migration.NotFollowing(m)
	}
	if op := migration.CutoverOf(rec, m); op != nil {
		status.Operation = op.ID
	}
	return status
}

// CompareMigration implements api.MigrationService.
func (s service) CompareMigration(ctx context.Context, r api.MigrationRequest) (api.MigrationStatus, error) {
	return s.change(ctx, r, func(rec *state.Record) (state.StateChange, error) { return migration.Compare(rec, r.Database) })
}

// RestartMigration implements api.MigrationService.
func (s service) RestartMigration(ctx context.Context, r api.MigrationRequest) (api.MigrationStatus, error) {
	return s.change(ctx, r, func(rec *state.Record) (state.StateChange, error) {
		return migration.Restart(rec, r.Database, operator.RequestedBy(ctx, r.By))
	})
}

// CutOver implements api.MigrationService. Like a switchover on request, it does not wait for a maintenance window.
func (s service) CutOver(ctx context.Context, r api.MigrationRequest) (api.MigrationStatus, error) {
	return s.change(ctx, r, func(rec *state.Record) (state.StateChange, error) {
		change, err := migration.Start(rec, migration.Params{
			Database: r.Database, To: r.To, SkipComparison: r.SkipComparison, AcceptSchema: r.AcceptSchema,
		})
		if err != nil {
			return change, err
		}
		change.Operation.Immediate = true
		return change, nil
	})
}

// change commits the change that decide returns, unless the request is a dry run.
func (s service) change(
	ctx context.Context, r api.MigrationRequest, decide func(*state.Record) (state.StateChange, error),
) (api.MigrationStatus, error) {
	rec, err := s.core.Change(ctx, r.By, r.DryRun, decide)
	if err != nil {
		return api.MigrationStatus{}, err
	}
	m, _ := rec.MigrationOf(r.Database)
	return migrationStatus(rec, s.core.Leader.Observed(), m), nil
}
