package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
)

// NodeRef identifies a node by number or by name. In JSON it is a number or a string.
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

// AddNodeRequest adds a node in a new revision of the spec.
type AddNodeRequest struct {
	// Node is the number or the name of the new node. Given a number, such as 4, the node is named after the first
	// label of the hostname. If that label is not a valid name, the node is named node4. Given a name, the node gets
	// the next number.
	Node     NodeRef `json:"node_id" audit:"node"`
	Hostname string  `json:"hostname,omitempty"`
	// Address is the address at which the other nodes reach the new node. It defaults to the hostname.
	Address string `json:"address,omitempty"`
	// Port is the PostgreSQL port. It defaults to that of the first node, from which the other ports are also copied.
	Port int `json:"port,omitempty"`
	// Message is recorded in the spec history.
	Message string `json:"message,omitempty"`
	By      string `json:"by,omitempty"`
}

// RemoveNodeRequest removes a node in a new revision of the spec. The node's data directory is renamed and stays on its
// host.
type RemoveNodeRequest struct {
	Node    NodeRef `json:"node_id" audit:"node"`
	Message string  `json:"message,omitempty"`
	By      string  `json:"by,omitempty"`
}

// ReplicationRequest stops or resumes replication to a standby.
type ReplicationRequest struct {
	Node NodeRef `json:"node_id" audit:"node"`
	By   string  `json:"by,omitempty"`
}

func setReplication(stopped bool) func(NodeService, context.Context, ReplicationRequest) error {
	return func(s NodeService, ctx context.Context, r ReplicationRequest) error {
		return s.SetReplication(ctx, stopped, r)
	}
}

// ResetSlotRequest resets a logical slot that is lost.
type ResetSlotRequest struct {
	Slot string `json:"slot" audit:"slot"`
	By   string `json:"by,omitempty"`
}

// NodesChanged identifies the revision that added or removed a node.
type NodesChanged struct {
	Revision uint64 `json:"revision"`
	// Run is the run that applies the change. It is zero if there was nothing to do.
	Run uint64 `json:"run"`
	// Node is the name of the node.
	Node string `json:"node"`
	// Note describes any remaining work.
	Note string `json:"note"`
}

// removeNode also accepts the node in the URL, because many clients send no body with DELETE.
func removeNode(s NodeService, r *http.Request) (NodesChanged, error) {
	var in RemoveNodeRequest
	if err := decodeBody(r, &in); err != nil {
		return NodesChanged{}, err
	}

	if named := r.URL.Query().Get("node_id"); named != "" {
		in.Node = NodeRef(named)
	}
	return s.RemoveNode(r.Context(), in)
}
