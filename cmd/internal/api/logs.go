package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// LogSource is a program that writes a log.
type LogSource string

// The sources of log lines.
const (
	LogRamd     LogSource = "ramd"
	LogPostgres LogSource = "postgres"
	LogGuard    LogSource = "guard"
	LogPooler   LogSource = "pooler"
)

// The default and maximum number of log lines per request.
const (
	DefaultLogLines = 200
	MaxLogLines     = 10_000
)

// LogLine is one line of a log.
type LogLine struct {
	// At is the time in the line, or else in the nearest line before it, or else that of the file's last change.
	At     time.Time `json:"at"`
	Node   string    `json:"node"`
	Source LogSource `json:"source"`
	Text   string    `json:"text"`
}

// LogOffsets maps the identity of each log file of a node to the number of bytes that were read.
type LogOffsets map[string]int64

// LogsRequest selects log lines.
type LogsRequest struct {
	// Node and Source are empty for all nodes and all sources.
	Node   string    `json:"node,omitempty"`
	Source LogSource `json:"source,omitempty"`
	// Since excludes older lines; zero means no limit.
	Since time.Time `json:"since,omitzero"`
	// Limit is the maximum number of lines. The latest ones are returned.
	Limit int `json:"limit"`
	// Cursor is that of an earlier response, whose lines and all before them are excluded; nil for none.
	Cursor map[string]LogOffsets `json:"cursor,omitempty"`
}

// Check returns an *Error with status 400 if the limit or the source is invalid.
func (r LogsRequest) Check() error {
	if r.Limit < 1 || r.Limit > MaxLogLines {
		return Errorf(http.StatusBadRequest, "invalid limit %d: must be from 1 to %d", r.Limit, MaxLogLines)
	}
	if !slices.Contains([]LogSource{"", LogRamd, LogPostgres, LogGuard, LogPooler}, r.Source) {
		return Errorf(http.StatusBadRequest, "invalid source %q: must be ramd, postgres, guard or pooler", r.Source)
	}
	return nil
}

// LogsResponse holds merged logs.
type LogsResponse struct {
	// Lines are in chronological order.
	Lines []LogLine `json:"lines"`
	// More is set if older lines were omitted.
	More bool `json:"more,omitempty"`
	// Unread describes each node, file and log destination that could not be read.
	Unread []string `json:"unread,omitempty"`
	// Cursor is the end of the logs, by node.
	Cursor map[string]LogOffsets `json:"cursor"`
}

// KeepLatest sorts the lines by time, and removes all but the last limit.
func (r *LogsResponse) KeepLatest(limit int) {
	slices.SortStableFunc(r.Lines, func(a, b LogLine) int { return a.At.Compare(b.At) })
	if excess := len(r.Lines) - limit; excess > 0 {
		r.Lines = r.Lines[excess:]
		r.More = true
	}
}

// BugReport holds the information that a bug report needs, without secrets.
type BugReport struct {
	// Files maps file names to their contents.
	Files map[string]string `json:"files"`
	// Unread describes each log that could not be read.
	Unread []string `json:"unread,omitempty"`
}

func readLogs(s LogService, r *http.Request) (none LogsResponse, err error) {
	q := r.URL.Query()
	since, err := queryTime(q, "since")
	if err != nil {
		return none, err
	}
	limit, err := queryNumber(q, "limit", 31, DefaultLogLines)
	if err != nil {
		return none, err
	}
	request := LogsRequest{Node: q.Get("node"), Source: LogSource(q.Get("source")), Since: since, Limit: int(limit)}
	if q.Has("cursor") && json.Unmarshal([]byte(q.Get("cursor")), &request.Cursor) != nil {
		return none, Errorf(http.StatusBadRequest, "invalid cursor: send that of an earlier response, as JSON")
	}
	if err := request.Check(); err != nil {
		return none, err
	}
	return s.ReadLogs(r.Context(), request)
}

// ReadLogs returns the merged logs of the nodes.
func (c *Client) ReadLogs(ctx context.Context, r LogsRequest) (LogsResponse, error) {
	query := url.Values{"node": {r.Node}, "source": {string(r.Source)}, "limit": {strconv.Itoa(r.Limit)}}
	if !r.Since.IsZero() {
		query.Set("since", r.Since.UTC().Format(time.RFC3339Nano))
	}
	if r.Cursor != nil {
		cursor, _ := json.Marshal(r.Cursor) // maps of numbers always encode
		query.Set("cursor", string(cursor))
	}
	return logsRoute.call(ctx, c, query)
}
