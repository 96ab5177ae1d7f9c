package daemon

import "context"

// leaveEndpoint hands a pooled endpoint to another node before this node's pooler stops. Like handOver, it gives up
// without a leader, while the lease leaves time for a clean shutdown.
func (d *Daemon) leaveEndpoint(ctx context.Context) {
	m := d.membership.Load()
	if m == nil || !d.hasLeader() {
		return
	}
	timeouts := failoverTimeouts(d.start.Spec, m.store.Record())
	ctx, stop := untilLeaderless(ctx, (timeouts.Lease-timeouts.Detect)/2, d.hasLeader)
	defer stop()
	if err := m.local.endpoint.Leave(ctx); err != nil {
		d.log.Warn().Err(err).Msg("could not hand over the endpoint; stopping its pooler anyway")
	}
}
