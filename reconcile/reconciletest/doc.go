// Package reconciletest provides test helpers for the packages below reconcile. It builds specs and cluster states from
// a compact notation, applies commands, and runs transcripts.
package reconciletest
