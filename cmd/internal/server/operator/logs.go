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
)

// LogService reads the members' audit logs, and sets their log levels.
type LogService struct {
	store statestore.Store

	callReadAudit   peer.Func[api.AuditRequest, []api.AuditEntry]
	callSetLogLevel peer.Func[api.LogLevelRequest, struct{}]
}

// ramdTimeout is how long a node may take to read its audit log or to set its log level.
const ramdTimeout = 5 * time.Second

// AuditLog implements api.LogService. It collects the audit logs of the members. It does not require a leader.
func (s *LogService) AuditLog(ctx context.Context, r api.AuditRequest) (api.AuditResponse, error) {
	nodes, err := s.selectMembers(r.Node)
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

// SetLogLevel implements api.LogService. It does not require a leader.
func (s *LogService) SetLogLevel(ctx context.Context, r api.LogLevelRequest) (api.LogLevelResponse, error) {
	if err := logs.Check(r.Component, r.Level); err != nil {
		return api.LogLevelResponse{}, badRequest(err)
	}
	nodes, err := s.selectMembers(r.Node)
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
func (s *LogService) selectMembers(node string) ([]string, error) {
	members := s.store.Record().Members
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
