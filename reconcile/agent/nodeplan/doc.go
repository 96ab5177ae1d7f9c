// Package nodeplan decides the next action of a node's agent. The inputs are the node's assignment and the state of the
// host: data directory, server and configuration files. NextAction returns one action, such as clone, start or promote.
// The agent executes it, observes the host and calls NextAction again, until no action is left.
package nodeplan
