package api

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// StatusWithQuorum queries all addresses concurrently, because the node that responded last may be partitioned. It
// returns the first status that reports a quorum, and sends later requests to that node first. It returns false if no
// node reports a quorum before ctx is done.
func (c *Client) StatusWithQuorum(ctx context.Context) (s status.Status, ok bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		at     int
		status status.Status
		err    error
	}
	responses := make(chan result, len(c.addrs))
	for at, addr := range c.addrs {
		go func() {
			r := result{at: at}
			r.err = c.try(ctx, addr, StatusRoute.route.request(), nil, &r.status)
			responses <- r
		}()
	}
	for range c.addrs {
		if r := <-responses; r.err == nil && r.status.Raft.HasQuorum {
			c.prefer(r.at)
			return r.status, true
		}
	}
	return s, false
}

// Overview returns the content of the live page. zone is the time zone in minutes east of UTC.
func (c *Client) Overview(ctx context.Context, zone int) (Overview, error) {
	return overviewRoute.call(ctx, c, url.Values{"zone": {strconv.Itoa(zone)}})
}

// Preview describes the effect of an action without performing it.
func (c *Client) Preview(ctx context.Context, action Action, node string) (PreviewResponse, error) {
	return previewRoute.call(ctx, c, url.Values{"node": {node}}, url.PathEscape(string(action)))
}

// LatestEvents returns the last limit events, oldest first.
func (c *Client) LatestEvents(ctx context.Context, limit int) (EventsResponse, error) {
	return eventsRoute.call(ctx, c, url.Values{"limit": {strconv.Itoa(limit)}})
}

// EventsAfter returns at most limit events whose numbers are greater than after. If there are none, the server blocks
// until an event occurs or the duration wait has passed.
func (c *Client) EventsAfter(ctx context.Context, after uint64, limit int, wait time.Duration) (EventsResponse, error) {
	query := url.Values{"after": {strconv.FormatUint(after, 10)}, "limit": {strconv.Itoa(limit)}, "wait": {wait.String()}}
	longPoll := eventsRoute
	longPoll.route.wait = wait
	return longPoll.call(ctx, c, query)
}

// AuditLog returns the merged audit logs of the nodes.
func (c *Client) AuditLog(ctx context.Context, request AuditRequest) (AuditResponse, error) {
	query := url.Values{"limit": {strconv.Itoa(request.Limit)}}
	if request.Node != "" {
		query.Set("node", request.Node)
	}
	if !request.Since.IsZero() {
		query.Set("since", request.Since.UTC().Format(time.RFC3339Nano))
	}
	for node, after := range request.After {
		query.Add("latest", node+"="+after.UTC().Format(time.RFC3339Nano))
	}
	return auditRoute.call(ctx, c, query)
}

// Preflight is a dry run of Failover.
func (c *Client) Preflight(ctx context.Context, cause state.FailoverKind, request FailoverRequest) (dryrun.Preview, error) {
	query := url.Values{"to": {request.To}, "accept_data_loss": {strconv.FormatBool(request.AcceptLoss)}}
	if request.OldPrimaryStopped {
		query.Set("old_primary_stopped", "true")
	}
	if request.Site != "" {
		query.Set("site", request.Site)
	}
	if request.Force {
		query.Set("force", "true")
	}
	if !request.At.IsZero() {
		query.Set("at", request.At.UTC().Format(time.RFC3339))
	}
	return preflightRoute.call(ctx, c, query, string(cause))
}

// Failover begins a failover or a switchover.
func (c *Client) Failover(ctx context.Context, cause state.FailoverKind, request FailoverRequest) (FailoverResponse, error) {
	if cause == state.KindSwitchover {
		return switchoverRoute.Call(ctx, c, request)
	}
	return failoverRoute.Call(ctx, c, request)
}

// Decision explains the choice of a primary in the given event. Event zero selects the latest choice, or the one in
// progress.
func (c *Client) Decision(ctx context.Context, event uint64) (DecisionResponse, error) {
	which := latestDecision
	if event > 0 {
		which = strconv.FormatUint(event, 10)
	}
	return decisionRoute.call(ctx, c, nil, which)
}

// Backups lists the backups in a repository. An empty name means all repositories in the spec.
func (c *Client) Backups(ctx context.Context, repository string) ([]BackupInfo, error) {
	return backupsRoute.call(ctx, c, url.Values{"repository": {repository}})
}

// Restorable returns the periods that can be restored from a repository. An empty name means all repositories.
func (c *Client) Restorable(ctx context.Context, repository string) (Restorable, error) {
	return restorableRoute.call(ctx, c, url.Values{"repository": {repository}})
}

// Backup returns one backup in detail. The id may be "latest".
func (c *Client) Backup(ctx context.Context, repository, id string) (BackupDetail, error) {
	return backupRoute.call(ctx, c, url.Values{"repository": {repository}}, url.PathEscape(id))
}
