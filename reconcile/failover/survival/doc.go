// Package survival computes what a cluster survives: the outcome of the loss of each node, zone and site.
//
// It has no rules for the choice of a primary or of a sync set: it removes the lost nodes from the input of the
// functions that make those choices.
package survival
