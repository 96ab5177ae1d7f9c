package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// StateDir manages ramd's private directory, which holds state files and the server's socket. Its content survives the
// replacement of the data directory.
type StateDir struct {
	dir *Location
}

// SocketDir is the directory of the server's unix socket. Only ramd and PostgreSQL's user may
// enter it.
func (s *StateDir) SocketDir() string { return filepath.Join(s.dir.StateDir, "run") }

// SocketPath returns the path of the Unix socket that a server with the given port creates in SocketDir.
func (s *StateDir) SocketPath(port int) string {
	return filepath.Join(s.SocketDir(), ".s.PGSQL."+strconv.Itoa(port))
}

// Prepare creates the directories below StateDir. PostgreSQL's user owns SocketDir, and may traverse StateDir but
// not list it.
func (s *StateDir) Prepare() error {
	if err := os.MkdirAll(s.dir.StateDir, 0o700); err != nil {
		return fmt.Errorf("create ramd's directory: %w", err)
	}
	if s.dir.User.Other {
		if err := s.dir.User.GrantTraversal(s.dir.StateDir); err != nil {
			return fmt.Errorf("allow system user %s to enter ramd's directory: %w", s.dir.User.Name, err)
		}
	}
	if err := s.dir.User.WithRoot().MakeDir(s.SocketDir()); err != nil {
		return fmt.Errorf("create the directory for PostgreSQL's socket: %w", err)
	}
	return s.dir.User.CheckTraversal(s.SocketDir())
}

// CheckOwnership returns an error if PostgreSQL's user could replace StateDir or its contents. The directory
// holds the cluster's secrets, and ramd does not use root privileges in a location that this user controls.
func (s *StateDir) CheckOwnership() error {
	if !s.dir.User.CanRedirect(s.SocketDir()) {
		return nil
	}
	return fmt.Errorf("ramd's directory %s is in a location that system user %s can modify, or belongs to that user: "+
		"move it to a directory owned by root, such as /var/lib/ram, and start ramd with that --data-dir",
		s.dir.StateDir, s.dir.User.Name)
}

// Write writes a state file into StateDir, as JSON, atomically and durably.
func (s *StateDir) Write(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.dir.StateDir, 0o700); err != nil {
		return fmt.Errorf("create ramd's directory: %w", err)
	}
	var ramd sysuser.User // the zero User does not change the owner
	return ramd.WriteFile(filepath.Join(s.dir.StateDir, name), append(text, '\n'))
}

// Read decodes a state file into value, and reports whether the file exists. It returns the errors of
// strictjson.DecodeFile. Neither a crash nor a full disk causes those, because Write is atomic.
func (s *StateDir) Read(name string, value any) (bool, error) {
	path := filepath.Join(s.dir.StateDir, name)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, strictjson.DecodeFile(path, text, value, "check the disk, and restore or delete the file")
}

// remove removes a state file durably.
func (s *StateDir) remove(name string) error {
	return RemoveDurably(sysuser.User{}, filepath.Join(s.dir.StateDir, name))
}
