package pgbouncer

import (
	"maps"
	"regexp"
	"sync"
	"time"
)

// rejections holds the logins that PostgreSQL has recently rejected because of their database or user. The zero value is
// empty. It is safe for concurrent use.
//
// If PostgreSQL rejects the logins of a pool, PgBouncer 1.18 keeps the pool's clients waiting and retries, even after
// they have left. SHOW POOLS does not distinguish that from a full pool. Only the log does.
type rejections struct {
	mu     sync.Mutex
	latest map[login]rejection
}

// login identifies the logins that a rejection concerns. A field is empty if PostgreSQL's message does not name it.
type login struct{ database, user string }

type rejection struct {
	message string // PostgreSQL's
	at      time.Time
}

// rejectionLifetime is how long a rejection is kept. It exceeds PgBouncer's default query_wait_timeout.
const rejectionLifetime = 3 * time.Minute

// PgBouncer's log has neither the SQLSTATE nor the pool of a failed login, so the names are taken from PostgreSQL's
// message. One that is translated is not recognized. A message without a name, such as that about max_connections,
// concerns the whole server.
var (
	// failedLogin has two forms: that for a pool's first login, and that for later ones.
	failedLogin  = regexp.MustCompile(`^(?:server|S:) login failed: FATAL:? (.*)`)
	databaseName = regexp.MustCompile(`\bdatabase "([^"]*)"`)
	userName     = regexp.MustCompile(`\b(?:user|role) "([^"]*)"`)
)

// record examines a message of PgBouncer's log, and keeps it if it is such a rejection.
func (r *rejections) record(logged string) {
	message := firstGroup(failedLogin, logged)
	rejected := login{database: firstGroup(databaseName, message), user: firstGroup(userName, message)}
	if rejected == (login{}) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.latest == nil {
		r.latest = map[login]rejection{}
	}
	maps.DeleteFunc(r.latest, func(_ login, old rejection) bool { return time.Since(old.at) > rejectionLifetime })
	r.latest[rejected] = rejection{message: message, at: time.Now()}
}

// within returns the message of a rejection that concerns a pool and is at most period old, or an empty string.
func (r *rejections) within(period time.Duration, pool login) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, key := range []login{pool, {database: pool.database}, {user: pool.user}} {
		if found, ok := r.latest[key]; ok && time.Since(found.at) <= period {
			return found.message
		}
	}
	return ""
}

// firstGroup returns the text of a pattern's first group, or an empty string if the pattern does not match.
func firstGroup(pattern *regexp.Regexp, text string) string {
	match := pattern.FindStringSubmatch(text)
	if match == nil {
		return ""
	}
	return match[1]
}
