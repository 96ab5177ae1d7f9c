package outside

import (
	"bytes"
	"io/fs"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// ConfigFile is a configuration file to be written when a server is released from ram's management. Its methods return
// an error if a file cannot be written.
type ConfigFile struct {
	Path string      `json:"path"`
	Text []byte      `json:"text,omitempty"`
	Mode fs.FileMode `json:"mode,omitempty"`
	// SavedPath, if set, is the path of the file saved before the adoption. Write then copies that file to Path and
	// ignores Text.
	SavedPath string `json:"saved_path,omitempty"`
	// Replaced is the operator's content that Write overwrites. It is nil if there is none, and empty but not nil for
	// an empty file.
	Replaced []byte `json:"replaced"`
}

// Write writes the file to Path.
func (f ConfigFile) Write(as sysuser.User) error {
	if f.SavedPath != "" {
		return as.Copy(f.SavedPath, f.Path)
	}
	return writeWithMode(as, f.Path, f.Text, f.Mode)
}

// Restore undoes Write by restoring Replaced. It does nothing if Replaced is nil.
func (f ConfigFile) Restore(as sysuser.User) error {
	if f.Replaced == nil {
		return nil
	}
	return writeWithMode(as, f.Path, f.Replaced, f.Mode)
}

// SaveReplaced writes f.Replaced to f.Path with the suffix ".before-ram". It does nothing if f.Text already contains
// that content.
func (f ConfigFile) SaveReplaced(as sysuser.User) error {
	if bytes.Contains(f.Text, f.Replaced) {
		return nil
	}
	return writeWithMode(as, f.Path+".before-ram", f.Replaced, f.Mode)
}

func writeWithMode(as sysuser.User, path string, text []byte, mode fs.FileMode) error {
	if err := as.WriteFile(path, text); err != nil {
		return err
	}
	return as.Chmod(path, mode)
}
