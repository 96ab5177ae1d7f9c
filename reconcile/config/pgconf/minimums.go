package pgconf

import (
	"strconv"

	"github.com/ramhq/ram/pg"
)

// HotStandbyMinimums are the settings that must be at least as high on a standby as on the primary; otherwise the
// standby cannot replay WAL. They are raised on the standbys first, and lowered on the primary first.
//
// See https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-ADMIN.
var HotStandbyMinimums = []string{
	"max_connections",
	"max_locks_per_transaction",
	"max_prepared_transactions",
	"max_wal_senders",
	"max_worker_processes",
}

// ParseMinimum parses the value of one of the HotStandbyMinimums, as a major version of PostgreSQL does. It returns
// false if the value is empty or invalid.
func ParseMinimum(name, value string, major int) (int64, bool) {
	if value == "" {
		return 0, false
	}
	mayBeOctal := value != "0" && value[0] == '0'
	if n, err := strconv.ParseInt(value, 10, 64); err == nil && !mayBeOctal {
		return n, true // a plain decimal number, as nearly always
	}
	if s, ok := pg.LookupSetting(name, major); ok {
		value = s.Normalize(value)
	}
	n, err := strconv.ParseInt(value, 10, 64)
	return n, err == nil
}
