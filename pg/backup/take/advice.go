package take

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/backup"
)

// ErrDoubt is returned if databases or tablespaces have changed during a backup in a way that recovery may be unable to
// repeat. No verification could tell whether such a backup has the right data. Another attempt may succeed.
var ErrDoubt = errors.New("the backup may not restore to the server's data")

var (
	errTimelineChanged = errors.New("the server's timeline changed during the backup (failover or promotion)")
	errDamagedPages    = errors.New("data pages of the server are damaged")
)

// recoveryConflict is the SQLSTATE of a statement that a standby has canceled in order to continue replay.
const recoveryConflict = "40001"

// IsRecoveryConflict reports whether a backup has failed because its standby canceled one of its statements. Another
// attempt usually succeeds, because those statements are short.
func IsRecoveryConflict(err error) bool {
	serverError, ok := errors.AsType[*pgconn.PgError](err)
	return ok && serverError.Code == recoveryConflict
}

// advise appends the operator's next action to an error of the server, its files or the repository.
func advise(err error) error {
	if action := nextAction(err); action != "" {
		return fmt.Errorf("%w; %s", err, action)
	}
	return err
}

func nextAction(err error) string {
	// Check this first, because a repository error can wrap an error of the network or of a file.
	if errors.Is(err, backup.ErrUnavailable) {
		return "make sure that the repository can be reached and has free space, then take another backup"
	}
	if errors.Is(err, errDamagedPages) {
		return "restore them from an older backup or another node; ramd's log names more of them"
	}
	if errors.Is(err, ErrDoubt) {
		return "take a backup while no tablespace is created, and no database is moved or copied as files"
	}
	if serverError, ok := errors.AsType[*pgconn.PgError](err); ok {
		return serverAction(serverError)
	}
	if _, isOfFile := errors.AsType[*fs.PathError](err); isOfFile {
		if errors.Is(err, fs.ErrPermission) {
			return "make that file readable for PostgreSQL's system user, or move it elsewhere, then take another backup"
		}
		return ""
	}
	_, isNetwork := errors.AsType[net.Error](err)
	if isNetwork || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) {
		return "make sure that the server is running (its log shows why it stopped, or ended the backup's session), " +
			"then take another backup"
	}
	return ""
}

// serverAction chooses the next action by SQLSTATE, which is independent of the server's locale. Only the promotion
// error also needs the message, because it shares its SQLSTATE with other errors. See
// https://www.postgresql.org/docs/current/errcodes-appendix.html.
func serverAction(err *pgconn.PgError) string {
	switch err.Code {
	case recoveryConflict:
		return "take another backup when the standby has caught up, or take it from another node"
	case "53300":
		return "raise superuser_reserved_connections, or end some sessions"
	case "53400":
		return "raise max_replication_slots, or drop an unused replication slot"
	case "57P01":
		return "the server's log shows whether it was stopped, or wrote WAL faster than the backup could store it; in the " +
			"second case raise workers or max_slot_wal_keep_size, then take another backup"
	case "57P02", "57P03":
		return "take another backup when the server is running"
	case "55000":
		if strings.Contains(err.Message, "promoted") {
			return "take another backup: this standby was promoted"
		}
	}
	return err.Hint
}
