package api

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// AuditEntry describes one request that was refused, or that could change something or return a secret, and its result.
type AuditEntry struct {
	At time.Time `json:"at"`
	// Node is the node that has written the entry. Its audit.log does not have this field.
	Node string `json:"node,omitempty"`
	// Who is the name of the token that the client has shown.
	Who string `json:"who"`
	// By is who the client says that it is, usually the user of ramctrl. Nobody checks that.
	By string `json:"by,omitempty"`
	// Remote is the address of the client. If another ramd forwarded the request, Remote is the
	// address of that ramd, and Client is the client's address as that ramd reports it.
	Remote string `json:"remote"`
	Client string `json:"client,omitempty"`
	Method string `json:"method"`
	Path   string `json:"path"`
	// Action is the route's summary.
	Action string `json:"action,omitempty"`
	// Status is the HTTP status of the answer, and Result the message of an error.
	Status int    `json:"status"`
	Result string `json:"result,omitempty"`
}

// From returns the address of the client.
func (e AuditEntry) From() string { return cmp.Or(e.Client, e.Remote) }

// AuditRequest says which entries of the audit logs to return.
type AuditRequest struct {
	// Since is the time of the oldest one; zero for no limit.
	Since time.Time `json:"since,omitzero"`
	// Limit is how many entries to return, the latest ones.
	Limit int `json:"limit"`
	// Node is the node whose log to read; empty for all nodes.
	Node string `json:"node,omitempty"`
	// After replaces Since for some nodes: only entries after the given times are returned. See AuditAnswer.Latest.
	After map[string]time.Time `json:"after,omitempty"`
}

// AuditAnswer is what the audit logs of the nodes say together.
type AuditAnswer struct {
	// Entries are in order of time.
	Entries []AuditEntry `json:"entries"`
	// More is set if there are older entries that the limit has left out.
	More bool `json:"more,omitempty"`
	// Missing says why the log of a node could not be read, by node.
	Missing map[string]string `json:"missing,omitempty"`
	// Latest is the time of the latest entry of each node. Whoever sends it as latest gets the entries that come later.
	Latest map[string]time.Time `json:"latest"`
}

// How many entries of the audit logs a request returns.
const (
	defaultAuditEntries = 100
	maxAuditEntries     = 5000
)

func auditLog(b Backend, r *http.Request) (AuditAnswer, error) {
	q := r.URL.Query()
	request := AuditRequest{Node: q.Get("node"), Limit: defaultAuditEntries}
	if text := q.Get("since"); text != "" {
		since, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return AuditAnswer{}, Errorf(http.StatusBadRequest, "since must be an RFC 3339 time, such as 2026-01-31T03:00:00Z, not %q", text)
		}
		request.Since = since
	}
	for _, text := range q["latest"] {
		node, at, _ := strings.Cut(text, "=")
		after, err := time.Parse(time.RFC3339, at)
		if err != nil {
			return AuditAnswer{}, Errorf(http.StatusBadRequest, "latest must be a node and a time, such as a=2026-01-31T03:00:00Z, not %q", text)
		}
		if request.After == nil {
			request.After = map[string]time.Time{}
		}
		request.After[node] = after
	}
	if text := q.Get("limit"); text != "" {
		limit, err := strconv.Atoi(text)
		if err != nil || limit < 1 || limit > maxAuditEntries {
			return AuditAnswer{}, Errorf(http.StatusBadRequest, "limit must be a number from 1 to %d, not %q", maxAuditEntries, text)
		}
		request.Limit = limit
	}
	return b.AuditLog(r.Context(), request)
}
