// Package control configures, starts, stops and detaches the local server.
//
// It tests new settings before a restart, reverts to the last working ones if a start fails, and makes clients wait
// while the primary restarts. It also records which assignment has been applied.
package control
