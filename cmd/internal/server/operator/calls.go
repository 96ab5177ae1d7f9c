package operator

import (
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Calls are the calls that requests make to the ramds of members. A call that returns a string returns the reason why
// the checked action is impossible, or "".
type Calls struct {
	// CheckHost checks a spec against the node's host.
	CheckHost peer.Func[*spec.Cluster, state.HostCheck]
	// TryStart checks that PostgreSQL would start with the settings of an assignment.
	TryStart peer.Func[state.Assignment, string]
	// PrimaryOnly returns the state that only the primary has, such as unlogged tables.
	PrimaryOnly peer.Func[struct{}, pg.PrimaryOnly]
	// FindDrift compares the roles and databases of the primary with the spec.
	FindDrift peer.Func[state.DriftQuery, state.ObjectDrift]
	// CheckRestore checks that the node can restore the backup in an assignment. Without a backup, it checks that the
	// data directory can be replaced or, if the assignment is of another node, cloned; ram 0.2.0 and earlier then
	// report no problem.
	CheckRestore peer.Func[state.Assignment, string]
	// SwitchWAL makes the primary commit a transaction and complete its WAL segment, and returns the end of that WAL.
	SwitchWAL peer.Func[struct{}, pg.LSN]
	// StoreLostWAL makes the node archive the segments again that it has and the archive has lost. The argument is the
	// last file that the primary has archived, or empty.
	StoreLostWAL peer.Func[string, struct{}] `since:"9"`
	// CheckClaim checks that the history of the primary does not conflict with the named repository.
	CheckClaim   peer.Func[string, string]
	CheckUpgrade peer.Func[peer.CheckUpgradeRequest, struct{}]
	// RemoveKept deletes retained files. It returns false if the deletion is still in progress.
	RemoveKept peer.Func[[]string, bool]
	// ReadAudit returns up to Limit+1 entries of the node's audit log, so that the caller can detect truncation.
	ReadAudit peer.Func[api.AuditRequest, []api.AuditEntry]
	// CheckLinks checks the given connections of the node now, and returns the results of all of them.
	CheckLinks peer.Func[[]state.Link, []state.LinkResult]
	// CurrentReport returns the report that the node would send to a leader.
	CurrentReport peer.Func[struct{}, state.Report]
	SetLogLevel   peer.Func[api.LogLevelRequest, struct{}]
	// ReadLogs returns the node's own logs.
	ReadLogs peer.Func[api.LogsRequest, api.LogsResponse]
	// ReadSessions returns the processes of the node's server, with their statements if the argument is true.
	ReadSessions peer.Func[bool, pg.Activity]
	// RecentWork summarizes the sessions of the node's server since a time.
	RecentWork peer.Func[time.Time, []contention.Work] `since:"8"`
	// LoadPoints returns the history of the load, as far as the node has it.
	LoadPoints peer.Func[activity.Grid, []activity.Point] `since:"9"`
	// TopStatements returns the statements of the node's server with their literals.
	TopStatements peer.Func[api.StatementsRequest, api.TopStatements] `since:"9"`
	// Sizes measures the databases of the node's server. The result has none if the requested one does not exist.
	Sizes peer.Func[api.SizesRequest, api.Sizes] `since:"9"`
	// SignalSession cancels a statement, or terminates a session.
	SignalSession peer.Func[pg.BackendSignal, string]
}
