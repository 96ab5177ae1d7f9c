package daemon

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"github.com/ramhq/ram/cmd/internal/api"
)

// callNode makes a call to a member, and returns the errors of peer.Client.CallNode. If the member is this node, it calls
// handler, which must be the handler of path, directly.
func callNode[In, Out any](
	ctx context.Context, m *membership, node, path string, handler func(context.Context, In) (Out, error), in In,
) (out Out, err error) {
	if node == m.start.Node.Name {
		return handler(ctx, in)
	}
	err = m.client.CallNode(ctx, ramdOf(m.store.Record().Members[node]), path, in, &out)
	return out, err
}

// nodeResult is the result of a call to one node.
type nodeResult[T any] struct {
	node  string
	value T
	err   error
}

// fanOut runs call concurrently for each node, and returns the results in the order of nodes.
func fanOut[T any](nodes []string, call func(node string) (T, error)) []nodeResult[T] {
	results := make([]nodeResult[T], len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() {
			value, err := call(node)
			results[i] = nodeResult[T]{node, value, err}
		})
	}
	calls.Wait()
	return results
}

// selectMembers returns the sorted names of the members that a request is for: node, or all of them if node is empty.
func (m *membership) selectMembers(node string) ([]string, error) {
	members := m.store.Record().Members
	if node == "" {
		return slices.Sorted(maps.Keys(members)), nil
	}
	if _, ok := members[node]; !ok {
		return nil, api.Errorf(http.StatusNotFound, "there is no node %q: see ramctrl nodes", node)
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
