package api

import (
	"net/http"
	"reflect"
	"slices"

	"github.com/ramhq/ram/reconcile/access"
	"github.com/ramhq/ram/reconcile/state"
)

// The roles that a token can have.
const (
	Viewer   = access.Viewer
	Operator = access.Operator
	Admin    = access.Admin

	// Public stands for requests that need no token, as health checks do.
	Public = access.Role("")
)

// AnsweredBy says which node answers a request. Any node receives it.
type AnsweredBy string

const (
	// Leader: other nodes forward the request. Without a leader it fails with status 503.
	Leader AnsweredBy = "leader"
	// PreferLeader: without a leader, the node that receives the request answers with what it
	// knows. PostgreSQL keeps running then, and clients have to find it.
	PreferLeader AnsweredBy = "leader if there is one"
	// ThisNode: the request is about the node that receives it.
	ThisNode AnsweredBy = "this node"
)

// Route is one request that ramd answers.
type Route struct {
	// Method is GET if the request changes nothing, except for POST /plan, which needs a body.
	Method string
	// Path follows Prefix. It is a pattern of http.ServeMux.
	Path       string
	Role       access.Role // the least that a token needs
	AnsweredBy AnsweredBy
	binding
	// Summary is one sentence for people: in the reference (README.md) and in the audit log.
	Summary string
}

// Routes lists all requests of operators. The server's handler, the client, the audit log and
// README.md use it. Requests of load balancers are in healthChecks.
//
// To add a request: add a method to Backend, a line here and a method to Client; then run
// "go test ./cmd/internal/server/httpapi -update".
var Routes = []Route{
	{"GET", "/status", Viewer, PreferLeader, read(Backend.Status), "Return the state of the cluster and of its nodes."},
	{"GET", "/nodes", Viewer, Leader, read(Backend.Nodes), "List the nodes with their latest reports."},
	{"GET", "/overview", Viewer, PreferLeader, query(overview, "zone"), "Return what the live page shows, in the words of ramctrl."},
	{"GET", "/preview/{action}", Viewer, Leader, query(preview, "node"), "Return what ramctrl shows before a switchover, restart, pause, resume or backup."},
	{"GET", EventsPath, Viewer, Leader, query(events, "after", "limit", "wait"), "List the latest events, or wait for the events after a number; with the header Accept: text/event-stream, send events as they happen."},
	{"GET", "/info", Viewer, ThisNode, read(Backend.Info), "Return the version, process and state of the ramd that receives the request."},
	{"POST", "/log-level", Operator, ThisNode, body(Backend.SetLogLevel).repeatable(), "Set the log level of one ramd or of all, until it is started again."},
	{"GET", "/cluster/health", Viewer, PreferLeader, read(clusterHealth), "Say whether the cluster is healthy, and each reason why not."},
	{"POST", "/cluster/add-node", Admin, Leader, body(Backend.AddNode), "Put a spec with one more node in force."},
	{"POST", "/cluster/remove-node", Admin, Leader, query(removeNode, "node_id").withBody(reflect.TypeFor[RemoveNodeRequest]()), "Put a spec without a node in force."},
	{"GET", "/replication/status", Viewer, Leader, read(Backend.Replication), "Say what the standbys receive and have replayed, and what the slots keep."},
	{"POST", "/replication/stop", Operator, Leader, command(setReplication(true)).repeatable(), "Stop the replication to a standby until it is started again."},
	{"POST", "/replication/start", Operator, Leader, command(setReplication(false)).repeatable(), "Start the replication to a standby again."},
	{"GET", "/health", Public, ThisNode, read(Backend.RamdHealth), "Say whether the ramd that receives the request can do its work."},
	{"GET", "/node/health", Public, ThisNode, read(nodeHealth), "Say how PostgreSQL is on the node that receives the request."},
	{"POST", "/stop", Admin, ThisNode, command(Backend.Stop), "Stop the ramd that receives the request."},

	{"GET", "/spec", Viewer, PreferLeader, read(Backend.Spec), "Return the spec in force."},
	{"GET", "/history", Viewer, PreferLeader, read(Backend.History), "List the revisions of the spec, without their specs."},
	{"GET", "/history/{number}", Viewer, PreferLeader, numbered(Backend.Revision), "Return one revision with its spec."},
	{"GET", "/history/{number}/diff", Viewer, PreferLeader, query(revisionDiff, "from"), "Return the difference between a revision and another one, by default the one before it."},
	{"POST", "/plan", Viewer, Leader, body(Backend.Plan).repeatable(), "Return the steps that a spec leads to, and change nothing."},
	{"POST", "/apply", Admin, Leader, body(Backend.Apply), "Accept a spec and carry it out."},
	{"GET", "/observed", Viewer, Leader, read(Backend.Observed), "Return all input of a plan, for planning offline."},
	{"GET", "/tokens", Admin, Leader, read(Backend.Tokens), "List the tokens, without their secrets."},
	{"POST", "/tokens/create", Admin, Leader, body(Backend.CreateToken), "Make a token with a role."},
	{"POST", "/tokens/rotate", Admin, Leader, body(Backend.RotateToken), "Replace a token; the old one stays valid for a while."},
	{"POST", "/tokens/revoke", Admin, Leader, command(Backend.RevokeToken), "Make a token invalid."},
	{"GET", "/audit", Admin, ThisNode, query(auditLog, "since", "latest", "limit", "node"), "Return what the audit logs of all nodes say."},
	{"GET", "/credentials", Admin, PreferLeader, read(Backend.Credentials), "Return the name and password of PostgreSQL's superuser."},

	{"GET", "/drift", Viewer, Leader, read(Backend.Drift), "List the manual changes that are in effect or were recently reverted."},
	{"GET", "/operations", Viewer, Leader, read(Backend.Operations), "List the operations in progress and the latest finished ones."},
	{"GET", "/operations/{number}", Viewer, Leader, numbered(Backend.Operation), "Return one operation with its progress."},
	{"POST", "/operations/cancel", Operator, Leader, body(Backend.CancelOperation), "Cancel an operation; a restore requires the role admin."},
	{"POST", "/upgrade/minor", Operator, Leader, body(Backend.UpgradeMinor), "Start the operation that makes every server run the installed minor release."},

	{"GET", "/source", Viewer, Leader, read(Backend.Source), "Return the state of the Git source, and the plan of a commit that is not applied."},
	{"GET", "/source/commits/{id}", Viewer, Leader, query(commitStatus), "Return whether a commit is applied, pending or has failed."},
	{"POST", "/source/sync", Operator, Leader, command(Backend.SyncSource).repeatable(), "Start a fetch of the Git source."},
	{"POST", "/source/suspend", Operator, Leader, command(Backend.SuspendSource).repeatable(), "Stop applying new commits."},
	{"POST", "/source/resume", Operator, Leader, command(Backend.ResumeSource).repeatable(), "End a suspension of the Git source, and an override."},
	{"POST", "/source/approve", Admin, Leader, command(Backend.ApproveCommit), "Approve the commit that awaits approval."},

	{"GET", "/runs", Viewer, Leader, read(Backend.Runs), "List the latest runs of plans."},
	{"GET", "/runs/{number}", Viewer, Leader, numbered(Backend.Run), "Return one run with its progress."},
	{"POST", "/restart", Operator, Leader, body(onNodes(state.TriggerRestart)), "Restart PostgreSQL on nodes, one after the other."},
	{"POST", "/reload", Operator, Leader, body(onNodes(state.TriggerReload)), "Reload PostgreSQL's configuration on nodes."},
	{"POST", "/reinit", Operator, Leader, body(onNodes(state.TriggerReinit)), "Replace the data of a standby with a new copy."},
	{"POST", "/secrets/rotate", Admin, Leader, body(Backend.RotateSecrets), "Replace the cluster's tokens and passwords."},
	{"POST", "/clean", Admin, Leader, body(Backend.Clean), "Delete files that a node keeps and does not use."},
	{"POST", "/pause", Operator, Leader, command(Backend.Pause).repeatable(), "Pause the cluster's decisions."},
	{"POST", "/resume", Operator, Leader, command(Backend.Resume).repeatable(), "End a pause, unless the request has to name the primary to continue with."},

	{"POST", "/notify/test", Operator, Leader, body(Backend.TestNotify), "Send a test message to the receivers of the spec's notify blocks."},

	{"GET", "/preflight/{cause}", Viewer, Leader, query(preflight, "to", "accept_data_loss", "old_primary_stopped", "at"), "Return what a failover or switchover would do now."},
	{"POST", "/failover", Operator, Leader, body(changePrimary(state.KindFailover)), "Make a standby the primary when the primary has failed."},
	{"POST", "/switchover", Operator, Leader, body(changePrimary(state.KindSwitchover)), "Make a standby the primary while the primary is healthy, now or at a given time."},
	{"POST", "/switchover/cancel", Operator, Leader, body(Backend.CancelSwitchover), "Cancel the scheduled switchover."},
	{"GET", "/decisions/{event}", Viewer, Leader, query(decision), "Explain the choice of a primary that an event reports, or the latest one."},

	{"GET", "/backups", Viewer, Leader, query(backups, "repository"), "List the backups in one repository or in all."},
	{"GET", "/backups/{id}", Viewer, Leader, query(backup, "repository"), "Return one backup with its objects and the range of its recovery."},
	{"POST", "/backup", Operator, Leader, body(Backend.CreateBackup), "Start a backup."},
	{"POST", "/backup/verify", Operator, Leader, body(Backend.VerifyBackup), "Start the verification of a backup, by restoring it unless told otherwise."},
	{"POST", "/backup/delete", Admin, Leader, body(Backend.DeleteBackups), "Delete backups."},
	{"POST", "/backup/point", Operator, Leader, body(Backend.RestorePoint), "Create a named restore point."},
	{"POST", "/backup/cancel", Operator, Leader, body(Backend.CancelJob), "Cancel a job."},
	{"POST", "/backup/restore", Admin, Leader, body(Backend.Restore), "Restore the whole cluster to a point in time."},
	{"POST", "/backup/takeover", Admin, Leader, body(Backend.TakeOver), "Make a repository belong to this cluster."},
	{"GET", "/jobs", Viewer, Leader, read(Backend.Jobs), "List the latest jobs."},
	{"GET", "/jobs/{number}", Viewer, Leader, numbered(Backend.Job), "Return one job with its progress."},
}

// mayRepeat reports whether a request has the same effect twice as once, so that the client can
// send it again when it does not know what became of the first.
func mayRepeat(method, path string) bool {
	return method == http.MethodGet || slices.ContainsFunc(Routes, func(r Route) bool {
		return r.Method == method && r.Path == path && r.Repeatable
	})
}
