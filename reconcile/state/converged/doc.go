// Package converged has the tests of package state that begin with a converged, simulated cluster.
//
// Package state also has tests of its unexported functions. If both kinds were in one directory, go test would compile
// the simulation and all packages between it and package state a second time.
package converged
