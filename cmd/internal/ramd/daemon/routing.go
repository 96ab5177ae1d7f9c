package daemon

import (
	"github.com/ramhq/ram/cmd/internal/routing/endpoint"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
)

// clientPaths are the routes by which applications reach the servers. The daemon calls them directly, because
// the order matters: the leader holds the clients before it stops a primary, and a node hands over the endpoint before
// it stops its pooler, and that before its server.
type clientPaths struct {
	pooler   *pooler.Node    // nil on a witness
	poolers  *pooler.Cluster // those of all nodes
	endpoint *endpoint.Node
}
