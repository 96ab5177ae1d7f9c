package take

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/backup"
)

// These are SQLSTATEs; see https://www.postgresql.org/docs/current/errcodes-appendix.html.
const (
	dataCorrupted         = "XX001"
	insufficientPrivilege = "42501"
)

// errTimelineChanged is returned when the server's timeline changes during the backup.
var errTimelineChanged = errors.New("the server's timeline changed during the backup (failover or promotion)")

// advise appends the operator's next action to a server, connection or repository error. The role argument is the
// database role of the connection.
func advise(err error, role string) error {
	if action := nextAction(err, role); action != "" {
		return fmt.Errorf("%w; %s", err, action)
	}
	return err
}

func nextAction(err error, role string) string {
	// Check this first, because a repository error can wrap a network error.
	if errors.Is(err, backup.ErrUnavailable) {
		return "make sure that the repository can be reached and has free space, then take another backup"
	}
	if serverError, ok := errors.AsType[*pgconn.PgError](err); ok {
		// The role is checked only at the login. Afterwards, this code is that of EACCES.
		if serverError.Code == insufficientPrivilege && !errors.As(err, new(*pgconn.ConnectError)) {
			return "make that file readable for PostgreSQL's system user, or move it elsewhere, then take another backup"
		}
		return serverAction(serverError, role)
	}
	_, isNetwork := errors.AsType[net.Error](err)
	disconnected := errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed)
	if isNetwork || disconnected {
		return "make sure that the server is running (see its log for why it stopped), then take another backup"
	}
	return ""
}

// serverAction chooses the next action by SQLSTATE, which is independent of the server's locale. Only the promotion
// error also needs the message, because it shares its SQLSTATE with other errors. See
// https://www.postgresql.org/docs/current/errcodes-appendix.html.
func serverAction(err *pgconn.PgError, role string) string {
	switch err.Code {
	case "28P01", "28000":
		return fmt.Sprintf("check the password of role %s, and that pg_hba.conf allows it to connect for replication", role)
	case "53300":
		return "raise max_wal_senders, or wait until another backup has finished or a standby has disconnected"
	case "53400":
		return "raise max_replication_slots, or drop an unused replication slot"
	case insufficientPrivilege:
		return fmt.Sprintf("give role %s the attribute REPLICATION", role)
	case "57P01":
		return "the server's log shows whether it was stopped or the backup needed more WAL than " +
			"max_slot_wal_keep_size allows; in the second case raise that setting, then take another backup"
	case "57P02", "57P03":
		return "take another backup when the server is running"
	case dataCorrupted:
		return "data pages of the server are damaged: see its log and the warnings above, and restore them from an " +
			"older backup or another node"
	case "55000":
		if strings.Contains(err.Message, "promoted") {
			return "take another backup: this standby was promoted"
		}
	}
	return err.Hint
}
