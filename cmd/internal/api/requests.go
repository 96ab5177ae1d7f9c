package api

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

func get[Out any](ctx context.Context, c *Client, path string) (Out, error) {
	return getQuery[Out](ctx, c, path, nil)
}

func getQuery[Out any](ctx context.Context, c *Client, path string, query url.Values) (out Out, err error) {
	err = c.do(ctx, call{method: http.MethodGet, path: path, query: query.Encode()}, &out)
	return out, err
}

func post[Out any](ctx context.Context, c *Client, path string, in any) (out Out, err error) {
	err = c.do(ctx, call{method: http.MethodPost, path: path, in: in}, &out)
	return out, err
}

// preflightTime is how long a server may wait for reconnecting standbys and check links before a switchover.
const preflightTime = 20 * time.Second

// planTime is how long a server may need to check a spec on the hosts.
const planTime = state.ComparisonTimeout + 35*time.Second

// awaitHosts sends a request for which the server checks a spec on the hosts. in may be nil.
func awaitHosts[Out any](ctx context.Context, c *Client, method, path string, in any) (out Out, err error) {
	err = c.do(ctx, call{method: method, path: path, in: in, wait: planTime}, &out)
	return out, err
}

// send is like post for a response without data.
func (c *Client) send(ctx context.Context, path string, in any) error {
	_, err := post[struct{}](ctx, c, path, in)
	return err
}

// Status returns the state of the cluster.
func (c *Client) Status(ctx context.Context) (status.Status, error) {
	return get[status.Status](ctx, c, "/status")
}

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
			r.err = c.try(ctx, addr, call{method: http.MethodGet, path: "/status"}, nil, &r.status)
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

// Nodes returns the detailed state of each node.
func (c *Client) Nodes(ctx context.Context) ([]NodeInfo, error) {
	return get[[]NodeInfo](ctx, c, "/nodes")
}

// Overview returns the content of the live page. zone is the time zone in minutes east of UTC.
func (c *Client) Overview(ctx context.Context, zone int) (Overview, error) {
	return getQuery[Overview](ctx, c, "/overview", url.Values{"zone": {strconv.Itoa(zone)}})
}

// Preview describes the effect of an action without performing it.
func (c *Client) Preview(ctx context.Context, action Action, node string) (PreviewResponse, error) {
	return getQuery[PreviewResponse](ctx, c, "/preview/"+url.PathEscape(string(action)), url.Values{"node": {node}})
}

// ClusterHealth returns the health of the cluster.
func (c *Client) ClusterHealth(ctx context.Context) (ClusterHealth, error) {
	return get[ClusterHealth](ctx, c, "/cluster/health")
}

// RamdHealth returns the health of the ramd that responds.
func (c *Client) RamdHealth(ctx context.Context) (RamdHealth, error) {
	return get[RamdHealth](ctx, c, "/health")
}

// NodeHealth returns the health of PostgreSQL on the node that responds.
func (c *Client) NodeHealth(ctx context.Context) (NodeHealth, error) {
	return get[NodeHealth](ctx, c, "/node/health")
}

// Replication returns the replication status of the standbys and slots.
func (c *Client) Replication(ctx context.Context) (status.Replication, error) {
	return get[status.Replication](ctx, c, "/replication/status")
}

// StopReplication stops replication to a standby until StartReplication is called.
func (c *Client) StopReplication(ctx context.Context, request ReplicationRequest) error {
	return c.send(ctx, "/replication/stop", request)
}

// StartReplication resumes replication to a standby.
func (c *Client) StartReplication(ctx context.Context, request ReplicationRequest) error {
	return c.send(ctx, "/replication/start", request)
}

// ResetSlot resets a logical slot that is lost. It returns before a declared slot has been created again.
func (c *Client) ResetSlot(ctx context.Context, request ResetSlotRequest) error {
	return c.send(ctx, "/replication/reset", request)
}

// AddNode adds a node to the spec and applies it.
func (c *Client) AddNode(ctx context.Context, request AddNodeRequest) (NodesChanged, error) {
	return post[NodesChanged](ctx, c, "/cluster/add-node", request)
}

// RemoveNode removes a node from the spec and applies it.
func (c *Client) RemoveNode(ctx context.Context, request RemoveNodeRequest) (NodesChanged, error) {
	return post[NodesChanged](ctx, c, "/cluster/remove-node", request)
}

// LatestEvents returns the last limit events, oldest first.
func (c *Client) LatestEvents(ctx context.Context, limit int) (EventsResponse, error) {
	return getQuery[EventsResponse](ctx, c, "/events", url.Values{"limit": {strconv.Itoa(limit)}})
}

// EventsAfter returns at most limit events whose numbers are greater than after. If there are none, the server blocks
// until an event occurs or the duration wait has passed.
func (c *Client) EventsAfter(ctx context.Context, after uint64, limit int, wait time.Duration) (out EventsResponse, err error) {
	query := url.Values{"after": {strconv.FormatUint(after, 10)}, "limit": {strconv.Itoa(limit)}, "wait": {wait.String()}}
	err = c.do(ctx, call{method: http.MethodGet, path: "/events", query: query.Encode(), wait: wait}, &out)
	return out, err
}

// Info returns the state of the ramd that responds.
func (c *Client) Info(ctx context.Context) (Info, error) {
	return get[Info](ctx, c, "/info")
}

// SetLogLevel sets the log level of one ramd or of all.
func (c *Client) SetLogLevel(ctx context.Context, request LogLevelRequest) (LogLevelResponse, error) {
	return post[LogLevelResponse](ctx, c, "/log-level", request)
}

// Stop stops the ramd that receives the request.
func (c *Client) Stop(ctx context.Context, request StopRequest) error {
	return c.send(ctx, "/stop", request)
}

// Spec returns the current spec.
func (c *Client) Spec(ctx context.Context) (SpecResponse, error) {
	return get[SpecResponse](ctx, c, "/spec")
}

// History returns the accepted revisions, oldest first, without their specs.
func (c *Client) History(ctx context.Context) ([]state.Revision, error) {
	return get[[]state.Revision](ctx, c, "/history")
}

// Revision returns one accepted revision with its spec.
func (c *Client) Revision(ctx context.Context, number uint64) (state.Revision, error) {
	return get[state.Revision](ctx, c, fmt.Sprintf("/history/%d", number))
}

// Plan returns the plan for a spec without applying it.
func (c *Client) Plan(ctx context.Context, request PlanRequest) (PlanResponse, error) {
	return awaitHosts[PlanResponse](ctx, c, http.MethodPost, "/plan", request)
}

// Apply starts applying a spec. The error matches ErrStalePlan if the cluster has changed since request.Base, and
// ErrConflict if the spec or its plan is rejected.
func (c *Client) Apply(ctx context.Context, request ApplyRequest) (ApplyResponse, error) {
	return awaitHosts[ApplyResponse](ctx, c, http.MethodPost, "/apply", request)
}

// Observed returns all inputs of the planner.
func (c *Client) Observed(ctx context.Context) (ObservedFile, error) {
	return get[ObservedFile](ctx, c, "/observed")
}

// Credentials returns the superuser's name and password, which is a secret.
func (c *Client) Credentials(ctx context.Context) (Credentials, error) {
	return get[Credentials](ctx, c, "/credentials")
}

// Tokens lists the tokens, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]TokenInfo, error) {
	return get[[]TokenInfo](ctx, c, "/tokens")
}

// CreateToken creates a token with a role.
func (c *Client) CreateToken(ctx context.Context, request CreateTokenRequest) (TokenResponse, error) {
	return post[TokenResponse](ctx, c, "/tokens/create", request)
}

// RotateToken replaces a token.
func (c *Client) RotateToken(ctx context.Context, request RotateTokenRequest) (TokenResponse, error) {
	return post[TokenResponse](ctx, c, "/tokens/rotate", request)
}

// RevokeToken revokes a token.
func (c *Client) RevokeToken(ctx context.Context, request RevokeTokenRequest) error {
	return c.send(ctx, "/tokens/revoke", request)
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
	return getQuery[AuditResponse](ctx, c, "/audit", query)
}

// Runs returns the latest runs, oldest first.
func (c *Client) Runs(ctx context.Context) ([]state.Run, error) {
	return get[[]state.Run](ctx, c, "/runs")
}

// Run returns one run with its progress.
func (c *Client) Run(ctx context.Context, id uint64) (RunResponse, error) {
	return get[RunResponse](ctx, c, fmt.Sprintf("/runs/%d", id))
}

// Restart restarts PostgreSQL on nodes, one at a time.
func (c *Client) Restart(ctx context.Context, request NodesRequest) (RunStarted, error) {
	return post[RunStarted](ctx, c, "/restart", request)
}

// Reload reloads PostgreSQL's configuration on nodes.
func (c *Client) Reload(ctx context.Context, request NodesRequest) (RunStarted, error) {
	return post[RunStarted](ctx, c, "/reload", request)
}

// Reinit re-clones a standby.
func (c *Client) Reinit(ctx context.Context, request NodesRequest) (out RunStarted, err error) {
	// The leader may wait for a deletion of backups, and then checks the backup.
	err = c.do(ctx, call{method: http.MethodPost, path: "/reinit", in: request, wait: 10 * time.Second}, &out)
	return out, err
}

// RotateSecrets starts rotating the cluster's tokens and passwords.
func (c *Client) RotateSecrets(ctx context.Context, request RotateSecretsRequest) (RotationStarted, error) {
	return post[RotationStarted](ctx, c, "/secrets/rotate", request)
}

// Clean deletes unused files that a node has retained.
func (c *Client) Clean(ctx context.Context, request CleanRequest) (CleanResponse, error) {
	return post[CleanResponse](ctx, c, "/clean", request)
}

// Pause suspends automatic cluster management until Resume is called.
func (c *Client) Pause(ctx context.Context, request PauseRequest) error {
	return c.send(ctx, "/pause", request)
}

// Resume ends a pause.
func (c *Client) Resume(ctx context.Context, request ResumeRequest) error {
	return c.send(ctx, "/resume", request)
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
	preflight := call{method: http.MethodGet, path: "/preflight/" + string(cause), query: query.Encode(), wait: preflightTime}
	var out dryrun.Preview
	err := c.do(ctx, preflight, &out)
	return out, err
}

// Failover begins a failover or a switchover.
func (c *Client) Failover(ctx context.Context, cause state.FailoverKind, request FailoverRequest) (out FailoverResponse, err error) {
	begin := call{method: http.MethodPost, path: "/" + string(cause), in: request}
	if cause == state.KindSwitchover {
		begin.wait = preflightTime // the leader repeats those checks
	}
	err = c.do(ctx, begin, &out)
	return out, err
}

// TakeOver begins or previews a takeover by the site of the ramd that responds.
func (c *Client) TakeOver(ctx context.Context, request TakeoverRequest) (TakeoverResponse, error) {
	return post[TakeoverResponse](ctx, c, "/takeover", request)
}

// CancelSwitchover cancels the scheduled switchover.
func (c *Client) CancelSwitchover(ctx context.Context, request CancelSwitchoverRequest) (CancelSwitchoverResponse, error) {
	return post[CancelSwitchoverResponse](ctx, c, "/switchover/cancel", request)
}

// Decision explains the choice of a primary in the given event. Event zero selects the latest choice, or the one in
// progress.
func (c *Client) Decision(ctx context.Context, event uint64) (DecisionResponse, error) {
	which := latestDecision
	if event > 0 {
		which = strconv.FormatUint(event, 10)
	}
	return get[DecisionResponse](ctx, c, "/decisions/"+which)
}

// Backups lists the backups in a repository. An empty name means all repositories in the spec.
func (c *Client) Backups(ctx context.Context, repository string) ([]BackupInfo, error) {
	return getQuery[[]BackupInfo](ctx, c, "/backups", url.Values{"repository": {repository}})
}

// Backup returns one backup in detail. The id may be "latest".
func (c *Client) Backup(ctx context.Context, repository, id string) (out BackupDetail, err error) {
	// The server lists the WAL since the backup, as for a restore.
	show := call{method: http.MethodGet, path: "/backups/" + url.PathEscape(id), wait: time.Minute}
	show.query = url.Values{"repository": {repository}}.Encode()
	err = c.do(ctx, show, &out)
	return out, err
}

// CreateBackup starts a backup.
func (c *Client) CreateBackup(ctx context.Context, r CreateBackupRequest) (OperationResponse, error) {
	return post[OperationResponse](ctx, c, "/backup", r)
}

// VerifyBackup starts the verification of a backup.
func (c *Client) VerifyBackup(ctx context.Context, r VerifyBackupRequest) (OperationResponse, error) {
	return post[OperationResponse](ctx, c, "/backup/verify", r)
}

// DeleteBackups starts the deletion of backups.
func (c *Client) DeleteBackups(ctx context.Context, r DeleteBackupsRequest) (OperationResponse, error) {
	return post[OperationResponse](ctx, c, "/backup/delete", r)
}

// KeepBackup starts a job that sets or clears the time until which a backup is kept.
func (c *Client) KeepBackup(ctx context.Context, r KeepBackupRequest) (OperationResponse, error) {
	return post[OperationResponse](ctx, c, "/backup/keep", r)
}

// Retention returns the decisions of the retention policy, oldest backup first.
func (c *Client) Retention(ctx context.Context, r RetentionRequest) ([]RetainedBackup, error) {
	return post[[]RetainedBackup](ctx, c, "/backup/retention", r)
}

// RestorePoint starts a job that creates a named restore point.
func (c *Client) RestorePoint(ctx context.Context, r RestorePointRequest) (OperationResponse, error) {
	return post[OperationResponse](ctx, c, "/backup/point", r)
}

// MoveRestore changes the target of the held restore.
func (c *Client) MoveRestore(ctx context.Context, r MoveRestoreRequest) (out RestoreResponse, err error) {
	err = c.do(ctx, call{method: http.MethodPost, path: "/backup/restore/move", in: r, wait: time.Minute}, &out)
	return out, err
}

// CommitRestore completes the held restore or, in a dry run, returns its remaining steps.
func (c *Client) CommitRestore(ctx context.Context, r CommitRestoreRequest) (out RestoreResponse, err error) {
	err = c.do(ctx, call{method: http.MethodPost, path: "/backup/restore/commit", in: r, wait: time.Minute}, &out)
	return out, err
}

// Restore starts a restore of the whole cluster or, in a dry run, returns its plan.
func (c *Client) Restore(ctx context.Context, r RestoreRequest) (out RestoreResponse, err error) {
	// The leader reads the archived WAL before it responds.
	err = c.do(ctx, call{method: http.MethodPost, path: "/backup/restore", in: r, wait: time.Minute}, &out)
	return out, err
}

// ClaimRepository claims a repository for this cluster.
func (c *Client) ClaimRepository(ctx context.Context, r ClaimRepositoryRequest) (out ClaimRepositoryResponse, err error) {
	// The primary first compares its WAL with the archive, for up to a minute.
	err = c.do(ctx, call{method: http.MethodPost, path: "/backup/takeover", in: r, wait: time.Minute}, &out)
	return out, err
}

// Drift returns the manual changes that are in effect or were recently reverted.
func (c *Client) Drift(ctx context.Context) (DriftResponse, error) {
	return awaitHosts[DriftResponse](ctx, c, http.MethodGet, "/drift", nil)
}
