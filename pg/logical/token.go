package logical

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// schemaTemplate creates the migration's objects on one side. They are empty views, whose comments hold the state. A
// table would become part of every publication FOR ALL TABLES, and stop the subscribers that lack it.
//
//   - token has a token as JSON, and is locked by each claim.
//   - baseline has the digests of the schema at the time of the copy, or of the cutover to this side.
const schemaTemplate = `CREATE SCHEMA %[1]s;
CREATE VIEW %[1]s.token AS SELECT;
CREATE VIEW %[1]s.baseline AS SELECT`

// token is the highest fencing token that a side has seen, with the facts that must be as durable as its rows.
type token struct {
	Serial uint64 `json:"serial"`
	Term   uint64 `json:"term"`
	// Applied is, on the cluster, a position of the origin up to which it has all changes. The guard never passes it.
	Applied pg.LSN `json:"applied"`
	// Drained is set if the stage with this serial has given the side all rows and sequence values of the other.
	Drained bool `json:"drained,omitempty"`
	// Unfilled is, on the source, the OID of a new table that is published, but whose earlier rows the destination may
	// lack. It is zero for none.
	Unfilled uint32 `json:"unfilled,omitempty"`
}

// errNoSchema is returned if a side lacks the migration's schema.
var errNoSchema = errors.New("the schema of the migration does not exist")

// createSchema creates the migration's objects in one transaction. It fails if they exist.
func (d *database) createSchema(ctx context.Context) error {
	m := d.migration
	return d.run(ctx, fmt.Sprintf(schemaTemplate, m.name())+"; "+m.tokenStatement(token{Serial: m.Serial, Term: m.Term}))
}

func (m *Migration) tokenStatement(t token) string {
	text, _ := json.Marshal(t) // none of its fields can fail
	return "COMMENT ON VIEW " + m.name() + ".token IS " + literal(string(text))
}

// readToken returns the side's token, errNoSchema, or ErrSuperseded if the token is higher than the migration's. It takes
// no lock, and writes nothing.
func (d *database) readToken(ctx context.Context) (stored token, err error) {
	m := d.migration
	var text string
	err = d.get(ctx, "SELECT coalesce(obj_description(to_regclass('"+m.name()+".token'), 'pg_class'), '')", &text)
	if err != nil {
		return token{}, err
	}
	if text == "" {
		return token{}, d.wrap(errNoSchema)
	}
	if err := json.Unmarshal([]byte(text), &stored); err != nil {
		return token{}, d.wrap(fmt.Errorf("read the comment on %s.token: %w", m.name(), err))
	}
	if cmp.Or(cmp.Compare(stored.Serial, m.Serial), cmp.Compare(stored.Term, m.Term)) > 0 {
		return token{}, ErrSuperseded
	}
	return stored, nil
}

// updateToken locks the token until the current transaction ends, raises it to the migration's, and applies change, which
// may be nil. Its errors are those of readToken.
func (d *database) updateToken(ctx context.Context, change func(*token)) error {
	m := d.migration
	// If this process is suspended, its lock must not keep another node from opening the database.
	// The lock's mode admits readers, because pg_dump before version 16 keeps its lock on a view until it ends.
	err := d.run(ctx, "SET LOCAL idle_in_transaction_session_timeout = '5s'; SET LOCAL lock_timeout = '10s'; "+
		"LOCK "+m.name()+".token IN EXCLUSIVE MODE")
	if session.HasCode(err, undefinedSchema, undefinedTable) {
		return d.wrap(errNoSchema)
	}
	if err != nil {
		return err
	}
	stored, err := d.readToken(ctx)
	if err != nil {
		return err
	}
	next := stored
	next.Serial = m.Serial
	next.Term = m.Term
	next.Drained = stored.Drained && stored.Serial == m.Serial
	if change != nil {
		change(&next)
	}
	if next == stored {
		return nil
	}
	// The event triggers of users must not run in a superuser's session.
	return inOrder(ctx, d.suspendTriggers, d.statement(m.tokenStatement(next)))
}

// claim runs work in a transaction that first stores the fencing token. It returns ErrSuperseded if the side has seen a
// higher one, and errNoSchema if it has none.
func (d *database) claim(ctx context.Context, work func() error) error {
	return d.transaction(ctx, "BEGIN", func() error {
		if err := d.updateToken(ctx, nil); err != nil {
			return err
		}
		return work()
	})
}

// awaitDurable claims the side, and applies change to its token as updateToken does. It returns when no failover of this
// side can lose that or any earlier commit, including asynchronous ones.
func (d *database) awaitDurable(ctx context.Context, change func(*token)) error {
	// This is a synchronous commit, and WAL is flushed and replicated in order.
	err := d.transaction(ctx, "BEGIN", func() error {
		if err := d.updateToken(ctx, change); err != nil {
			return err
		}
		return d.run(ctx, "SELECT "+emptyWrite) // the token may be unchanged
	})
	if err != nil || d.side == OnOrigin {
		return err
	}
	// That suffices in a cluster with synchronous standbys. On the origin, nothing more is possible.
	var position string
	var isSynchronous bool
	err = d.get(ctx, "SELECT pg_current_wal_flush_lsn()::text, current_setting('synchronous_standby_names') <> ''",
		&position, &isSynchronous)
	if err != nil || isSynchronous {
		return err
	}
	// An asynchronous cluster promotes the standby with the most WAL. The prefix selects the nodes of the cluster. If
	// none of them streams, there is nothing to wait for.
	return d.awaitTrue(ctx, "a standby to receive the changes", fmt.Sprintf(`SELECT coalesce(max(flush_lsn) >= %s, true)
		FROM pg_stat_replication WHERE state = 'streaming' AND starts_with(application_name, %s)`,
		literal(position), literal(pg.SlotPrefix)))
}
