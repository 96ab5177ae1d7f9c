package localpg

import (
	"context"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

const syncNamesSetting = "synchronous_standby_names"

// syncNames is the last observed value of synchronous_standby_names.
type syncNames struct {
	observed bool
	value    string
	// effectiveLSN is zero until the value has been observed to be in effect.
	effectiveLSN pg.LSN
}

// syncNamesReader is instance.Replication.EffectiveSyncNames.
type syncNamesReader func(ctx context.Context, checkpoint bool) (names string, end pg.LSN, err error)

// syncWatcher detects when synchronous_standby_names takes effect. Only Observe and Execute call it.
type syncWatcher struct {
	log       zerolog.Logger
	syncNames syncNames
	// asyncStandby is set from the observation of a standby without that setting until prepareStandby has run.
	asyncStandby atomic.Bool
}

// resume must precede each observation. If the previous ramd left no assignment applied, it may have stopped between a
// reload and the checkpoint, so the server counts as having run without the setting.
func (w *syncWatcher) resume(appliedSerial uint64) {
	if !w.syncNames.observed && appliedSerial == 0 {
		w.syncNames.observed = true
		w.asyncStandby.Store(true)
	}
}

// prepareStandby makes the first commit after a promotion wait for standbys, if the assignment has
// synchronous_standby_names and the standby has run without it. The checkpointer determines whether commits wait, and a
// busy one reloads its configuration late. It does so before it serves a request for a checkpoint.
func (w *syncWatcher) prepareStandby(ctx context.Context, checkpoint func(context.Context) error, a state.Assignment) error {
	if !w.asyncStandby.Load() || a.Settings[syncNamesSetting] == "" {
		return nil
	}
	err := checkpoint(ctx)
	w.asyncStandby.Store(err != nil)
	return err
}

// syncEffectiveLSN returns the end of WAL at the time when a new session first showed the current
// synchronous_standby_names of a primary, or zero. By then every walsender uses that value, so commits beyond that
// position have waited for these standbys.
func (w *syncWatcher) syncEffectiveLSN(ctx context.Context, read syncNamesReader, server pg.Server) pg.LSN {
	names := server.Settings[syncNamesSetting]
	switch {
	case server.State == pg.ServerUnresponsive:
		// The server keeps its setting, so no checkpoint is needed when it responds again. A checkpoint would burden a
		// server that is already slow, and remove the WAL of the disk snapshot for which the server may have been frozen.
		w.syncNames.observed, w.syncNames.effectiveLSN = true, 0
		return 0
	case server.State != pg.ServerRunning:
		// A restarted server begins to wait for standbys again, as if it had had no setting before.
		w.asyncStandby.Store(false)
		w.syncNames = syncNames{observed: true}
		return 0
	case server.Recovery:
		// A standby that has received the setting remains marked until prepareStandby has run.
		if names == "" {
			w.asyncStandby.Store(true)
		}
		w.syncNames = syncNames{observed: true, value: names}
		return 0
	}
	w.asyncStandby.Store(false)
	return w.primaryEffectiveLSN(ctx, read, names)
}

// primaryEffectiveLSN implements syncEffectiveLSN for a running primary whose setting has the value names.
func (w *syncWatcher) primaryEffectiveLSN(ctx context.Context, read syncNamesReader, names string) pg.LSN {
	last := w.syncNames
	// This value is already known to be in effect, and the earliest such position remains valid.
	if last.value == names && last.effectiveLSN != 0 {
		return last.effectiveLSN
	}
	w.syncNames.observed = true
	// A change from no standbys to some is certain to be in effect only after a checkpoint, which read performs.
	hadNoStandbys := last.observed && last.value == ""
	shown, end, err := read(ctx, hadNoStandbys && names != "")
	if err != nil {
		w.log.Debug().Err(err).Msg("could not check whether synchronous_standby_names has taken effect; retrying")
		return 0
	}
	if shown != names || end == 0 {
		return 0 // the previous value remains stored, so that the next call repeats the whole check
	}
	w.syncNames.value, w.syncNames.effectiveLSN = names, end
	return end
}
