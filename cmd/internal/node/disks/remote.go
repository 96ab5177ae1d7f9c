package disks

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/reconcile/state"
)

// measurement is the file system of a directory. The zero value means that it could not be measured.
type measurement struct {
	valid  bool
	device uint64
	space  state.FileSystem
}

func measure(path string) measurement {
	var stat unix.Stat_t
	if unix.Stat(path, &stat) != nil {
		return measurement{}
	}
	space, err := spaceAt(path)
	return measurement{valid: err == nil, device: stat.Dev, space: space}
}

// remoteWait is how long the measurement of a repository may delay that of PostgreSQL's disks.
const remoteWait = 50 * time.Millisecond

// remoteDir measures a directory whose system calls may block forever, as on an NFS mount without its server. The zero
// value is ready for use. It is not safe for concurrent use.
type remoteDir struct {
	pending chan measurement // nil unless a call is in progress
	latest  measurement
}

// measure starts call unless the previous one is still blocked, and returns the latest result.
func (r *remoteDir) measure(call func() measurement) measurement {
	if r.pending == nil {
		result := make(chan measurement, 1)
		go func() { result <- call() }()
		r.pending = result
	} else if len(r.pending) == 0 {
		return r.latest // the previous call is still blocked
	}
	select {
	case r.latest = <-r.pending:
		r.pending = nil
	case <-time.After(remoteWait):
	}
	return r.latest
}
