package peer

import (
	"context"
	"sync"
)

// Func makes one kind of call to a member, which may be the calling node itself. It returns the errors of
// Client.CallNode.
type Func[In, Out any] func(ctx context.Context, node string, in In) (Out, error)

// OnEach makes the same call to several nodes; see FanOut.
func (f Func[In, Out]) OnEach(ctx context.Context, nodes []string, in In) []Result[Out] {
	return FanOut(nodes, func(node string) (Out, error) { return f(ctx, node, in) })
}

// Result is the result of a call to one node.
type Result[T any] struct {
	Node  string
	Value T
	Err   error
}

// FanOut runs call concurrently for each node, and returns the results in the order of nodes.
func FanOut[T any](nodes []string, call func(node string) (T, error)) []Result[T] {
	results := make([]Result[T], len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() {
			value, err := call(node)
			results[i] = Result[T]{node, value, err}
		})
	}
	calls.Wait()
	return results
}

// Router connects the calls of one member to their handlers.
type Router struct {
	// Node is the name of the member, and Server receives the calls to it.
	Node   string
	Server *Server
	// Send makes the call with a name to another member, and decodes the response into out.
	Send func(ctx context.Context, node, name string, in, out any) error
}

// Register registers the handler of a call between members, and returns the function that makes the call. A call to
// the member itself goes directly to the handler.
func Register[In, Out any](r Router, name string, handler func(context.Context, In) (Out, error)) Func[In, Out] {
	Handle(r.Server, PathOf(name), handler)
	return func(ctx context.Context, node string, in In) (out Out, err error) {
		if node == r.Node {
			return handler(ctx, in)
		}
		err = r.Send(ctx, node, name, in, &out)
		return out, err
	}
}
