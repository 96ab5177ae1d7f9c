package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/node/archive"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// handoverTimeout limits the switchover before a host shuts down. It does not include the primary's checkpoints.
	handoverTimeout = 2 * time.Minute
	// stopServerTimeout limits the shutdown of PgBouncer and PostgreSQL when they stop together with ramd.
	stopServerTimeout = 2 * time.Minute
	// handoverInterval is how often ramd checks whether its switchover has finished.
	handoverInterval = 50 * time.Millisecond
	// catchUpTimeout is how long a host's shutdown waits for a standby that lags, and catchUpInterval how often it repeats
	// its request for a switchover meanwhile.
	catchUpTimeout  = 30 * time.Second
	catchUpInterval = time.Second
)

// prepareHostShutdown moves the primary role to another node if possible, and makes PostgreSQL stop together with ramd.
// systemd would otherwise signal PostgreSQL only after the network is down, when standbys can no longer receive its last
// WAL. The membership must still be running, because it renews the lease and takes part in the switchover.
func (d *Daemon) prepareHostShutdown(ctx context.Context) {
	d.log.Info().Msg("the host is shutting down, or ram is being removed; PostgreSQL stops together with ramd")
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Checkpoints take as long as they make progress, so the service's timeout is extended repeatedly.
	extend := func() { d.opts.Service.ExtendTimeout(handoverTimeout + stopServerTimeout) }
	extend()
	go func() {
		for clock.Sleep(ctx, handoverTimeout/2) {
			extend()
		}
	}()
	d.stopPostgres.Store(true)
	name := d.start.Node.Name
	if liveness.HandsOverAtShutdown(d.record(), name) {
		if err := d.handOver(ctx); err != nil {
			d.log.Warn().Err(err).Msg("could not switch over before the host shuts down; stopping the primary anyway")
		}
	}
	// Without a leader the lease is about to expire, and only a shutdown checkpoint may outlast it.
	if m := d.membership.Load(); m != nil && d.record().Primary == name && d.hasLeader() {
		if err := m.local.checkpoint(ctx); err != nil {
			d.log.Warn().Err(err).Msg("could not perform a checkpoint before the shutdown, which may take longer")
		}
	}
	d.drainPoolers(ctx)
}

// archiveLastWAL archives the WAL of a primary that has stopped together with ramd. As in PostgreSQL, a failure is only
// a warning.
func (d *Daemon) archiveLastWAL(ctx context.Context, m *membership) {
	d.opts.Service.ExtendTimeout(2 * archive.FinalTimeout)
	if err := m.local.host.Archive.Finish(ctx); err != nil {
		d.log.Warn().Err(err).Msg("could not archive the last WAL; keep the data directory until a primary has archived it")
		d.setStopWarning("the archive, or a copy of it, may lack the last commits. Keep this node's data directory.\n" +
			"Unless another node takes over, remove the cause and start the cluster. " +
			"To stop it again, run ramctrl pause and begin with the primary.\nCause: " + err.Error())
	}
}

// drainPoolers lets the transactions of this node's pooled clients finish. Like handOver, it gives up without a leader
// on the primary, while the lease leaves time for a clean shutdown.
func (d *Daemon) drainPoolers(ctx context.Context) {
	m := d.membership.Load()
	if m == nil || m.local.host == nil { // a witness has no pooler
		return
	}
	if d.record().Primary == d.start.Node.Name {
		if !d.hasLeader() {
			return
		}
		timeouts := failoverTimeouts(d.start.Spec, m.store.Record())
		var stop func()
		ctx, stop = untilLeaderless(ctx, (timeouts.Lease-timeouts.Detect)/2, d.hasLeader)
		defer stop()
	}
	if err := m.local.pooler.Drain(ctx); err != nil {
		d.log.Warn().Err(err).Msg("could not drain the clients of PgBouncer; stopping it anyway")
	}
}

// handOver requests a switchover to the best standby, as ramctrl would, and waits until it has finished. It gives up
// if there is no leader, as when all hosts shut down together, while the lease leaves time for a clean shutdown.
func (d *Daemon) handOver(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(handoverTimeout, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	name, rec := d.start.Node.Name, d.record()
	// Without a leader the lease may expire. Half of its margin over failover.detect is left for the shutdown.
	ctx, stop := untilLeaderless(ctx, (rec.Spec.Failover.Lease.Std()-rec.Spec.Failover.Detect.Std())/2, d.hasLeader)
	defer stop()
	cluster, err := d.localClient("ramd")
	if err != nil {
		return err
	}
	// With the term, the request is rejected if another node has become the primary meanwhile.
	request := api.FailoverRequest{By: "the shutdown of the host of node " + name, Term: &rec.Term, ColdCache: true}
	begun, err := retryWhileLagging(ctx, func() (api.FailoverResponse, error) {
		return cluster.Failover(ctx, state.KindSwitchover, request)
	})
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	for clock.Sleep(ctx, handoverInterval) {
		if switchover.Preparing(d.record()) {
			timeout.Reset(handoverTimeout) // a preparation that stalls ends by itself
		}
		for _, o := range d.record().Operations {
			switch {
			case o.ID != begun.Operation || o.InProgress():
			case o.Outcome == state.OutcomeDone:
				return nil
			default:
				return fmt.Errorf("%s: %s", o.Title(), o.Message)
			}
		}
	}
	return fmt.Errorf("wait for operation %d: %w", begun.Operation, context.Cause(ctx))
}

// retryWhileLagging repeats the request for a switchover while it is rejected because the successor lags, for up to
// catchUpTimeout. The lag often ends within seconds, whereas other rejections need an operator and would only delay the
// shutdown. It returns the result of the last request.
func retryWhileLagging(
	ctx context.Context, request func() (api.FailoverResponse, error),
) (begun api.FailoverResponse, err error) {
	clock.PollFor(ctx, catchUpTimeout, catchUpInterval, func() bool {
		begun, err = request()
		return err == nil || api.CodeOf(err) != state.CodeReplicationLag
	})
	return begun, err
}

func (d *Daemon) hasLeader() bool {
	m := d.membership.Load()
	if m == nil {
		return false
	}
	_, _, known := m.raft.Leader()
	return known
}

var errLeaderless = errors.New("the cluster has no leader")

// untilLeaderless returns a context that is canceled with errLeaderless once hasLeader has been false for limit. The
// caller must call stop.
func untilLeaderless(
	ctx context.Context, limit time.Duration, hasLeader func() bool,
) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for seen := time.Now(); clock.Sleep(ctx, handoverInterval); {
			if hasLeader() {
				seen = time.Now()
			} else if time.Since(seen) >= limit {
				cancel(errLeaderless)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// readBootID returns an identifier of the host's current boot, or an empty string if it cannot be read. A reservation
// then ends only on request or when it expires. See boot_id in random(4), and starttime in proc_pid_stat(5).
func readBootID() string {
	kernel, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	id := strings.TrimSpace(string(kernel))

	// A host that is a container reboots without its kernel, but gets a new init process.
	process, err := procfs.NewProc(1)
	if err != nil {
		return id
	}
	stat, err := process.Stat()
	if err != nil {
		return id
	}
	return fmt.Sprintf("%s/%d", id, stat.Starttime)
}
