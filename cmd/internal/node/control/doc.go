// Package control configures, starts, stops and detaches the local server.
//
// It tests new settings before a restart, and reverts to the last working ones if a start fails. It also records
// which assignment has been applied.
package control
