// Package fieldtest checks that an encoding or a comparison covers every field of a struct. Unlike reconciletest, it
// does not import the simulation, so the tests of package state can use it without compiling the simulation again.
package fieldtest
