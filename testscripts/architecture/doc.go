// Package architecture checks the structure of the source tree: the layers of the packages, the purity of decision
// code, and the names that documents and comments mention. Its tests start no cluster, and make check runs them.
package architecture
