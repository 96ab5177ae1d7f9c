// Package survival computes what a cluster survives: the outcome of the loss of each node, zone and site.
package survival
