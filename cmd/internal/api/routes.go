package api

import (
	"net/http"
	"reflect"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// The roles that a token can have.
const (
	Viewer   = access.Viewer
	Operator = access.Operator
	Admin    = access.Admin

	// Public marks requests that need no token, such as health checks.
	Public = access.Role("")
)

// ServedBy identifies the node that handles a request. A client can send the request to any node.
type ServedBy string

const (
	// Leader: other nodes forward the request. Without a leader it fails with status 503.
	Leader ServedBy = "leader"
	// PreferLeader is like Leader, except that the receiving node responds from its local state if there is no leader.
	// PostgreSQL keeps running in that case, and clients still have to find it.
	PreferLeader ServedBy = "leader if there is one"
	// ThisNode: the request is about the node that receives it.
	ThisNode ServedBy = "this node"
)

// Route is one endpoint of the API.
type Route struct {
	// Method is GET if the request changes nothing and needs no body, and POST otherwise.
	Method string
	// Path follows Prefix. It is a pattern of http.ServeMux.
	Path     string
	Role     access.Role // minimum role
	ServedBy ServedBy
	binding
	// Summary is a one-sentence description for the reference (README.md) and the audit log.
	Summary string
}

// Routes lists the endpoints for operators. The server's handler, the client, the audit log and README.md use this
// table. The endpoints for load balancers are in package httpapi.
//
// A route that is not internal is stable: see examples/guides/stability.md. So are the fields of its types in this
// package, unless they have the tag api:"internal". CONTRIBUTING.md has the checklist for a new route.
var Routes = []Route{
	{
		"GET", "/status", Viewer, PreferLeader, read(StatusService.Status),
		"Return the state of the cluster and of its nodes.",
	},
	{"GET", "/nodes", Viewer, Leader, read(StatusService.Nodes), "List the nodes."},
	{
		"GET", "/barrier", Viewer, Leader, read(StatusService.Barrier).internal(),
		"Wait up to 5 seconds for new observations of all nodes, so that later requests reflect a manual change.",
	},
	{
		"GET", "/overview", Viewer, PreferLeader, query(overview, "zone").internal(),
		"Return the content of the live page.",
	},
	{
		"GET", "/preview/{action}", Viewer, Leader, query(preview, "node").internal(),
		"Preview a switchover, restart, pause, resume or backup.",
	},
	{
		"GET", EventsPath, Viewer, Leader, query(events, "after", "limit", "wait"),
		"List the latest events, wait for new ones, or stream them (Accept: text/event-stream).",
	},
	{
		"GET", "/info", Viewer, ThisNode, read(DaemonService.Info),
		"Return the version, process and state of the ramd that receives the request.",
	},
	{
		"POST", "/log-level", Operator, ThisNode, body(LogService.SetLogLevel).idempotent().internal(),
		"Set the log level of one ramd or of all, until it is restarted.",
	},
	{"GET", "/cluster/health", Viewer, PreferLeader, read(clusterHealth), "Check the health of the cluster and list its problems."},
	{"POST", "/cluster/add-node", Admin, Leader, body(NodeService.AddNode), "Add a node to the spec and apply it."},
	{
		"POST", "/cluster/remove-node", Admin, Leader,
		query(removeNode, "node_id").withBody(reflect.TypeFor[RemoveNodeRequest]()),
		"Remove a node from the spec and apply it.",
	},
	{
		"GET", "/replication/status", Viewer, Leader, read(StatusService.Replication),
		"Return the WAL positions of the standbys and the WAL retained by slots.",
	},
	{
		"POST", "/replication/stop", Operator, Leader, command(setReplication(true)).idempotent(),
		"Stop replication to a standby until it is started again.",
	},
	{"POST", "/replication/start", Operator, Leader, command(setReplication(false)).idempotent(), "Resume replication to a standby."},
	{"POST", "/replication/reset", Admin, Leader, command(NodeService.ResetSlot), "Reset a logical slot that is lost."},
	{
		"GET", "/health", Public, ThisNode, read(HealthService.RamdHealth),
		"Check the health of the ramd that receives the request.",
	},
	{"GET", "/node/health", Public, ThisNode, read(nodeHealth), "Check the health of PostgreSQL on the node that receives the request."},
	{"POST", "/stop", Admin, ThisNode, command(DaemonService.Stop), "Stop the ramd that receives the request."},

	{
		"GET", "/sessions", Viewer, ThisNode, query(sessions, "node").internal(),
		"List the sessions of all nodes, with their statements for the role admin.",
	},
	{
		"POST", "/sessions/{node}/{pid}/cancel", Operator, ThisNode, signalSession(false).internal(),
		"Cancel the statement of a session.",
	},
	{"POST", "/sessions/{node}/{pid}/terminate", Operator, ThisNode, signalSession(true).internal(), "Terminate a session."},
	{
		"GET", "/logs", Admin, ThisNode, query(readLogs, "since", "limit", "node", "source", "cursor").internal(),
		"Return the merged logs of ramd, PostgreSQL and the pooler of all nodes.",
	},
	{"GET", "/bug-report", Admin, PreferLeader, read(LogService.BugReport).internal(), "Return the files for a bug report."},

	{"GET", "/spec", Viewer, PreferLeader, read(SpecService.Spec), "Return the current spec."},
	{
		"GET", "/history", Viewer, PreferLeader, read(HistoryService.History),
		"List the revisions of the spec, without their specs.",
	},
	{
		"GET", "/history/{number}", Viewer, PreferLeader, numbered(HistoryService.Revision),
		"Return one revision with its spec.",
	},
	{
		"GET", "/history/{number}/diff", Viewer, PreferLeader, query(revisionDiff, "from").internal(),
		"Return the difference between a revision and another one, by default the one before it.",
	},
	{
		"POST", "/plan", Viewer, Leader, body(SpecService.Plan).idempotent(),
		"Return the plan for a spec without applying it.",
	},
	{"POST", "/apply", Admin, Leader, body(SpecService.Apply), "Apply a spec."},
	{
		"GET", "/observed", Viewer, Leader, read(StatusService.Observed).internal(),
		"Export the inputs of the planner, for offline planning.",
	},
	{"GET", "/tokens", Admin, Leader, read(TokenService.Tokens), "List the tokens, without their secrets."},
	{"POST", "/tokens/create", Admin, Leader, body(TokenService.CreateToken), "Create a token with a role."},
	{
		"POST", "/tokens/rotate", Admin, Leader, body(TokenService.RotateToken),
		"Rotate a token; the old one can stay valid for a grace period.",
	},
	{"POST", "/tokens/revoke", Admin, Leader, command(TokenService.RevokeToken), "Revoke a token."},
	{"GET", "/audit", Admin, ThisNode, query(auditLog, "since", "latest", "limit", "node"), "Return the merged audit logs of all nodes."},
	{
		"GET", "/credentials", Admin, PreferLeader, read(SecretService.Credentials),
		"Return the name and password of PostgreSQL's superuser.",
	},

	{
		"GET", "/drift", Viewer, Leader, read(StatusService.Drift).internal(),
		"List the manual changes that are in effect or were recently reverted.",
	},
	{
		"GET", "/operations", Viewer, Leader, read(OperationService.Operations),
		"List the operations in progress and the latest finished ones.",
	},
	{
		"GET", "/operations/{number}", Viewer, Leader, numbered(OperationService.Operation),
		"Return one operation with its progress.",
	},
	{
		"POST", "/operations/cancel", Operator, Leader, body(OperationService.CancelOperation),
		"Cancel an operation; a restore, an extraction or a change of retention requires the role admin.",
	},
	{
		"POST", "/upgrade/minor", Operator, Leader, body(UpgradeService.UpgradeMinor).internal(),
		"Start the operation that makes every server run the installed minor release.",
	},
	{
		"POST", "/upgrade/rehearse", Admin, Leader, body(UpgradeService.RehearseUpgrade).internal(),
		"Start the checks and the rehearsal of a major upgrade, or return their state.",
	},
	{
		"POST", "/upgrade/finalize", Admin, Leader, body(UpgradeService.FinalizeUpgrade).internal(),
		"Upgrade the standby that a major upgrade has kept on the old version.",
	},
	{
		"POST", "/upgrade/rollback", Admin, Leader, body(UpgradeService.RollBackUpgrade).internal(),
		"Return to the old major version, discarding the writes since the upgrade.",
	},
	{
		"POST", "/upgrade/retry", Admin, Leader, body(UpgradeService.RetryUpgrade).internal(),
		"Start a major upgrade again, after a failed check or a rollback.",
	},

	{
		"GET", "/migrations", Viewer, Leader, read(MigrationService.Migrations).internal(),
		"Return the state of the databases that are migrated in from an origin.",
	},
	{
		"POST", "/migrations/compare", Operator, Leader, body(MigrationService.CompareMigration).internal(),
		"Compare all tables of a migrated database with its origin.",
	},
	{
		"POST", "/migrations/restart", Admin, Leader, body(MigrationService.RestartMigration).internal(),
		"Discard the copy of a migrated database, and copy its origin again.",
	},
	{
		"POST", "/migrations/cutover", Admin, Leader, body(MigrationService.CutOver).internal(),
		"Start the operation that moves the applications of a database to the other side.",
	},

	{
		"GET", "/source", Viewer, Leader, read(SourceService.Source),
		"Return the state of the Git source, and the plan of a commit that is not applied.",
	},
	{"GET", "/source/commits/{id}", Viewer, Leader, query(commitStatus), "Return whether a commit is applied, pending or has failed."},
	{
		"POST", "/source/sync", Operator, Leader, command(SourceService.SyncSource).idempotent(),
		"Start a fetch of the Git source.",
	},
	{
		"POST", "/source/suspend", Operator, Leader, command(SourceService.SuspendSource).idempotent(),
		"Stop applying new commits.",
	},
	{
		"POST", "/source/resume", Operator, Leader, command(SourceService.ResumeSource).idempotent(),
		"End a suspension of the Git source, and an override.",
	},
	{
		"POST", "/source/approve", Admin, Leader, command(SourceService.ApproveCommit),
		"Approve the commit that awaits approval.",
	},

	{"GET", "/runs", Viewer, Leader, read(RunService.Runs), "List the latest runs of plans."},
	{"GET", "/runs/{number}", Viewer, Leader, numbered(RunService.Run), "Return one run with its progress."},
	{"POST", "/restart", Operator, Leader, body(onNodes(state.TriggerRestart)), "Restart PostgreSQL on nodes, one at a time."},
	{"POST", "/reload", Operator, Leader, body(onNodes(state.TriggerReload)), "Reload PostgreSQL's configuration on nodes."},
	{"POST", "/reinit", Operator, Leader, body(onNodes(state.TriggerReinit)), "Re-clone a standby."},
	{
		"POST", "/secrets/rotate", Admin, Leader, body(SecretService.RotateSecrets).internal(),
		"Rotate the cluster's tokens and passwords.",
	},
	{
		"POST", "/clean", Admin, Leader, body(NodeService.Clean).internal(),
		"Delete unused files that a node has retained.",
	},
	{
		"POST", "/pause", Operator, Leader, command(PauseService.Pause).idempotent(),
		"Pause automatic cluster management.",
	},
	{
		"POST", "/resume", Operator, Leader, command(PauseService.Resume).idempotent(),
		"Resume cluster management; the request may have to specify the primary.",
	},

	{
		"POST", "/notify/test", Operator, Leader, body(NotifyService.TestNotify).internal(),
		"Send a test message to the receivers of the spec's notify blocks.",
	},

	{
		"GET", "/preflight/{cause}", Viewer, Leader,
		query(preflight, "to", "site", "accept_data_loss", "old_primary_stopped", "force", "at"),
		"Preview a failover or switchover.",
	},
	{"POST", "/failover", Operator, Leader, body(changePrimary(state.KindFailover)), "Promote a standby when the primary has failed."},
	{
		"POST", "/switchover", Operator, Leader, body(changePrimary(state.KindSwitchover)),
		"Switch over from a healthy primary to a standby, now or at a given time.",
	},
	{
		"POST", "/switchover/cancel", Operator, Leader, body(FailoverService.CancelSwitchover),
		"Cancel the scheduled switchover.",
	},
	{
		"POST", "/takeover", Admin, ThisNode, body(DaemonService.TakeOver).internal(),
		"Make the site of the receiving node active, after the active site is lost.",
	},
	{
		"GET", "/decisions/{event}", Viewer, Leader, query(decision).internal(),
		"Explain the choice of a primary that an event reports, or the latest one.",
	},

	{"GET", "/backups", Viewer, Leader, query(backups, "repository"), "List the backups in one repository or in all."},
	{"GET", "/backups/{id}", Viewer, Leader, query(backup, "repository"), "Return one backup with its recovery range."},
	{"POST", "/backup", Operator, Leader, body(JobService.CreateBackup), "Start a backup."},
	{
		"POST", "/backup/verify", Operator, Leader, body(JobService.VerifyBackup),
		"Start verifying a backup, by default with a test restore.",
	},
	{"POST", "/backup/delete", Admin, Leader, body(JobService.DeleteBackups), "Delete backups."},
	{
		"POST", "/backup/keep", Admin, Leader, body(JobService.KeepBackup),
		"Set or clear the time until which a backup is kept.",
	},
	{
		"POST", "/backup/retention", Viewer, Leader, body(BackupService.Retention).idempotent().internal(),
		"Explain why each backup is kept, or preview another policy.",
	},
	{"POST", "/backup/point", Operator, Leader, body(JobService.RestorePoint), "Create a named restore point."},
	{
		"POST", "/backup/restore", Admin, Leader, body(RestoreService.Restore),
		"Restore the whole cluster to a point in time.",
	},
	{
		"POST", "/backup/restore/move", Admin, Leader, body(RestoreService.MoveRestore).internal(),
		"Change the target of the held restore.",
	},
	{
		"POST", "/backup/restore/commit", Admin, Leader, body(RestoreService.CommitRestore).internal(),
		"Replace the cluster's data with that of the held restore.",
	},
	{
		"POST", "/backup/extract", Admin, Leader, body(ExtractService.Extract).internal(),
		"Start recovering one table, schema or database.",
	},
	{
		"POST", "/backup/dump/delete", Admin, Leader, command(ExtractService.DeleteDump).idempotent().internal(),
		"Delete the dump of an extraction.",
	},
	{
		"POST", "/backup/takeover", Admin, Leader, body(BackupService.ClaimRepository).internal(),
		"Claim a repository for this cluster.",
	},
	{
		"GET", "/operations/{number}/dump", Admin, Leader, query(readDump, "offset").internal(),
		"Return a part of the dump of an extraction.",
	},
}

// isIdempotent reports whether a request is idempotent, so that the client can retry it when the outcome is unknown.
func isIdempotent(method, path string) bool {
	return method == http.MethodGet || slices.ContainsFunc(Routes, func(r Route) bool {
		return r.Method == method && r.Path == path && r.Idempotent
	})
}
