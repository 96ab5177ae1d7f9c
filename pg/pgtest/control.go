package pgtest

import (
	"errors"
	"os"
	"path/filepath"
)

// TearControlFile overwrites a byte of the node's pg_control, as if the file had been read during a write. A running
// server rewrites the file at its next checkpoint. It may be called repeatedly, and from any goroutine.
func (n *Node) TearControlFile() error {
	f, err := os.OpenFile(filepath.Join(n.DataDir(), "global", "pg_control"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	const modificationTime = 30 // one of its high bytes, which are zero
	_, err = f.WriteAt([]byte{1}, modificationTime)
	return errors.Join(err, f.Close())
}
