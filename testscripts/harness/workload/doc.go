// Package workload provides the applications of cluster tests: their tables, and clients that keep writing or reading
// while a test changes the cluster. Its functions fail the test on error, unless they return one.
package workload
