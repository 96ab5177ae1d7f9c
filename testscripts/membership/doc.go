// Package membership tests how a cluster forms, how nodes join, move and leave, and the tokens, secrets and roles that
// give nodes and operators access. Its benchmarks measure the cost of forming and running a cluster.
package membership
