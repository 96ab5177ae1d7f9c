package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/spec"
)

// ActivityHistory is the load of the cluster over time.
type ActivityHistory struct {
	activity.Charts
	// Missing maps each data node whose samples could not be read to the reason. The other nodes have copies of a
	// primary's samples.
	Missing map[string]string `json:"missing,omitempty"`
}

// The limits of the requests for statements and sizes.
const (
	// MaxListed is the most statements, or tables of a database, that a response can have.
	MaxListed = 100
	// MaxWatch limits StatementsRequest.Watch.
	MaxWatch = 10 * time.Second
	// UsageTimeout limits the time for which a node reads statements or sizes, including the wait for earlier requests.
	UsageTimeout = 15 * time.Second
)

// StatementsRequest selects the statements of one server.
type StatementsRequest struct {
	// Node is empty for the primary.
	Node  string `json:"node,omitempty"`
	Limit int    `json:"limit"`
	// Watch is the time for which the statements are observed. If it is zero, the result covers all statistics.
	Watch time.Duration `json:"watch_ns,omitempty"`
}

// StatementsState is whether the statistics of pg_stat_statements can be read.
type StatementsState string

// The values of StatementsState.
const (
	StatementsOK         StatementsState = "ok"
	StatementsNotLoaded  StatementsState = "not_loaded"
	StatementsNotCreated StatementsState = "not_created"
)

// TopStatements are the statements that have taken the most time on one server, according to pg_stat_statements.
type TopStatements struct {
	Node string    `json:"node"`
	At   time.Time `json:"at"`
	// Since is when the statistics were reset. It is omitted if that is unknown, and with watch_seconds.
	Since time.Time `json:"since,omitzero"`
	// WatchSeconds is set if the figures cover only the executions that ended in this time before at.
	WatchSeconds float64 `json:"watch_seconds,omitempty"`
	// State is "ok", "not_loaded" if the server lacks the library, or "not_created" if no database has the extension.
	State StatementsState `json:"state"`
	// Message explains any other state than "ok", and Remedy introduces Snippet, which is a part of a spec.
	Message string `json:"message,omitempty"`
	Remedy  string `json:"remedy,omitempty"`
	Snippet string `json:"snippet,omitempty"`
	// Literals is set for the role admin. For other roles, the statements lack comments and have "?" for constants.
	Literals bool `json:"literals"`
	// Statements are ordered by their total time, longest first.
	Statements []TopStatement `json:"statements"`
}

// TopStatement is the cost of one statement of one user in one database. Its texts are untrusted.
type TopStatement struct {
	// ID is PostgreSQL's queryid.
	ID string `json:"id"`
	// Statement may be truncated.
	Statement string  `json:"statement"`
	Database  string  `json:"database"`
	User      string  `json:"user"`
	Calls     int64   `json:"calls"`
	TotalMS   float64 `json:"total_ms"`
	MeanMS    float64 `json:"mean_ms"`
	Rows      int64   `json:"rows"`
	// Share is its fraction of the time of all statements.
	Share float64 `json:"share"`
	// EarlierMeanMS is the mean before the watched time, if the statement had run before.
	EarlierMeanMS float64 `json:"earlier_mean_ms,omitempty"`
	// Slowdown is mean_ms divided by earlier_mean_ms, if that is 2 or more.
	Slowdown float64 `json:"slowdown,omitempty"`
}

// Locks are the sessions that block others, and those that wait for them.
type Locks struct {
	At time.Time `json:"at"`
	// Literals is as in TopStatements.
	Literals bool `json:"literals"`
	// Sessions is a tree: each session is followed by those that wait for it.
	Sessions []LockSession `json:"sessions"`
	// Omitted is the number of waiting sessions that are left out of long queues.
	Omitted int `json:"omitted,omitempty"`
	// Missing maps each data node whose sessions could not be read to the reason.
	Missing map[string]string `json:"missing,omitempty"`
}

// LockSession is a process in a lock queue. Its texts are untrusted.
type LockSession struct {
	Node string `json:"node"`
	// PID is zero for a prepared transaction.
	PID int `json:"pid"`
	// Depth is zero at the head of a queue, and otherwise one more than that of the session's blocker.
	Depth int `json:"depth"`
	// Blocks is the number of sessions that wait for it, directly or through others.
	Blocks int `json:"blocks"`
	// Summary describes its state for people.
	Summary     string `json:"summary"`
	User        string `json:"user,omitempty"`
	Database    string `json:"database,omitempty"`
	Application string `json:"application,omitempty"`
	Client      string `json:"client,omitempty"`
	Statement   string `json:"statement,omitempty"`
	// Cancel is omitted for the role viewer, and for a process that must not be signaled.
	Cancel *SessionAction `json:"cancel,omitempty" api:"internal"`
}

// SessionAction is the mildest safe request that stops a statement, or takes a session out of a lock queue.
type SessionAction struct {
	// Label is "Cancel" or "Terminate". Prompt is the confirmation prompt, and Note the reason for a termination.
	Label  string `json:"label"`
	Prompt string `json:"prompt"`
	Note   string `json:"note,omitempty"`
	// Path follows Prefix, and Body is to be sent there with POST.
	Path string        `json:"path"`
	Body SignalRequest `json:"body"`
}

// The values of SessionAction.Label.
const (
	LabelCancel    = "Cancel"
	LabelTerminate = "Terminate"
)

// SizesRequest selects the sizes of one server.
type SizesRequest struct {
	// Node is empty for the primary.
	Node string `json:"node,omitempty"`
	// Database selects one database. If it is empty, all are measured, and the ten largest have their tables listed.
	Database string `json:"database,omitempty"`
	// Limit is the number of tables for each database.
	Limit int `json:"limit"`
}

// Sizes are the sizes of the databases of one server, and of their largest tables.
type Sizes struct {
	Node string `json:"node"`
	// At is the time of the measurement, which is reused for a short time.
	At time.Time `json:"at"`
	// Bytes is the sum of the databases.
	Bytes int64 `json:"bytes"`
	// Partial explains why the sizes are only lower bounds. It is omitted if they are complete.
	Partial string `json:"partial,omitempty"`
	// Databases are ordered by size, largest first.
	Databases []DatabaseSize `json:"databases"`
}

// DatabaseSize is the size of a database in all tablespaces. Its names are untrusted.
type DatabaseSize struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
	// Share is its fraction of all databases.
	Share float64 `json:"share"`
	// Note explains why its tables were not read.
	Note string `json:"note,omitempty"`
	// Tables are the largest tables, partitions and materialized views, largest first. Temporary tables and small system
	// catalogs are omitted.
	Tables []TableSize `json:"tables"`
}

// TableSize is the size of a table.
type TableSize struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
	// Bytes, TableBytes and IndexBytes are as in pg_total_relation_size, pg_table_size and pg_indexes_size.
	Bytes      int64 `json:"bytes"`
	TableBytes int64 `json:"table_bytes"`
	IndexBytes int64 `json:"index_bytes"`
	// Share is its fraction of the database.
	Share float64 `json:"share"`
}

// Disks are the free space and the WAL of the nodes.
type Disks struct {
	// Nodes begins with the primary.
	Nodes []NodeDisks `json:"nodes"`
	// Missing maps each node without a current report to the reason.
	Missing map[string]string `json:"missing,omitempty"`
}

// NodeDisks are the free space and the WAL of one node.
type NodeDisks struct {
	Node        string            `json:"node"`
	Primary     bool              `json:"primary"`
	FileSystems []FileSystemSpace `json:"file_systems"`
	// WALBytes is the WAL that the server has kept, without the files that are ready for reuse. It is omitted if unknown.
	WALBytes int64 `json:"wal_bytes,omitempty"`
	// Retained lists what keeps at least one WAL segment from being removed, largest first.
	Retained []RetainedWAL `json:"retained"`
}

// FileSystemSpace is the space on a file system.
type FileSystemSpace struct {
	// Contents names the kinds of files that the node stores there.
	Contents  string `json:"contents"`
	SizeBytes int64  `json:"size_bytes"`
	FreeBytes int64  `json:"free_bytes"`
	// Used is the fraction that is in use. Low is set if the free space is below the threshold of the warning.
	Used float64 `json:"used"`
	Low  bool    `json:"low"`
}

// RetainedWAL is WAL that a server must keep. The amounts of one server overlap.
type RetainedWAL struct {
	// Kind is "slot" or "archive".
	Kind string `json:"kind"`
	// Holder and Remedy are for people.
	Holder string `json:"holder"`
	Bytes  int64  `json:"bytes"`
	Remedy string `json:"remedy,omitempty"`
}

// queryDuration parses a query parameter that is a duration within limits.
func queryDuration(q url.Values, name string, byDefault, least, most time.Duration) (time.Duration, error) {
	if q.Get(name) == "" {
		return byDefault, nil
	}
	d, err := time.ParseDuration(q.Get(name))
	if err != nil || d < least || d > most {
		return 0, Errorf(http.StatusBadRequest, "%s must be a duration from %s to %s, not %q",
			name, spec.Duration(least), spec.Duration(most), q.Get(name))
	}
	return d, nil
}

// queryListed parses the query parameter limit of statements and tables.
func queryListed(q url.Values, byDefault uint64) (int, error) {
	limit, err := queryNumber(q, "limit", 31, byDefault)
	if err != nil || limit < 1 || limit > MaxListed {
		return 0, Errorf(http.StatusBadRequest, "limit must be a number from 1 to %d, not %q", MaxListed, q.Get("limit"))
	}
	return int(limit), nil
}

func activityHistory(s ActivityService, r *http.Request) (ActivityHistory, error) {
	q := r.URL.Query()
	period, err := queryDuration(q, "period", time.Hour, activity.MinPeriod, activity.MaxPeriod)
	if err != nil {
		return ActivityHistory{}, err
	}
	return s.ActivityHistory(r.Context(), q.Get("node"), period)
}

func topStatements(s ActivityService, r *http.Request) (TopStatements, error) {
	q := r.URL.Query()
	limit, err := queryListed(q, 20)
	if err != nil {
		return TopStatements{}, err
	}
	watch, err := queryDuration(q, "watch", 0, time.Second, MaxWatch)
	if err != nil {
		return TopStatements{}, err
	}
	return s.TopStatements(r.Context(), StatementsRequest{Node: q.Get("node"), Limit: limit, Watch: watch})
}

func sizes(s ActivityService, r *http.Request) (Sizes, error) {
	q := r.URL.Query()
	limit, err := queryListed(q, 10)
	if err != nil {
		return Sizes{}, err
	}
	return s.Sizes(r.Context(), SizesRequest{Node: q.Get("node"), Database: q.Get("database"), Limit: limit})
}

// TopStatements returns the statements that have taken the most time.
func (c *Client) TopStatements(ctx context.Context, r StatementsRequest) (TopStatements, error) {
	q := url.Values{"node": {r.Node}, "limit": {strconv.Itoa(r.Limit)}}
	if r.Watch != 0 {
		q.Set("watch", r.Watch.String())
	}
	return topStatementsRoute.call(ctx, c, q)
}

// Sizes returns the sizes of the databases and of their largest tables.
func (c *Client) Sizes(ctx context.Context, r SizesRequest) (Sizes, error) {
	return sizesRoute.call(ctx, c, url.Values{"node": {r.Node}, "database": {r.Database}, "limit": {strconv.Itoa(r.Limit)}})
}
