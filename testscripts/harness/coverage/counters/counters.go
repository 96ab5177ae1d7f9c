// Package counters makes a program that was built with -cover save its counters while it runs. Go saves them only at
// the exit, and the tests kill many processes. A program imports this package for that side effect.
package counters

import (
	"os"
	"path/filepath"
	"runtime/coverage"
	"time"
)

// dir receives the counters, and must be writable for all users. The linker sets it, because ram clears the environment
// of several of its processes.
var dir string

// interval is the most work whose coverage a killed process loses.
const interval = time.Second

func init() {
	if dir == "" {
		return
	}
	os.Setenv("GOCOVERDIR", dir) // the main package, which is initialized last, reads it
	go func() {
		var previous string
		for range time.Tick(interval) {
			previous = save(previous)
		}
	}()
}

// save writes the counters to a new file, removes the previous one, and returns the path of the file that remains. It
// ignores errors, which only lower the measured coverage and must not disturb the program.
func save(previous string) string {
	// Go chooses the name of the file, so it gets a directory of its own.
	private, err := os.MkdirTemp(dir, "process")
	if err != nil {
		return previous
	}
	defer os.RemoveAll(private)
	if coverage.WriteCountersDir(private) != nil {
		return previous
	}
	written, _ := os.ReadDir(private)
	if len(written) != 1 {
		return previous
	}
	saved := filepath.Join(dir, written[0].Name())
	if os.Rename(filepath.Join(private, written[0].Name()), saved) != nil {
		return previous
	}
	_ = os.Remove(previous)
	return saved
}
