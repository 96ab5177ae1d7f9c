// Package failures tests how clusters on loopback addresses report and survive killed processes, lost hosts, damaged
// files and the loss of a majority. Failures that need a real network, such as partitions, belong in package faults.
package failures
