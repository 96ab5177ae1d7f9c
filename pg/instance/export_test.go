package instance

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

func (i *Instance) Horizon(ctx context.Context, minAge int64) (h *pg.Horizon, err error) {
	err = i.Sessions.withSession(ctx, func(conn *pgx.Conn) error {
		h, err = i.Monitor.horizon(ctx, conn, minAge)
		return err
	})
	return h, err
}

// WALReaders is the state of a standby's processes that read WAL.
type WALReaders struct {
	Receiver int
	Event    string
	Blocked  bool
}

func (i *Instance) ReadWALReaders(ctx context.Context) (state WALReaders, err error) {
	err = i.Sessions.withSession(ctx, func(conn *pgx.Conn) error {
		r, err := readWALReaders(ctx, conn)
		state = WALReaders{Receiver: r.receiver, Event: r.event, Blocked: r.blocked()}
		return err
	})
	return state, err
}

func (i *Instance) Guard() *guard.Client { return i.Process.runningGuard() }

// BlockProbes blocks all probes until the returned function is called.
func (i *Instance) BlockProbes() (unblock func()) {
	i.Sessions.cached.busy <- struct{}{}
	return i.Sessions.cached.unlock
}

// ForgetSettings makes the next probe read the settings again.
func (i *Instance) ForgetSettings() { i.Sessions.cached.slow.settingsDue = time.Time{} }

func (i *Instance) ProbeStopped(ctx context.Context) (pg.Server, error) {
	return i.Monitor.probeStopped(ctx)
}

func (i *Instance) ClassifyFailure(ctx context.Context, failure error) (pg.ServerState, error) {
	return i.Monitor.classifyFailure(ctx, failure)
}

func (i *Instance) PostmasterPID() pg.PostmasterPID { return i.readPostmasterPID() }

func (i *Instance) ServerSocket() string { return i.dir.State.SocketPath(i.cfg.Port) }

// BlocksReplay reports whether a startup process with the given wait event waits for a client session.
func BlocksReplay(eventType, event string) bool {
	return startupSample{eventType: eventType, event: event}.blocked()
}

// ReplayWaitOf classifies a startup process with the given wait event and state in /proc/PID/stat.
func ReplayWaitOf(eventType, event, state string, major int) pg.ReplayWait {
	return startupSample{eventType: eventType, event: event}.wait(state, major)
}

// AgeWrites makes the last activity that WriteProbe has seen old enough for an idle server.
func (i *Instance) AgeWrites() { i.Monitor.writeActivity.Load().activeAt = time.Now().Add(-idleAfter) }

// Exit returns how the server last exited, according to its guard or the guard's exit file. It returns guard.ErrLost if
// the guard was killed, and fs.ErrNotExist if no exit is recorded.
func (p *Process) Exit() (guard.Exit, error) {
	if client := p.knownGuard(); client != nil && isDone(client) {
		return client.Exit()
	}
	return guard.ReadExit(p.exitFile())
}

// DropConflictSlotAs performs the step of Start for pg.ConflictSlot as if the server had another major version.
func (i *Instance) DropConflictSlotAs(major int) error {
	cfg := i.cfg
	cfg.Major = major
	return assemble(cfg, i.dir.Runner).Process.dropConflictSlot()
}
