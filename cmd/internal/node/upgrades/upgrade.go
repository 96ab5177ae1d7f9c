package upgrades

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Upgrader does the work of a major upgrade on this host. Only the agent's goroutine calls Execute and Update; the
// other methods are safe for concurrent use.
type Upgrader struct {
	env     local.Environment
	server  *local.Server
	policy  *local.Policy
	latest  *local.Latest
	control *control.Controller
	// fetchBundle and reportNow are Config.FetchBundle and Config.ReportNow.
	fetchBundle func(ctx context.Context, node string, attempt uint64) (io.ReadCloser, error)
	reportNow   func()
	background  upgradeBackground
	repairer    repairer
	// drained are the logical slots whose consumers had confirmed all changes when this process last stopped the primary
	// for an upgrade. Only Execute uses it.
	drained []string
}

// Config is the argument of New. All fields are required.
type Config struct {
	Server  *local.Server
	Policy  *local.Policy
	Latest  *local.Latest
	Control *control.Controller
	// FetchBundle opens the stream on which another node calls ServeBundle. The stream ends when ctx is done.
	FetchBundle func(ctx context.Context, node string, attempt uint64) (io.ReadCloser, error)
	// ReportNow makes the agent send a report. It must not block.
	ReportNow func()
}

// New returns the Upgrader of the local server. Its background tasks end with the environment's lifetime.
func New(env local.Environment, c Config) *Upgrader {
	return &Upgrader{
		env: env, server: c.Server, policy: c.Policy, latest: c.Latest, control: c.Control,
		fetchBundle: c.FetchBundle, reportNow: c.ReportNow,
	}
}

// Execute executes an action of a major upgrade. inst uses the binaries that match the current data directory.
func (u *Upgrader) Execute(
	ctx context.Context, inst *instance.Instance, a state.Assignment, kind nodeplan.ActionKind,
) error {
	task, host := a.Upgrade(), upgrade.New(inst.Data)
	// A check or a rehearsal must not use the server or its files during these actions.
	if kind != nodeplan.ActCleanUpUpgrade {
		if err := u.background.stop(ctx); err != nil {
			return err
		}
	}
	switch kind {
	case nodeplan.ActStopForUpgrade:
		if err := u.stopServer(ctx, inst, task.Checkpoint); err != nil {
			return err
		}
		return host.RecordStop(ctx, task.Attempt)
	case nodeplan.ActUpgrade, nodeplan.ActLink:
		return u.convert(ctx, inst, a, kind)
	case nodeplan.ActRevertUpgrade:
		return host.Revert(ctx)
	case nodeplan.ActCleanUpUpgrade:
		return host.CleanUp()
	}
	// The remaining actions move the data directory away, so that the node can be cloned.
	if err := inst.History.ForgetTimelines(); err != nil {
		return err
	}
	if kind == nodeplan.ActSetAside {
		return host.SetAside(task.Attempt)
	}
	if task.Stage == state.UpgradeRevert {
		return host.Abandon(ctx, task.From.Version, fmt.Sprintf("the upgrade to PostgreSQL %d was rolled back", task.To.Version))
	}
	return host.Abandon(ctx, task.To.Version, state.UnprovenWAL)
}

// convert upgrades the data directory of a stopped primary or standby. The primary runs pg_upgrade (ActUpgrade). A
// standby combines hard links to its own relation files with the files that pg_upgrade has written on the primary
// (ActLink).
func (u *Upgrader) convert(
	ctx context.Context, inst *instance.Instance, a state.Assignment, kind nodeplan.ActionKind,
) error {
	task, host := a.Upgrade(), upgrade.New(inst.Data)
	binaries, err := u.findPrograms(a.Server, task.To, inst.SystemUser())
	if err = errors.Join(err, inst.History.ForgetTimelines()); err != nil {
		return errors.Join(err, host.Fail(err))
	}
	to, began := upgrade.Target{Binaries: binaries, Settings: task.Settings}, time.Now()
	if c := u.env.Record().Spec; c != nil {
		to.Databases = c.Databases
	}
	// Only the protected slots whose consumers have confirmed all changes are created again after the upgrade.
	to.Slots, u.drained = slices.DeleteFunc(u.drained, func(slot string) bool { return !a.Protects(slot) }), nil
	if kind == nodeplan.ActUpgrade {
		err = host.Convert(ctx, to)
	} else {
		open := func(ctx context.Context) (io.ReadCloser, error) { return u.fetchBundle(ctx, task.Source, task.Attempt) }
		err = host.Link(ctx, upgrade.LinkOptions{To: to, SystemID: task.To.ID, Open: open})
	}
	if err != nil {
		return err
	}
	u.env.Log.Info().Str("version", binaries.Version).Dur("took", time.Since(began)).
		Msg("upgraded the data directory")
	return nil
}

// findPrograms returns the binaries of a system. It returns an error if the host policy forbids them or they are not
// found.
func (u *Upgrader) findPrograms(server state.Server, system state.System, as sysuser.User) (program.Binaries, error) {
	server.Version, server.BinDir = system.Version, system.BinDir
	if err := u.policy.Check(server).Err(); err != nil {
		return program.Binaries{}, err
	}
	return program.Find(server.BinDir, server.Version, as)
}

const (
	// finalArchiveTimeout is how long a primary may archive after its shutdown checkpoint. finalSendTimeout is how much
	// longer it may send WAL to a standby that does not respond. No node accepts writes in the meantime.
	finalArchiveTimeout = 2 * time.Second
	finalSendTimeout    = 5 * time.Second
	// drainTimeout is how long logical consumers may take to confirm the last commit. Many confirm every ten seconds.
	drainTimeout = 15 * time.Second
	// replayStallTimeout is how long a standby's replay may stall before the last checkpoint.
	replayStallTimeout = 10 * time.Second
)

// stopServer shuts the server down cleanly. A standby first replays the record at checkpoint, unless that is zero.
func (u *Upgrader) stopServer(ctx context.Context, inst *instance.Instance, checkpoint pg.LSN) error {
	defer u.latest.SetStopping(false)
	server := u.latest.Observation().Server
	u.drained = nil
	if server.State != pg.ServerRunning || server.Recovery {
		awaitReplay(ctx, inst, checkpoint)
		u.latest.SetStopping(true)
		return u.control.StopWithoutReaders(ctx, inst)
	}
	ctx = agent.Committed(ctx)
	if len(server.LogicalSlots) > 0 && inst.Data.Major < pg.SlotUpgradeVersion {
		// pg_upgrade discards the slots of this version. They can be created again only if their consumers lack
		// nothing.
		var err error
		u.drained, err = inst.Replication.DrainConsumers(ctx, drainTimeout)
		if err != nil {
			u.env.Log.Warn().Err(err).Msg("the logical consumers may lack changes, so the upgrade will be rolled back")
		}
	}
	if err := inst.Replication.ShutDownForSwitchover(ctx, control.StopTimeout); err != nil {
		return err
	}
	exitsWithin := func(limit time.Duration) bool {
		select {
		case <-inst.Process.Exited():
			return true
		case <-time.After(limit):
			return false
		}
	}
	// PostgreSQL has switched to a new WAL segment. Give it time to archive the last segment of the old system.
	if guard.Postmaster(inst.DataDir()) != 0 && !exitsWithin(finalArchiveTimeout) {
		u.env.Log.Warn().
			Msg("PostgreSQL is slow to archive or to send its last WAL; the upgrade does not wait for the archive")
		u.latest.SetStopping(true)
		exitsWithin(finalSendTimeout)
	}
	return inst.Process.Stop(ctx, guard.Immediate, control.StopTimeout) // does not modify the control file
}

// awaitReplay waits until a standby has replayed the record at lsn, or its replay has stopped or stalled.
func awaitReplay(ctx context.Context, inst *instance.Instance, lsn pg.LSN) {
	var replayed pg.LSN
	for advanced := time.Now(); lsn != 0 && time.Since(advanced) < replayStallTimeout; {
		s, err := inst.Monitor.Probe(ctx, nil)
		isIdle := s.State == pg.ServerRunning && !s.Receiver.Streaming() && !s.Replaying()
		exhausted := isIdle && s.LSN <= lsn // the record will not arrive
		finished := s.State == pg.ServerStopped || s.ReplayLSN > lsn || exhausted
		if err == nil && finished {
			return
		}
		if s.ReplayLSN > replayed {
			replayed, advanced = s.ReplayLSN, time.Now()
		}
		_ = inst.Replication.UnblockReplay(ctx, true) // if this fails, the standby is cloned
		if !clock.Sleep(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// ServeBundle writes the bundle of an upgrade attempt to stream. The bundle holds the files with which a standby
// upgrades its data directory. If this node is still converting its data, ServeBundle first waits for the bundle. A
// failure is only logged, because the reader detects an incomplete bundle.
func (u *Upgrader) ServeBundle(ctx context.Context, stream io.ReadWriter, attempt uint64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // the standby sends nothing, so this detects that it has closed the stream
		_, _ = io.Copy(io.Discard, stream)
		cancel()
	}()
	if err := u.sendBundle(ctx, stream, attempt); err != nil && ctx.Err() == nil {
		u.env.Log.Warn().Err(err).Msg("could not send the files of the major upgrade to a standby")
	}
}

func (u *Upgrader) sendBundle(ctx context.Context, w io.Writer, attempt uint64) error {
	inst, err := u.server.Instance(ctx)
	if err != nil {
		return err
	}
	bundle, err := upgrade.New(inst.Data).OpenBundle(ctx, attempt)
	if err != nil {
		return err
	}
	defer bundle.Close()
	sent, err := io.Copy(w, bundle)
	if err != nil {
		return err
	}
	u.env.Log.Info().Int64("bytes", sent).Msg("sent the files of the major upgrade to a standby")
	return nil
}
