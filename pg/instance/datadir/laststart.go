package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
)

// optionsFile is written by every postmaster when it starts. pg_basebackup and pg_rewind leave none. See
// https://www.postgresql.org/docs/current/storage-file-layout.html.
const optionsFile = "postmaster.opts"

// LastStart identifies the server that was last started on the data directory. The value is the modification time of
// postmaster.opts, in nanoseconds since 1970. If that file is missing, it is the negated time of the control file, which
// every server updates, so that a removal of postmaster.opts cannot hide a later start. LastStart returns an error if the
// directory cannot be read, or has neither file.
func (d *Dir) LastStart() (int64, error) { return d.lastStartIn(d.Path) }

func (l *Location) lastStartIn(dir string) (int64, error) {
	info, err := l.User.Lstat(filepath.Join(dir, optionsFile))
	sign := int64(1)
	if errors.Is(err, fs.ErrNotExist) {
		info, err = l.User.Lstat(filepath.Join(dir, "global", "pg_control"))
		sign = -1
	}
	if err != nil {
		return 0, fmt.Errorf("read the last start of PostgreSQL: %w", err)
	}
	return sign * info.ModTime().UnixNano(), nil
}

func (l *Location) mayRecordStarts() bool { return l.RecordsStarts != nil && l.RecordsStarts() }

// writeTrustedMarker writes the marker of a directory that ram has just built or repaired. The marker then shows any later
// start, even if ramd dies before it has observed the directory.
func (l *Location) writeTrustedMarker(dir string, m Marker) (err error) {
	if l.mayRecordStarts() {
		if m.TrustedStart, err = l.lastStartIn(dir); err != nil {
			return err
		}
	}
	return l.WriteMarker(dir, m)
}

// TrustStart changes Marker.TrustedStart in current, the marker of the data directory. It writes nothing if that is
// unchanged, or if Config.RecordsStarts forbids it. The caller must not replace the directory concurrently.
func (d *Dir) TrustStart(current Marker, start int64) error {
	if current.TrustedStart == start || !d.mayRecordStarts() {
		return nil
	}
	current.TrustedStart = start
	return d.WriteMarker(d.Path, current)
}

// LastCommandLine returns the command line of that postmaster, or an empty string if it cannot be read. pg_ctl restart
// repeats the options of the previous postmaster.
func (d *Dir) LastCommandLine() string {
	text, _, _ := d.User.ReadFile(filepath.Join(d.Path, optionsFile))
	return string(text)
}

// LastStartKeptQuotes reports whether that command line has a quoted list of socket directories, which every version of ram
// passes. pg_ctl restart loses the quotes, because it passes the options through a shell.
func (d *Dir) LastStartKeptQuotes() bool {
	return strings.Contains(d.LastCommandLine(), `unix_socket_directories="`)
}

// FlushLastStart tries to make the result of LastStart survive a power failure, because PostgreSQL does not flush the
// file. If that fails, LastStart may afterwards show a start that has not happened.
func (d *Dir) FlushLastStart() {
	file, err := d.User.OpenRegular(filepath.Join(d.Path, optionsFile))
	if err != nil {
		return
	}
	defer file.Close()
	_ = file.Sync()
}
