package pg

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// PostmasterPID is the content of postmaster.pid. The server adds lines while it starts, so all fields after PID may be
// zero.
type PostmasterPID struct {
	PID int
	// Standalone is set for a server in single-user mode, which accepts no connections.
	Standalone bool
	DataDir    string
	StartedAt  time.Time // to the second
	Port       int
	SocketDir  string // directory of the first socket; empty if there is none
	ListenAddr string // first listen address, or * for all; empty if there is none
	// SharedMemoryKey is the key and the ID of the System V shared memory segment that prevents a second server from
	// starting; empty if there is none.
	SharedMemoryKey string
	// Status is "starting", "stopping", "ready" or "standby".
	Status string
}

// Ready reports whether the server has finished starting: it accepts connections, or is a standby.
func (p PostmasterPID) Ready() bool { return p.Status == "ready" || p.Status == "standby" }

// ParsePostmasterPID parses the content of postmaster.pid. It returns an error for malformed content, and for an empty
// file, which a server has created but not yet written.
func ParsePostmasterPID(text string) (PostmasterPID, error) {
	lines := strings.Split(text, "\n")
	line := func(n int) string {
		if n < len(lines) {
			return strings.TrimSpace(lines[n])
		}
		return ""
	}
	pid, err := strconv.ParseInt(line(0), 10, 32)
	// A server in single-user mode writes its process ID negated. The lowest 32-bit number has no positive counterpart.
	if err != nil || pid == 0 || pid == -1<<31 {
		return PostmasterPID{}, fmt.Errorf("postmaster.pid begins with %q, which is not a process ID", line(0))
	}
	p := PostmasterPID{
		PID:             int(max(pid, -pid)),
		Standalone:      pid < 0,
		DataDir:         line(1),
		SocketDir:       line(4),
		ListenAddr:      line(5),
		SharedMemoryKey: strings.Join(strings.Fields(line(6)), " "),
		Status:          line(7),
	}
	if text := line(2); text != "" {
		seconds, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return PostmasterPID{}, fmt.Errorf("postmaster.pid: start time %q is not a number", text)
		}
		p.StartedAt = time.Unix(seconds, 0).UTC()
	}
	if text := line(3); text != "" {
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return PostmasterPID{}, fmt.Errorf("postmaster.pid: port %q is not a port", text)
		}
		p.Port = int(port)
	}
	return p, nil
}
