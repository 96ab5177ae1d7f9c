package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/ramhq/ram/pg/sysuser"
)

// RestoreSwitch switches restore_command off and on. While it is off, the command of RestoreCommand fails
// within a millisecond. That makes promotions fast, because PostgreSQL then asks for several files
// that cannot exist. The zero value is always on.
type RestoreSwitch struct {
	as   sysuser.User
	flag string
}

// NewRestoreSwitch returns the switch with a flag file, which exists while restore_command is off. The
// directory of the file must exist, and as, PostgreSQL's user, must be able to see the file.
func NewRestoreSwitch(as sysuser.User, flag string) RestoreSwitch { return RestoreSwitch{as, flag} }

// Disable switches restore_command off. It is no error if it is off already.
func (g RestoreSwitch) Disable() error {
	if err := g.as.CreateFlag(g.flag); err != nil {
		return fmt.Errorf("disable restore_command: %w", err)
	}
	return nil
}

// Enable switches restore_command on. It is no error if it is on already.
func (g RestoreSwitch) Enable() error {
	if err := g.as.Remove(g.flag); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("enable restore_command: %w", err)
	}
	return nil
}

// Disabled reports whether restore_command is off.
func (g RestoreSwitch) Disabled() bool {
	_, err := g.as.Lstat(g.flag)
	return g.flag != "" && err == nil
}

// ArchiveCommand returns the value of archive_command. The command asks the ramd that listens on
// socket, unless a marker file in the directory markers says that the file is archived already. So
// a backlog does not need a new process for each file. markers is the directory in ArchiverConfig,
// and may be empty. All paths are absolute.
func ArchiveCommand(ramd, socket, markers string) string {
	push := "exec " + quote(ramd) + " wal push --socket " + quote(socket) + " %f"
	if markers == "" {
		return push
	}
	return "test -e " + quote(markers) + "/%f || " + push
}

// RestoreCommand returns the value of restore_command for a standby and for pg_rewind. If the
// archive cannot be reached, the command reports that the file does not exist. PostgreSQL then
// tries streaming replication, and later the archive again. flag is the file that
// switches the command off, and may be empty.
func RestoreCommand(ramd, socket, flag string) string {
	fetch := "exec " + quote(ramd) + " wal fetch --socket " + quote(socket) + ` %f "%p"`
	if flag == "" {
		return fetch
	}
	return "test ! -e " + quote(flag) + " && " + fetch
}

// RecoveryCommand returns the value of restore_command for point-in-time recovery. If the archive
// cannot be reached, the command waits and finally stops the server. Otherwise PostgreSQL would
// assume the end of the WAL and end recovery before the target. A server that was stopped in this
// way continues its recovery after the next start.
func RecoveryCommand(ramd, socket string) string {
	return "exec " + quote(ramd) + " wal fetch --strict --socket " + quote(socket) + ` %f "%p"`
}

// quote returns a path as one word for the shell, without placeholders for PostgreSQL.
func quote(path string) string {
	return "'" + strings.NewReplacer("'", `'\''`, "%", "%%").Replace(path) + "'"
}
