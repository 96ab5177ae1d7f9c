package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// CheckConfig checks that the running server has accepted the files of an assignment, which it has reloaded. It puts the
// last working values back in place of those that the server rejects, and records that for the report. It returns an
// error if the check or that repair fails, and must succeed before the assignment counts as applied.
func (c *Controller) CheckConfig(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	accepted, err := c.revertErrors(ctx, inst, a)
	if err != nil || !accepted {
		return err
	}
	s := c.Settings.Saved()
	// The accepted values are saved as those to which a later error reverts.
	loaded := pgconf.ReloadableOf(s.RejectedReload.Effective(a))
	obsolete := s.RejectedReload != nil && !s.RejectedReload.AppliesTo(a)
	if obsolete {
		s.RejectedReload = nil
	}
	if obsolete || !maps.Equal(s.LastLoaded, loaded) {
		s.LastLoaded = loaded
		c.Settings.save(s)
	}
	return nil
}

// ReloadConfig makes the server load its configuration files. It reverts an error that keeps the server from loading
// any parameter.
func (c *Controller) ReloadConfig(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	err := c.reload(ctx, inst, a)
	// The search for errors needs a server that accepts ramd's queries.
	if err != nil && c.latest.Observation().Refusal == "" {
		if _, revertErr := c.revertErrors(ctx, inst, a); revertErr != nil {
			return errors.Join(err, revertErr)
		}
	}
	return err
}

// maxReverts limits the rewrites of the files. An error in one place can hide those in another.
const maxReverts = 4

// revertErrors rewrites the files until the server accepts them, or no working value is known. Invalid lines that were
// added manually are removed first, like those that ramd can recognize itself. accepted is false without an error if
// invalid lines remain that no rewrite can replace.
func (c *Controller) revertErrors(ctx context.Context, inst *instance.Instance, a state.Assignment) (accepted bool, err error) {
	for range maxReverts {
		errs, err := configErrors(ctx, inst)
		if err != nil || len(errs) == 0 {
			return err == nil, err
		}
		files, err := inst.Data.Conf.Read()
		if err != nil {
			return false, err
		}
		host, reason := c.ConfigPaths(inst, a, c.latest.Observation()), pgconf.DescribeErrors(files, errs)
		host.Found = pgconf.WithoutErrors(files, errs)
		if pgconf.FilesFor(a, host) == files { // the errors are in the assigned lines
			s := c.Settings.Saved()
			s.RejectedReload = s.RejectedReload.With(a, s.LastLoaded, errs, reason)
			c.Settings.save(s)
			host.RejectedReload = s.RejectedReload
			if pgconf.FilesFor(a, host) == files {
				return false, nil
			}
		}
		c.env.Log.Error().Str("reason", reason).Msg("PostgreSQL rejects a part of its configuration; reverting that part")
		if err := inst.Data.Conf.Write(pgconf.FilesFor(a, host)); err != nil {
			return false, err
		}
		if err := inst.Process.Reload(); err != nil {
			return false, err
		}
	}
	return false, fmt.Errorf("PostgreSQL keeps rejecting its configuration files: see %s", inst.LogFile())
}

// configErrors allows for more time than a probe, because PostgreSQL resolves the names of RADIUS servers.
func configErrors(ctx context.Context, inst *instance.Instance) ([]pg.ConfigError, error) {
	ctx, cancel := context.WithTimeout(ctx, dryRunTimeout)
	defer cancel()
	return inst.Monitor.ConfigErrors(ctx)
}

// retryRejectedReload makes a new assignment try the rejected values again, because the host may have been repaired. It
// does nothing while the server is stopped or takes part in a failover.
func (st *StartSettingsStore) retryRejectedReload(a state.Assignment, server pg.Server) {
	mayBePromoted := server.Recovery && !server.Receiver.Streaming()
	works := server.State == pg.ServerRunning && !a.Detached() && !mayBePromoted
	s := st.Saved()
	rejectedForOtherSerial := s.RejectedReload != nil && s.RejectedReload.Serial != a.Serial
	if works && rejectedForOtherSerial {
		s.RejectedReload = nil
		st.save(s)
	}
}

// startOrRevertReloadable calls start. If the server rejects a line that a reload would have applied, for example
// because it was down during the rollout, start is called again with the last working values.
//
// Only a start can check the authentication files, and its log may not show the result. They therefore count as the cause
// if the server starts without their change.
func (c *Controller) startOrRevertReloadable(
	ctx context.Context, inst *instance.Instance, a state.Assignment, start func() error,
) error {
	failure := start()
	if c.suspectedReload(a, failure) != nil && failedStart(failure).Reason == nil {
		failure = start() // the postmaster may have been killed
	}
	suspected := c.suspectedReload(a, failure)
	if suspected == nil {
		return failure
	}
	writeWithout := func(rejected *pgconf.RejectedReload) error {
		s := c.Settings.Saved()
		s.RejectedReload = rejected
		c.Settings.save(s)
		return c.WriteConfig(ctx, inst, a)
	}
	before := c.Settings.Saved().RejectedReload
	c.env.Log.Error().Err(failure).Msg("PostgreSQL does not start; starting it with the configuration that last worked")
	if err := writeWithout(suspected); err != nil {
		return errors.Join(failure, err)
	}
	err := start()
	isUnproven := err != nil && !errors.Is(err, instance.ErrStillStarting) && failedStart(failure).Parameter == ""
	if isUnproven {
		return errors.Join(err, writeWithout(before))
	}
	return err
}

// suspectedReload returns the rejection that may repair a failed start, or nil if there is none. It adds the parameter that
// the error names, or else the authentication files.
func (c *Controller) suspectedReload(a state.Assignment, failure error) *pgconf.RejectedReload {
	startErr := failedStart(failure)
	if startErr == nil {
		return nil
	}
	if hasOtherCause := startErr.Reason != nil && !errors.Is(startErr.Reason, serverlog.ErrConfiguration); hasOtherCause {
		return nil
	}
	cause := pg.ConfigError{Parameter: strings.ToLower(startErr.Parameter)}
	if cause.Parameter == "" {
		cause.File = pg.HBAFile
	}
	s := c.Settings.Saved()
	suspected := s.RejectedReload.With(a, s.LastLoaded, []pg.ConfigError{cause}, failure.Error())
	// A retry is pointless if nothing new was rejected, or if no different value is known to work.
	if suspected == s.RejectedReload || len(suspected.Report(a).Names) == 0 {
		return nil
	}
	return suspected
}

// save is setStartSettings for a change that must take effect even if the disk is full.
func (st *StartSettingsStore) save(s StartSettings) {
	if err := st.setStartSettings(s); err != nil {
		st.env.Log.Warn().Err(err).
			Msg("could not record which configuration PostgreSQL has accepted; after its own restart, ramd may be " +
				"unable to revert to it")
	}
}
