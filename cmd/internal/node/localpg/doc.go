// Package localpg observes the PostgreSQL server of this node, and executes the agent's actions.
//
// The agent (reconcile/agent) chooses the next action, and Manager executes it with PostgreSQL's binaries and files
// (pg/instance) or passes it to the responsible package in cmd/internal/node. New connects the parts from those
// packages, and the daemon runs their background loops.
//
// The serial of the node's assignment is written into the configuration, so an observation shows which one the files
// have, which one the server has loaded, and with which one it was started.
package localpg
