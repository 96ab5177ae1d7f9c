package operator

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/state"
)

// LogService reads the members' logs and audit logs, and sets their log levels.
type LogService struct {
	store  statestore.Store
	status *StatusService

	callReadLogs    peer.Func[api.LogsRequest, api.LogsResponse]
	callReadAudit   peer.Func[api.AuditRequest, []api.AuditEntry]
	callSetLogLevel peer.Func[api.LogLevelRequest, struct{}]
}

// ramdTimeout is how long a node may take to read its logs or sessions, or to set its log level.
const ramdTimeout = 5 * time.Second

// AuditLog implements api.LogService. It collects the audit logs of the members. It does not require a leader.
func (s *LogService) AuditLog(ctx context.Context, r api.AuditRequest) (api.AuditResponse, error) {
	nodes, err := selectMembers(s.store.Record(), r.Node)
	if err != nil {
		return api.AuditResponse{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout)
	defer cancel()
	began := time.Now().UTC()
	resp := api.AuditResponse{Entries: []api.AuditEntry{}, Missing: map[string]string{}, Latest: map[string]time.Time{}}
	logs := peer.FanOut(nodes, func(node string) ([]api.AuditEntry, error) {
		request := api.AuditRequest{Since: r.Since, Limit: r.Limit}
		if after, known := r.After[node]; known {
			// A client that follows the log passes the last response's Latest as After, and gets only later entries.
			request.Since = after.Add(1)
		}
		return s.callReadAudit(ctx, node, request)
	})
	for _, log := range logs {
		if log.Err != nil {
			resp.Missing[log.Node] = describeCallError(log.Err)
		}
		switch after, known := r.After[log.Node]; {
		case len(log.Value) > 0:
			resp.Latest[log.Node] = log.Value[len(log.Value)-1].At
		case known:
			resp.Latest[log.Node] = after
		case log.Err != nil:
			resp.Latest[log.Node] = began // skip the node's earlier entries, in later requests too
		}
		for _, e := range log.Value {
			e.Node = log.Node
			resp.Entries = append(resp.Entries, e)
		}
	}
	slices.SortStableFunc(resp.Entries, func(a, b api.AuditEntry) int {
		return cmp.Or(a.At.Compare(b.At), strings.Compare(a.Node, b.Node))
	})
	if more := len(resp.Entries) - r.Limit; more > 0 {
		resp.Entries, resp.More = resp.Entries[more:], true
	}
	return resp, nil
}

// ReadLogs implements api.LogService. It does not require a leader.
func (s *LogService) ReadLogs(ctx context.Context, r api.LogsRequest) (api.LogsResponse, error) {
	nodes, err := selectMembers(s.store.Record(), r.Node)
	if err != nil {
		return api.LogsResponse{}, err
	}
	merged := api.LogsResponse{Lines: []api.LogLine{}, Cursor: map[string]api.LogOffsets{}}
	maps.Copy(merged.Cursor, r.Cursor) // an unreachable node continues at its position when it returns
	for _, log := range s.logsOf(ctx, nodes, r) {
		merged.Lines = append(merged.Lines, log.Lines...)
		merged.Unread = append(merged.Unread, log.Unread...)
		merged.More = merged.More || log.More
		maps.Copy(merged.Cursor, log.Cursor)
	}
	merged.KeepLatest(r.Limit)
	return merged, nil
}

// logsOf returns the logs of each node, in the order of nodes. That of a node that does not respond has only Unread.
func (s *LogService) logsOf(ctx context.Context, nodes []string, r api.LogsRequest) []api.LogsResponse {
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout)
	defer cancel()
	responses := make([]api.LogsResponse, len(nodes))
	for i, result := range s.callReadLogs.OnEach(ctx, nodes, r) {
		if result.Err != nil {
			responses[i].Unread = []string{"the logs of node " + result.Node + ": " + describeCallError(result.Err)}
			continue
		}
		responses[i] = result.Value
	}
	return responses
}

// SetLogLevel implements api.LogService. It does not require a leader.
func (s *LogService) SetLogLevel(ctx context.Context, r api.LogLevelRequest) (api.LogLevelResponse, error) {
	if err := logs.Check(r.Component, r.Level); err != nil {
		return api.LogLevelResponse{}, badRequest(err)
	}
	nodes, err := selectMembers(s.store.Record(), r.Node)
	if err != nil {
		return api.LogLevelResponse{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout)
	defer cancel()
	resp := api.LogLevelResponse{Nodes: []string{}, Missing: map[string]string{}}
	for _, result := range s.callSetLogLevel.OnEach(ctx, nodes, r) {
		if result.Err != nil {
			resp.Missing[result.Node] = describeCallError(result.Err)
		} else {
			resp.Nodes = append(resp.Nodes, result.Node)
		}
	}
	return resp, nil
}

// selectMembers returns the sorted names of the members that a request is for: node, or all of them if node is empty.
func selectMembers(rec *state.Record, node string) ([]string, error) {
	members := rec.Members
	if node == "" {
		return slices.Sorted(maps.Keys(members)), nil
	}
	if _, ok := members[node]; !ok {
		return nil, errNoNode(node)
	}
	return []string{node}, nil
}

// describeCallError returns a short message for a failed call, for display to an operator.
func describeCallError(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "request timed out"
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		return request.Err.Error()
	}
	return err.Error()
}
