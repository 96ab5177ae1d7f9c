// Package statedir locates the state directories of the ramd processes on a host, and reads and writes the small
// files in them.
package statedir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/google/renameio/v2"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/strictjson"
)

// AdminToken is the name of the file in ramd's directory that contains the admin token.
const AdminToken = "admin.token"

// System is the parent of the data directories of the ramds that run as root.
const System = "/var/lib/ram"

// Running describes a running ramd, so that commands can find it.
type Running struct {
	PID     int    `json:"pid"`
	Address string `json:"address"`
	Node    string `json:"node"`
	Cluster string `json:"cluster"`
	// Started is the start time. It changes with a restart, which may keep the PID.
	Started time.Time `json:"started,omitzero"`
}

// RunningPath returns the path of the file that contains Running. The file is blank after a clean shutdown.
func RunningPath(dataDir string) string { return filepath.Join(dataDir, "ramd.json") }

// Default returns the parent of ramd's data directories, which are named CLUSTER/NODE unless --data-dir is given. For a
// user other than root, it fails if neither XDG_STATE_HOME nor the home directory is set.
func Default() (string, error) {
	if os.Geteuid() == 0 {
		return System, nil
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

// AddressIn returns the address of the ramd running on dataDir, or "" if there is none. The address of a killed ramd is
// still returned.
func AddressIn(dataDir string) string {
	var r Running
	// The file is blank after a clean shutdown. A command of any version must find a ramd of any other.
	if err := ReadJSON(RunningPath(dataDir), &r); err != nil && !errors.Is(err, strictjson.ErrNewer) {
		return ""
	}
	return r.Address
}

// ClusterVariable is the environment variable that selects a cluster on a host with the ramds of several.
const ClusterVariable = "RAM_CLUSTER"

// List returns the data directories below parent in which a ramd of the named cluster has run. An empty name selects
// every cluster.
func List(parent, cluster string) (dirs []string) {
	files, _ := filepath.Glob(RunningPath(filepath.Join(parent, cmp.Or(cluster, "*"), "*")))
	for _, file := range files {
		dirs = append(dirs, filepath.Dir(file))
	}
	return dirs
}

// Only returns the only directory of List in which a ramd is running, or "" if there is not exactly one.
func Only(parent, cluster string) string {
	found := ""
	for _, dir := range List(parent, cluster) {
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

// ReadJSON decodes a file into v. The error wraps fs.ErrNotExist if the file is missing, and is that of
// strictjson.DecodeFile if it cannot be decoded.
func ReadJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return strictjson.DecodeFile(path, text, v, "check the disk, and restore or delete the file")
}

// ReadCache returns the content of a file without which ramd works correctly, and that it will write again. It returns
// the zero value if the file is missing. If the file cannot be read or decoded, ReadCache also logs that.
func ReadCache[T any](log zerolog.Logger, path string) T {
	var v, none T
	if err := ReadJSON(path, &v); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			log.Warn().Err(err).Msg("ignored a cache file, which ramd writes again; no action is needed unless this recurs")
		}
		return none
	}
	return v
}

// WriteJSON atomically replaces a file with the JSON encoding of v. Only the owner can read the file.
func WriteJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return renameio.WriteFile(path, append(text, '\n'), 0o600)
}
