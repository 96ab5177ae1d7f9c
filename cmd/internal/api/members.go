package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
)

// NodeRef names a node by its number or by its name. In JSON it is a number or text.
type NodeRef string

// UnmarshalJSON implements json.Unmarshaler.
func (n *NodeRef) UnmarshalJSON(text []byte) error {
	var number uint32
	if json.Unmarshal(text, &number) == nil {
		*n = NodeRef(strconv.FormatUint(uint64(number), 10))
		return nil
	}
	var name string
	if json.Unmarshal(text, &name) != nil {
		return errors.New("a node must be a number or a name")
	}
	*n = NodeRef(name)
	return nil
}

// AddNodeRequest asks for a revision of the spec with one more node.
type AddNodeRequest struct {
	// Node is the number or the name of the new node. With a number, its name is the first part of the hostname if that can be
	// a name, and node4 otherwise. With a name, it gets the next number.
	Node     NodeRef `json:"node_id"`
	Hostname string  `json:"hostname,omitempty"`
	// Address is the one at which the other nodes reach the new one. It is the hostname if it is missing.
	Address string `json:"address,omitempty"`
	// Port is that of PostgreSQL. If it is missing, the new node has the same as the first one. It has the other ports of the
	// first node, too.
	Port int `json:"port,omitempty"`
	// Message is for the history of the spec.
	Message string `json:"message,omitempty"`
	By      string `json:"by,omitempty"`
}

// RemoveNodeRequest asks for a revision of the spec without a node. The node's copy of the data stays on its host under another
// name.
type RemoveNodeRequest struct {
	Node    NodeRef `json:"node_id"`
	Message string  `json:"message,omitempty"`
	By      string  `json:"by,omitempty"`
}

// ReplicationRequest stops the replication to a standby, or starts it again.
type ReplicationRequest struct {
	Node NodeRef `json:"node_id"`
	By   string  `json:"by,omitempty"`
}

func setReplication(stopped bool) func(Backend, context.Context, ReplicationRequest) error {
	return func(b Backend, ctx context.Context, r ReplicationRequest) error {
		return b.SetReplication(ctx, stopped, r)
	}
}

// NodesChanged is the revision of the spec that a request has brought into force.
type NodesChanged struct {
	Revision uint64 `json:"revision"`
	// Run carries out the change. It is zero if there was nothing to do.
	Run uint64 `json:"run"`
	// Node is the name of the node.
	Node string `json:"node"`
	// Note says what is left to do.
	Note string `json:"note"`
}

// removeNode takes the node from the URL, too: many clients send no body with DELETE.
func removeNode(b Backend, r *http.Request) (NodesChanged, error) {
	var in RemoveNodeRequest
	if err := decodeBody(r, &in); err != nil {
		return NodesChanged{}, err
	}
	clientIn(r.Context()).sign(&in)
	if named := r.URL.Query().Get("node_id"); named != "" {
		in.Node = NodeRef(named)
	}
	return b.RemoveNode(r.Context(), in)
}
