package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
)

// optionsFile is written by every postmaster when it starts. pg_basebackup and pg_rewind leave none. See
// https://www.postgresql.org/docs/current/storage-file-layout.html.
const optionsFile = "postmaster.opts"

// LastStart identifies the postmaster that was last started on a data directory. It is zero if there was none.
type LastStart struct {
	// ID is the modification time of postmaster.opts, in nanoseconds. Only its equality has a meaning.
	ID int64
	// CommandLine is the content of that file. pg_ctl restart repeats the command line of the previous postmaster.
	CommandLine string
}

// LastStart returns the latest start of a postmaster, or an error if postmaster.opts exists and cannot be read.
func (d *Dir) LastStart() (LastStart, error) {
	file, err := d.User.OpenRegular(filepath.Join(d.Path, optionsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return LastStart{}, nil
	}
	if err != nil {
		return LastStart{}, fmt.Errorf("read the last start of PostgreSQL: %w", err)
	}
	defer file.Close()
	info, statErr := file.Stat()
	text, readErr := io.ReadAll(file)
	if err := errors.Join(statErr, readErr); err != nil {
		return LastStart{}, fmt.Errorf("read the last start of PostgreSQL: %w", err)
	}
	return LastStart{ID: info.ModTime().UnixNano(), CommandLine: string(text)}, nil
}

// FlushLastStart makes the result of LastStart survive a power failure. PostgreSQL does not flush the file. It returns
// an error if the file exists and cannot be flushed.
func (d *Dir) FlushLastStart() error {
	file, err := d.User.OpenRegular(filepath.Join(d.Path, optionsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}
