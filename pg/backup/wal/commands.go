package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// RestoreSwitch enables and disables restore_command. While it is disabled, the command from RestoreCommand fails
// within a millisecond. This speeds up promotion, during which PostgreSQL requests several files that cannot exist. The
// zero value is always enabled.
type RestoreSwitch struct {
	as   sysuser.User
	flag string
}

// NewRestoreSwitch returns a switch backed by a flag file, which exists while restore_command is disabled. The file's
// directory must exist and be accessible to as, PostgreSQL's user.
func NewRestoreSwitch(as sysuser.User, flag string) RestoreSwitch { return RestoreSwitch{as, flag} }

// Disable disables restore_command. It is idempotent, and fails if the flag file cannot be created.
func (s RestoreSwitch) Disable() error {
	if err := s.as.CreateFlag(s.flag); err != nil {
		return fmt.Errorf("disable restore_command: %w", err)
	}
	return nil
}

// Enable enables restore_command. It is idempotent, and fails if the flag file cannot be removed.
func (s RestoreSwitch) Enable() error {
	if err := s.as.Remove(s.flag); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("enable restore_command: %w", err)
	}
	return nil
}

// Disabled reports whether restore_command is disabled.
func (s RestoreSwitch) Disabled() bool {
	_, err := s.as.Lstat(s.flag)
	return s.flag != "" && err == nil
}

// ArchiveCommand returns the value of archive_command. The command sends a request to the ramd listening on socket,
// unless a marker file shows that the file is already archived; this avoids starting ramd for each file of a backlog.
// The markers argument is ArchiverConfig.MarkerDir and may be empty. All paths must be absolute.
func ArchiveCommand(ramd, socket, markers string) string {
	push := "exec " + quote(ramd) + " wal push --socket " + quote(socket) + " %f"
	if markers == "" {
		return push
	}
	return "test -e " + quote(markers) + "/%f || " + push
}

// RestoreCommand returns the value of restore_command for standbys and pg_rewind. If the archive is unreachable, the
// command reports the file as missing. PostgreSQL then tries streaming replication and later retries the archive. The
// flag argument is the flag file of a RestoreSwitch and may be empty.
//
// See https://www.postgresql.org/docs/current/warm-standby.html#STANDBY-SERVER-OPERATION.
func RestoreCommand(ramd, socket, flag string) string {
	fetch := "exec " + quote(ramd) + " wal fetch --socket " + quote(socket) + ` %f "%p"`
	if flag == "" {
		return fetch
	}
	return "test ! -e " + quote(flag) + " && " + fetch
}

// RecoveryCommand returns the value of restore_command for point-in-time recovery. If the archive is unreachable, the
// command retries and eventually stops the server. If it reported the file as missing instead, PostgreSQL would assume
// that it had reached the end of WAL, and would finish recovery before the target. A server stopped this way resumes
// recovery when it is restarted.
//
// cache is the CacheDir of a Fetcher with FetcherConfig.Shared, and may be empty. Moving a segment from there takes a
// fraction of the time that ramd needs to start and to copy it. A segment with a switchpoint is never there, because
// only FetchVia stores it for the earlier timeline too.
func RecoveryCommand(ramd, socket, cache string) string {
	fetch := "exec " + quote(ramd) + " wal fetch --strict --socket " + quote(socket) + ` %f "%p"`
	if cache == "" {
		return fetch
	}
	return "mv " + quote(cache) + `/%f "%p" 2>/dev/null || ` + fetch
}

// quote quotes a path as one shell word and escapes PostgreSQL's % placeholders.
func quote(path string) string {
	return "'" + strings.NewReplacer("'", `'\''`, "%", "%%").Replace(path) + "'"
}
