package state

import (
	"fmt"
	"time"
)

// EndpointHolder is the node that serves the spec's endpoint.
type EndpointHolder struct {
	// Node is empty if the endpoint has no address or command, before the first primary, and while Record.Isolated.
	Node string `json:"node,omitempty"`
	// Term increases with each change of the holder. It is at least Record.Term at the time of that change.
	Term uint64 `json:"term"`
}

// MoveEndpoint gives a pooled endpoint to another node.
type MoveEndpoint struct {
	// From must be the current holder.
	From  EndpointHolder `json:"from"`
	To    string         `json:"to"`
	Cause MoveCause      `json:"cause"`
}

// MoveCause is why a pooled endpoint leaves its holder. It continues a sentence that begins with that node.
type MoveCause string

// The causes of a move. Only HolderStops is planned.
const (
	HolderFailed   MoveCause = "does not serve it"
	HolderStops    MoveCause = "is about to stop"
	HolderOutdated MoveCause = "cannot follow the change of the primary, because its ramd does not respond"
	HolderUnusable MoveCause = "does not lead new clients to the primary"
	HolderLossy    MoveCause = "has a network that loses or delays packets"
)

// EndpointReport is the state of the endpoint on a data node.
type EndpointReport struct {
	// Term is the EndpointHolder.Term in which the node serves the endpoint; zero if it does not.
	Term uint64 `json:"term,omitempty"`
	// Waiting is why the holder does not serve the endpoint yet.
	Waiting string `json:"waiting,omitempty"`
	// HasAddress is set while the host has the virtual address.
	HasAddress bool `json:"has_address,omitempty"`
	// Duplicate is the hardware address of another host that has responded for the virtual address; empty for none.
	Duplicate string `json:"duplicate,omitempty"`
	// Command is the state of the spec's command in Term, and CommandError is the error of its latest attempt.
	Command      CommandState `json:"command,omitempty"`
	CommandError string       `json:"command_error,omitempty"`
	// WritableTerm is the Record.Term in which a new connection through the endpoint last got a writable session. It is
	// zero before the first check, and while the checks fail with SessionError.
	WritableTerm uint64 `json:"writable_term,omitempty"`
	SessionError string `json:"session_error,omitempty"`
	// Problem is why the host cannot serve the endpoint, with the remedy; empty if it can.
	Problem string `json:"problem,omitempty"`
}

// CommandState is the state of the endpoint's command. It is empty if there is no command to run.
type CommandState string

// The states of the command. A failing command is retried.
const (
	CommandRunning   CommandState = "running"
	CommandFailing   CommandState = "failing"
	CommandSucceeded CommandState = "succeeded"
)

// MayHoldEndpoint reports whether a node is a data node of the active site that is not being removed.
func (r *Record) MayHoldEndpoint(node string) bool {
	n, inSpec := r.Spec.Node(node)
	return inSpec && n.HasData() && !r.Passive(node)
}

// placeEndpoint makes the endpoint follow the primary. A pooled endpoint stays on its node as long as that may hold it.
// While there is no primary, the old one remains the holder, so that it can close its connections.
func (r *Record) placeEndpoint(at time.Time) {
	switch {
	case r.Spec == nil || !r.Spec.Endpoint.HasHolder() || r.Isolated():
		r.Endpoint.Node = ""
	case r.Primary == "" || r.Primary == r.Endpoint.Node:
	case !r.Spec.EndpointIsPooled() || !r.MayHoldEndpoint(r.Endpoint.Node):
		r.setEndpoint(at, r.Primary, Info, "it is the primary")
	}
}

// moveEndpoint implements MoveEndpoint. Only a pooled endpoint, which leads to a node's pooler, can be served by
// another node than the primary. The error wraps ErrStale if the holder or the spec has changed since the decision.
func (r *Record) moveEndpoint(at time.Time, cmd MoveEndpoint) error {
	fromHolder := cmd.From == r.Endpoint && cmd.From.Node != ""
	if !fromHolder || !r.Spec.EndpointIsPooled() || !r.MayHoldEndpoint(cmd.To) {
		return fmt.Errorf("%w: the endpoint cannot move from node %s to node %s", ErrStale, cmd.From.Node, cmd.To)
	}
	severity := Warning
	if cmd.Cause == HolderStops {
		severity = Info
	}
	r.setEndpoint(at, cmd.To, severity, "node "+cmd.From.Node+" "+string(cmd.Cause))
	return nil
}

func (r *Record) setEndpoint(at time.Time, node string, severity Severity, reason string) {
	r.Endpoint = EndpointHolder{Node: node, Term: max(r.Endpoint.Term+1, r.Term)}
	r.addEvent(at, Event{
		Kind: EventEndpoint, Severity: severity, Node: node, Message: "the endpoint moves to node " + node, Reason: reason,
	})
}
