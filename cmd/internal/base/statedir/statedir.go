// Package statedir knows where the ramds of a host keep their state, and what a running one says there of itself.
package statedir

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// AdminToken is the file in ramd's directory that has the admin token.
const AdminToken = "admin.token"

// Running describes a running ramd, for commands that look for it.
type Running struct {
	PID     int    `json:"pid"`
	Address string `json:"address"`
	Node    string `json:"node"`
	Cluster string `json:"cluster"`
	// Started is when it was started. It changes with a restart, which may keep the PID.
	Started time.Time `json:"started,omitzero"`
}

// RunningPath returns the file that holds Running. It is blank while no ramd runs.
func RunningPath(dataDir string) string { return filepath.Join(dataDir, "ramd.json") }

// Default returns the directory that holds ramd's data directories, as CLUSTER/NODE, if --data-dir is not given.
func Default() (string, error) {
	if os.Geteuid() == 0 {
		return "/var/lib/ram", nil
	}
	state := os.Getenv("XDG_STATE_HOME")
	if state == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("could not choose a state directory: %w: use --data-dir", err)
		}
		state = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(state, "ram"), nil
}

// AddressIn returns the address of the ramd that runs on a data directory; empty if there is none. It may have been killed.
func AddressIn(dataDir string) string {
	var r Running
	if b, err := os.ReadFile(RunningPath(dataDir)); err != nil || json.Unmarshal(b, &r) != nil {
		return ""
	}
	return r.Address
}

// Only returns the data directory of the only ramd that runs below a directory; empty if none runs there, or several.
func Only(parent string) string {
	files, _ := filepath.Glob(RunningPath(filepath.Join(parent, "*", "*")))
	found := ""
	for _, file := range files {
		dir := filepath.Dir(file)
		if AddressIn(dir) == "" {
			continue
		}
		if found != "" {
			return ""
		}
		found = dir
	}
	return found
}
