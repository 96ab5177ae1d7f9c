package api

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// AuditEntry records a request and its result. Requests are audited if they are rejected, can change something, or can
// return a secret.
type AuditEntry struct {
	At time.Time `json:"at"`
	// Node is the node that wrote the entry. The field is not stored in audit.log.
	Node string `json:"node,omitempty"`
	// Who is the name of the token that the client presented.
	Who string `json:"who"`
	// By is the identity that the client claims, usually the user running ramctrl. It is not verified.
	By string `json:"by,omitempty"`
	// Remote is the address of the client. If another ramd forwarded the request, Remote is the
	// address of that ramd, and Client is the client's address as that ramd reports it.
	Remote string `json:"remote"`
	Client string `json:"client,omitempty"`
	Method string `json:"method"`
	Path   string `json:"path"`
	// Action is the route's summary, followed in parentheses by the objects that the request names.
	Action string `json:"action,omitempty"`
	// Status is the HTTP status of the response, and Result the error message, if any.
	Status int    `json:"status"`
	Result string `json:"result,omitempty"`
}

// From returns the address of the client.
func (e AuditEntry) From() string { return cmp.Or(e.Client, e.Remote) }

// AuditRequest selects audit log entries.
type AuditRequest struct {
	// Since excludes older entries; zero means no limit.
	Since time.Time `json:"since,omitzero"`
	// Limit is the maximum number of entries. The latest ones are returned.
	Limit int `json:"limit"`
	// Node is the node whose log to read; empty for all nodes.
	Node string `json:"node,omitempty"`
	// After replaces Since for some nodes: only entries after the given times are returned. See AuditResponse.Latest.
	After map[string]time.Time `json:"after,omitempty"`
}

// AuditResponse holds the merged audit logs of the nodes.
type AuditResponse struct {
	// Entries are in chronological order.
	Entries []AuditEntry `json:"entries"`
	// More is set if older entries were omitted because of the limit.
	More bool `json:"more,omitempty"`
	// Missing maps each node whose log could not be read to the reason.
	Missing map[string]string `json:"missing,omitempty"`
	// Latest is the time of each node's latest entry. To get subsequent entries, send each time as the query parameter
	// latest=NODE=TIME.
	Latest map[string]time.Time `json:"latest"`
}

// The default and maximum number of audit entries per request.
const (
	defaultAuditEntries = 100
	maxAuditEntries     = 5000
)

func auditLog(s LogService, r *http.Request) (AuditResponse, error) {
	q := r.URL.Query()
	since, err := queryTime(q, "since")
	if err != nil {
		return AuditResponse{}, err
	}
	request := AuditRequest{Node: q.Get("node"), Since: since, Limit: defaultAuditEntries}
	for _, text := range q["latest"] {
		node, at, _ := strings.Cut(text, "=")
		after, err := time.Parse(time.RFC3339, at)
		if err != nil {
			return AuditResponse{}, Errorf(http.StatusBadRequest,
				"latest must be a node and a time, such as a=2026-01-31T03:00:00Z, not %q", text)
		}
		if request.After == nil {
			request.After = map[string]time.Time{}
		}
		request.After[node] = after
	}
	if text := q.Get("limit"); text != "" {
		limit, err := strconv.Atoi(text)
		if err != nil || limit < 1 || limit > maxAuditEntries {
			return AuditResponse{}, Errorf(http.StatusBadRequest,
				"limit must be a number from 1 to %d, not %q", maxAuditEntries, text)
		}
		request.Limit = limit
	}
	return s.AuditLog(r.Context(), request)
}
