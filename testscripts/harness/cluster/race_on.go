//go:build race

package cluster

// raceEnabled reports whether the tests, and hence ramd, are built with the race detector.
const raceEnabled = true
