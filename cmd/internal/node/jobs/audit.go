package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/audit"
	"github.com/ramhq/ram/reconcile/state"
)

// The budget of a scheduled verification for the objects that it does not restore. Object stores charge for downloads.
const (
	turnBytes = 100 * pg.GB
	turnTime  = 30 * time.Minute
)

// readRetained reads the objects of all systems that a verification job selects, and adds that to its result. If suspect
// is not zero, that includes the WAL which a test restore replays from there.
func (r Runner) readRetained(
	ctx context.Context, job state.Job, repository *backup.Repository, suspect pg.LSN, result *state.JobResult,
	progress Progress,
) error {
	o := audit.Options{All: job.All, Node: r.env.Node, Workers: r.env.Workers()}
	o.Progress = func(done pg.Bytes) {
		progress("reading retained objects", done, 0)
		_ = r.pacer.Wait(ctx, 0) // the next read detects a cancellation
	}
	if job.Schedule != "" {
		o.Bytes = turnBytes
		o.Time = turnTime
	}
	if suspect != 0 {
		o.SuspectFrom = suspect
		o.SuspectTo = suspect + pg.LSN(maxReplay)
	}
	systems, err := repository.Systems(ctx)
	if err != nil {
		return err
	}
	var total audit.Result
	for _, system := range systems {
		found, err := audit.Run(ctx, system, o)
		if err != nil {
			return fmt.Errorf("the retained objects were not all read: %w", err)
		}
		total.Read += found.Read
		total.Retained += found.Retained
		total.KeyError = cmp.Or(total.KeyError, found.KeyError)
	}
	if !job.All && job.Schedule == "" {
		return nil
	}
	result.Text += fmt.Sprintf("; read %s of the %s that the repository retains", total.Read.Human(), total.Retained.Human())
	result.ReadAll = total.Read == total.Retained && r.env.Record().Format >= state.SurveyFormat
	if total.KeyError != nil {
		return fmt.Errorf("some of the retained WAL was not checked: %w", total.KeyError)
	}
	return nil
}

// addSurvey adds the state of the repository to the result of a verification, so that the cluster state has the damage when
// the job ends. If the job has read everything, any damage is an error.
func (r Runner) addSurvey(
	ctx context.Context, job state.Job, repository *backup.Repository, result *state.JobResult,
) (err error) {
	if !repository.ReadOnly() {
		if result.Catalog, err = repositories.CatalogOf(ctx, repository); err != nil {
			return err
		}
	}
	damage, err := confirmedDamage(func() ([]state.Damage, error) {
		uploads := r.env.Repositories.KnownUploads(ctx, job.Repository)
		found, err := r.env.Repositories.Survey(ctx, job.Repository, repository, uploads)
		return found.Damage, err
	})
	if err != nil {
		return err
	}
	if !repository.ReadOnly() {
		// Only the primary's survey requests a backup, because it always has the position of the uploads.
		result.Survey = &state.Survey{Damage: damage}
	}
	if len(damage) == 0 {
		return nil
	}
	err = fmt.Errorf("repository %s is damaged: %s; ramctrl backup list shows what can be restored", job.Repository,
		damage[0].Reason)
	if job.All {
		return err
	}
	// A job that has read only a part of the repository succeeds, with the damage as a warning.
	result.Warning = err.Error()
	return nil
}

// maxSurveys limits the surveys of one verification.
const maxSurveys = 10

// confirmedDamage repeats a survey until it finds no damage that the previous survey lacks, and returns that result.
//
// A survey can list a backup, and then miss its objects because retention has deleted both. The next survey does not list
// that backup, so only real damage is found twice.
func confirmedDamage(survey func() ([]state.Damage, error)) ([]state.Damage, error) {
	var previous []state.Damage
	isNew := func(d state.Damage) bool {
		return !slices.ContainsFunc(previous, func(p state.Damage) bool { return p.Object == d.Object })
	}
	for range maxSurveys {
		damage, err := survey()
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(damage, isNew) {
			return damage, nil
		}
		previous = damage
	}
	return nil, errors.New("the repository keeps losing objects, so its state is unknown: see ramctrl backup list")
}
