package sim

import (
	"iter"
	"os"
	"strconv"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// longSeries is the number of seeds from which each commit tests only a fifth.
const longSeries = 20

// skipIfShort leaves only the general search to -short. The scenarios of single features take minutes together, even
// with one seed each.
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() && t.Name() != "TestNoSeedBreaksARule" {
		t.Skip("integration test")
	}
}

// Seeds returns n consecutive seeds, beginning with RAM_TEST_SEED or 0. It may skip the test; see skipIfShort.
func Seeds(t *testing.T, n uint64) iter.Seq[uint64] {
	t.Helper()
	skipIfShort(t)
	first, _ := NumberFromEnv(t, "RAM_TEST_SEED")
	return func(yield func(uint64) bool) {
		for i := range n {
			if !yield(first + i) {
				return
			}
		}
	}
}

// SeedCount returns the number of seeds to test. If RAM_TEST_SEEDS is set, that is its value divided by share. Otherwise
// it is standard, but a sixteenth of that with -short, and a fifth of a long series unless the run is nightly.
func SeedCount(t *testing.T, standard, share uint64) uint64 {
	t.Helper()
	switch n, isSet := NumberFromEnv(t, "RAM_TEST_SEEDS"); {
	case isSet:
		return (n + share - 1) / share
	case testenv.Abridged(t):
		return (standard + 15) / 16
	case standard >= longSeries && !testenv.IsNightly():
		return (standard + 4) / 5
	}
	return standard
}

// NumberFromEnv returns the value of an environment variable, or 0 and false if it is empty. It fails the test if the
// value is not a number.
func NumberFromEnv(t *testing.T, name string) (n uint64, isSet bool) {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return 0, false
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n, true
}
