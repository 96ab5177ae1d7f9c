package repositories

import (
	"fmt"
	"os"

	"github.com/ramhq/ram/spec"
)

// KeyFileVersion returns a value that changes when the key file of a repository is replaced. Archiving must then switch
// to the new key, because WAL encrypted with the old key becomes unreadable once that key is lost.
func KeyFileVersion(r spec.Repository) string {
	if r.Encryption == nil {
		return ""
	}
	info, err := os.Stat(r.Encryption.KeyFile)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(info.ModTime().UnixNano(), info.Size())
}
