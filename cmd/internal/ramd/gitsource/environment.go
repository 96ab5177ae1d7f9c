package gitsource

import (
	"os"
	"strings"
	"sync/atomic"
)

// envPrefix begins the names of the environment variables that a commit may read.
const envPrefix = "SPEC_"

// environment is the part of ramd's environment that a commit may read. A commit is evaluated before it is approved,
// and its errors are shown to viewers and sent to the forge, so it must not have access to ramd's credentials.
type environment struct {
	// denied is set once another variable has been requested.
	denied atomic.Bool
}

func (e *environment) lookup(name string) (string, bool) {
	if !strings.HasPrefix(name, envPrefix) {
		e.denied.Store(true)
		return "", false
	}
	return os.LookupEnv(name)
}
