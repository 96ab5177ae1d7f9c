package logical

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// Link is a session on each side, with which the subscriptions of a migration are supervised. It connects on first use,
// and again after an error. It is not safe for concurrent use. The caller must close it.
type Link struct {
	migration       *Migration
	origin, cluster *database // nil while not connected
	// isAttached and isReverseAttached are set once the cluster's and the origin's subscription have been set up over the
	// present sessions.
	isAttached, isReverseAttached bool
	subscribers                   map[Side]*subscriber
	// guardDue and schemaDue are the times of the next runs of the more expensive parts of Maintain.
	guardDue, schemaDue time.Time
	status              Status
}

// Status is the state of replication from Migration.Serving to the other side.
type Status struct {
	// Lag is the age of the Link's oldest marker that has not arrived; zero for none.
	Lag time.Duration
	// RetainedWAL is the WAL that the migration's slots retain, on the side that has more.
	RetainedWAL pg.Bytes
	// SchemaChanges describes the first changes of the schema.
	SchemaChanges []string
}

// Link returns a Link that has not connected yet.
func (m *Migration) Link() *Link {
	now := time.Now()
	return &Link{migration: m, subscribers: map[Side]*subscriber{OnOrigin: {seenWorking: now}, OnCluster: {seenWorking: now}}}
}

// Close ends the sessions.
func (l *Link) Close() {
	l.origin.close()
	l.cluster.close()
	l.origin, l.cluster = nil, nil
	l.isAttached = false
	l.isReverseAttached = false
}

// sides returns the session on Migration.Serving, and that on the other side.
func (l *Link) sides() (source, destination *database) {
	if l.migration.Serving == OnOrigin {
		return l.origin, l.cluster
	}
	return l.cluster, l.origin
}

// connect opens the sessions that are missing. If one side fails, it still connects to the other.
func (l *Link) connect(ctx context.Context) error {
	var originErr, clusterErr error
	if l.origin == nil {
		l.origin, originErr = l.migration.connect(ctx, OnOrigin)
	}
	if l.cluster == nil {
		l.cluster, clusterErr = l.migration.connect(ctx, OnCluster)
	}
	const unknownDatabase = "3D000"
	if session.HasCode(clusterErr, unknownDatabase) {
		return brokenf("database %s no longer exists in the cluster", l.migration.Cluster.Database)
	}
	return errors.Join(originErr, clusterErr)
}

const (
	// guardInterval is the least time between two advances of the guard. Each reads the origin's WAL again.
	guardInterval  = 5 * time.Second
	schemaInterval = 20 * time.Second
	// commitTimeout limits the work that needs synchronous commits, so that the retained WAL is still checked while they
	// hang.
	commitTimeout = time.Minute
)

// Maintain sets up the subscriptions if necessary, checks them and the gate, and lets the origin release WAL. Call it
// every few seconds. The Status has the latest known values even if there is an error. After ErrBroken, the caller must
// call Migration.Detach.
func (l *Link) Maintain(ctx context.Context) (Status, error) {
	err := l.connect(ctx)
	// Each side is protected even while the other is unreachable.
	var retained pg.Bytes
	for _, d := range []*database{l.origin, l.cluster} {
		if d != nil {
			size, failure := d.checkSlots(ctx)
			retained = max(retained, size)
			err = worse(err, worse(failure, d.requireIdentities(ctx)))
		}
	}
	if err != nil {
		// The side that retains more may not have been measured.
		l.status.RetainedWAL = max(l.status.RetainedWAL, retained)
		l.Close()
		return l.status, err
	}
	l.status.RetainedWAL = retained
	err = l.supervise(ctx)
	// Any other error may have come from a broken session, so the next call connects again.
	if err != nil && !errors.Is(err, errWorkerFails) {
		l.Close()
	}
	return l.status, err
}

// worse returns the first of two errors, unless only the second is ErrBroken. Either may be nil.
func worse(a, b error) error {
	if a == nil || errors.Is(b, ErrBroken) && !errors.Is(a, ErrBroken) {
		return b
	}
	return a
}

// supervise is the part of Maintain that needs both sides. No failure of one duty keeps it from the others. Above all,
// the guard advances whatever else fails, because the origin's disk depends on that.
func (l *Link) supervise(ctx context.Context) error {
	source, destination := l.sides()
	limited := func(work func(context.Context) error) error {
		ctx, cancel := context.WithTimeoutCause(ctx, commitTimeout, errors.New("a minute has passed"))
		defer cancel()
		return work(ctx)
	}
	if err := limited(l.attachForward); err != nil {
		return err
	}
	err := l.advanceGuard(ctx)
	for _, duty := range []func(context.Context) error{destination.repairGate, l.attachReverse, l.watchSchema} {
		err = worse(err, limited(duty))
	}
	err = worse(err, limited(func(ctx context.Context) error {
		lag, err := l.measure(ctx, source, destination)
		if err == nil || lag > 0 { // a failing worker has a lag, but a failed query has no result
			l.status.Lag = lag
		}
		return err
	}))
	if err != nil || !l.migration.reverses() {
		return err
	}
	return limited(func(ctx context.Context) error {
		_, err := l.measure(ctx, destination, source)
		return err
	})
}

// watchSchema looks for changes of the source's schema, if that is due.
func (l *Link) watchSchema(ctx context.Context) error {
	if time.Now().Before(l.schemaDue) {
		return nil
	}
	source, _ := l.sides()
	changes, err := source.schemaChanges(ctx)
	if err != nil {
		return err
	}
	l.status.SchemaChanges = describeChanges(changes)
	l.schemaDue = time.Now().Add(schemaInterval)
	return nil
}

// checkSlots returns the WAL that the migration's slots retain on this side. On the source, it returns ErrBroken if that
// exceeds the limit, or if the slot from which replication resumes is unusable. The slots of the destination have nothing
// to send, so they are dropped beyond the limit, and created again when they are missing.
func (d *database) checkSlots(ctx context.Context) (retained pg.Bytes, err error) {
	m := d.migration
	needed := m.guardSlot()
	if d.side == OnCluster {
		needed = m.reverseSlot()
	}
	var isUsable, isStandby bool
	err = d.get(ctx, `SELECT pg_is_in_recovery(),
		coalesce(max(CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_lsn() - restart_lsn END), 0)::bigint,
		coalesce(bool_or(slot_name = `+literal(needed)+` AND `+slotIsValid+`), false)
		FROM pg_replication_slots s WHERE starts_with(slot_name, `+literal(m.slotPrefix())+`)`, &isStandby, &retained, &isUsable)
	isSource := d.side == m.Serving
	isNeeded := isSource && (d.side == OnOrigin || m.reverses())
	switch {
	case err != nil:
		return 0, err
	case isStandby:
		return 0, fmt.Errorf("the %s is a standby: set host to its primary", d.side)
	case retained > m.WALLimit && !isSource:
		// After a later cutover, they would have something to send.
		if _, err := d.readToken(ctx); err != nil && !errors.Is(err, errNoSchema) {
			return retained, err
		}
		return 0, d.dropSlots(ctx, allSlots)
	case retained > m.WALLimit:
		return retained, brokenf("its slots retained %s of WAL on the %s, which exceeds max_retained_wal", retained.Human(), d.side)
	case isNeeded && !isUsable:
		return retained, lostSlot(d.side, needed)
	}
	return retained, nil
}

func lostSlot(side Side, slot string) error { return brokenf("the %s has lost slot %s", side, slot) }

// slotIsValid is true for a row s of pg_replication_slots that can still be used. The second column is new in version 17.
const slotIsValid = `(wal_status IS DISTINCT FROM 'lost' AND to_jsonb(s) ->> 'invalidation_reason' IS NULL)`

func (d *database) hasValidSlots(ctx context.Context, names ...string) (bool, error) {
	valid, err := d.list(ctx, "SELECT slot_name::text FROM pg_replication_slots s WHERE slot_name = ANY ("+textArray(names)+
		") AND "+slotIsValid)
	return len(valid) == len(names), err
}

// attachForward claims both sides, and brings the cluster's subscription into its working state.
func (l *Link) attachForward(ctx context.Context) error {
	m := l.migration
	// The directory disappears if PostgreSQL restarts, and the slots if the origin's provider fails over.
	hasSlots, err := l.origin.hasValidSlots(ctx, m.workingSlot(), m.guardSlot())
	if err != nil {
		return err
	}
	_, hasLogin, err := m.Cluster.Programs.User.ReadFile(filepath.Join(m.inDataDir(m.loginDir()), caFile))
	if err != nil {
		return err
	}
	canStream := hasSlots && hasLogin
	if l.isAttached && canStream {
		return nil
	}
	for _, d := range []*database{l.origin, l.cluster} {
		// The side that no longer serves stops publishing here. Its last rows were drained before the cutover was committed.
		err := d.claim(ctx, func() error { return d.setPublishedActions(ctx) })
		if errors.Is(err, errNoSchema) {
			return brokenf("%w", err)
		}
		if err != nil {
			return err
		}
	}
	if !canStream {
		if err := l.replaceWorkingSlot(ctx); err != nil {
			return err
		}
	}
	if err := m.writeLoginIn(m.loginDir()); err != nil {
		return err
	}
	// Neither statement disturbs a worker that already runs with these values.
	alter := "ALTER SUBSCRIPTION " + m.name()
	connection := m.Origin.conninfo(m.loginDir()).String()
	if err := l.cluster.run(ctx, alter+" CONNECTION "+literal(connection), alter+" ENABLE"); err != nil {
		return err
	}
	l.isAttached = true
	return nil
}

// appliedPosition returns a position of the origin up to which the cluster has applied all changes.
//
// The subscription's replication origin advances only with its commits. While the origin sends none, the position is that
// of the latest keepalive, which the worker handles after all earlier messages, or the one that the token has kept.
func (d *database) appliedPosition(ctx context.Context) (pg.LSN, error) {
	stored, err := d.readToken(ctx)
	if err != nil {
		return 0, err
	}
	var applied pg.LSN
	err = d.get(ctx, `SELECT greatest(pg_replication_origin_progress('pg_' || s.oid, true), latest_end_lsn, '0/0')::text
		FROM pg_subscription s LEFT JOIN pg_stat_subscription ON subid = s.oid
		WHERE s.subname = `+literal(d.migration.name()), &applied)
	return max(applied, stored.Applied), err
}

// setAppliedPosition makes the stopped subscription of the cluster continue at a position, which may be an earlier one.
// It returns when that is durable.
func (d *database) setAppliedPosition(ctx context.Context, position pg.LSN) error {
	err := d.run(ctx, fmt.Sprintf("SELECT pg_replication_origin_advance('pg_' || oid, '%s') FROM pg_subscription WHERE subname = %s",
		position, literal(d.migration.name())))
	if err != nil {
		return err
	}
	return d.awaitDurable(ctx, func(t *token) { t.Applied = position })
}

// replaceWorkingSlot makes the subscription continue from a new copy of the guard.
//
// The worker commits asynchronously, which is many times faster, and confirms changes that no standby has yet. The slot of
// an earlier primary may thus be ahead of this server, and the origin would silently skip the difference.
func (l *Link) replaceWorkingSlot(ctx context.Context) error {
	m := l.migration
	// Without its login files, no worker can connect until the slot has been replaced, even if this call is
	// interrupted.
	if err := m.Cluster.Programs.User.RemoveAll(m.inDataDir(m.loginDir())); err != nil {
		return err
	}
	exists, err := l.cluster.stopSubscription(ctx)
	if err != nil {
		return err
	}
	if !exists {
		return brokenf("subscription %s no longer exists in the cluster", m.name())
	}
	// A slot of a later term belongs to this primary's successor.
	if err := l.origin.dropSlots(ctx, fmt.Sprintf(`substring(slot_name FROM '_(\d+)$')::bigint <= %d`, m.Term)); err != nil {
		return err
	}
	if err := l.ensureGuard(ctx); err != nil {
		return err
	}
	err = l.origin.run(ctx, fmt.Sprintf("SELECT pg_copy_logical_replication_slot(%s, %s, false)",
		literal(m.guardSlot()), literal(m.workingSlot())))
	if err != nil {
		return err
	}
	return l.cluster.run(ctx, fmt.Sprintf("ALTER SUBSCRIPTION %s SET (slot_name = %s)", m.name(), literal(m.workingSlot())))
}

// ensureGuard returns nil if the guard has every change of the origin that the stopped subscription lacks. A gated origin
// has no such change, and so can get a new guard.
func (l *Link) ensureGuard(ctx context.Context) error {
	m := l.migration
	applied, err := l.cluster.appliedPosition(ctx)
	if err != nil {
		return err
	}
	var exists, isUsable bool
	err = l.origin.get(ctx, fmt.Sprintf(`SELECT count(*) > 0, coalesce(bool_or(confirmed_flush_lsn <= '%s'), false)
		FROM pg_replication_slots s WHERE slot_name = %s AND %s`, applied, literal(m.guardSlot()), slotIsValid), &exists, &isUsable)
	if err != nil || isUsable {
		return err
	}
	if m.Serving == OnOrigin && !exists {
		return lostSlot(OnOrigin, m.guardSlot()) // it has disappeared since checkSlots
	}
	if m.Serving == OnOrigin {
		return brokenf("the cluster has lost changes that the origin has released")
	}
	// After a failover of the origin, the old position may be ahead of the new slot. If this call is interrupted, the
	// new guard is ahead of the cluster, and is replaced again.
	const beginning = 1
	if err := l.cluster.setAppliedPosition(ctx, beginning); err != nil {
		return err
	}
	if err := l.origin.dropSlots(ctx, "slot_name = "+literal(m.guardSlot())); err != nil {
		return err
	}
	position, err := l.origin.createSlot(ctx, m.guardSlot(), "")
	if err != nil {
		return err
	}
	return l.cluster.setAppliedPosition(ctx, position)
}

// createSlot creates a permanent slot with further arguments of pg_create_logical_replication_slot, and returns its
// position. That waits for the running transactions, but blocks none.
func (d *database) createSlot(ctx context.Context, name, arguments string) (position pg.LSN, err error) {
	err = d.transaction(ctx, "BEGIN; SET LOCAL lock_timeout = 0", func() error {
		return d.get(ctx, fmt.Sprintf("SELECT lsn::text FROM pg_create_logical_replication_slot(%s, 'pgoutput'%s)",
			literal(name), arguments), &position)
	})
	return position, err
}

// advanceGuard moves the guard to the position that is safe from a failover of the cluster, if that is due.
func (l *Link) advanceGuard(ctx context.Context) error {
	began := time.Now()
	if began.Before(l.guardDue) {
		return nil
	}
	limited, cancel := context.WithTimeoutCause(ctx, commitTimeout, errors.New("a minute has passed"))
	defer cancel()
	applied, err := l.cluster.appliedPosition(limited)
	if err != nil {
		return err
	}
	if err := l.cluster.awaitDurable(limited, func(t *token) { t.Applied = max(t.Applied, applied) }); err != nil {
		return fmt.Errorf("commit on the standbys: %w", err)
	}
	// Even an advance to the same position keeps idle_replication_slot_timeout from invalidating the slot.
	err = l.origin.run(ctx, fmt.Sprintf(`SELECT pg_replication_slot_advance(slot_name, greatest(confirmed_flush_lsn, '%s'))
		FROM pg_replication_slots WHERE slot_name = %s AND NOT active`, applied, literal(l.migration.guardSlot())))
	// Behind a long transaction, an advance reads much WAL. It must not keep one of the origin's processors busy.
	l.guardDue = time.Now().Add(max(guardInterval, 10*time.Since(began)))
	return err
}

// hasSubscription reports whether the side has the migration's subscription.
func (d *database) hasSubscription(ctx context.Context) (exists bool, err error) {
	err = d.get(ctx, `SELECT EXISTS (SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
		WHERE datname = current_database() AND subname = `+literal(d.migration.name())+")", &exists)
	return exists, err
}

// stopSubscription disables the subscription if it exists, and waits until its worker has exited.
func (d *database) stopSubscription(ctx context.Context) (exists bool, err error) {
	if exists, err = d.hasSubscription(ctx); !exists {
		return false, err
	}
	if err := d.run(ctx, "ALTER SUBSCRIPTION "+d.migration.name()+" DISABLE"); err != nil {
		return true, err
	}
	// A worker that is connecting, or that waits for a lock, does not notice the change.
	return true, d.awaitTrue(ctx, "the apply worker to exit",
		"SELECT count(pg_terminate_backend(pid)) = 0 FROM pg_stat_subscription WHERE subname = "+literal(d.migration.name()))
}

// dropSubscription drops the subscription if it exists, without contacting the other side.
func (d *database) dropSubscription(ctx context.Context) error {
	if exists, err := d.hasSubscription(ctx); !exists {
		return err
	}
	return d.run(ctx, d.migration.dropSubscriptionStatements()...)
}

func (m *Migration) dropSubscriptionStatements() []string {
	alter := "ALTER SUBSCRIPTION " + m.name()
	return []string{alter + " DISABLE", alter + " SET (slot_name = NONE)", "DROP SUBSCRIPTION " + m.name()}
}

// allSlots is the condition of dropSlots that selects all slots of the migration.
const allSlots = "true"

// dropSlots drops the migration's slots that satisfy a condition, and ends their senders.
func (d *database) dropSlots(ctx context.Context, condition string) error {
	slots := fmt.Sprintf("FROM pg_replication_slots WHERE CASE WHEN starts_with(slot_name, %s) THEN %s END",
		literal(d.migration.slotPrefix()), condition)
	return await(ctx, "the slots on the "+string(d.side)+" to be released", func() (bool, error) {
		var found int
		err := d.get(ctx, `SELECT count(CASE WHEN active THEN pg_terminate_backend(active_pid)::text
			ELSE pg_drop_replication_slot(slot_name)::text END) `+slots, &found)
		if session.HasCode(err, objectInUse, undefinedObject) { // a sender has just started, or a temporary slot has ended
			return false, nil
		}
		return found == 0, err
	})
}

// withSecret executes a statement in which %L stands for a secret. The secret is sent as a parameter, and is removed from
// errors, so that it reaches neither pg_stat_activity nor the log of DDL statements (S8). In PL/pgSQL, OTHERS does not
// match a cancellation.
func (d *database) withSecret(ctx context.Context, statement, secret string) error {
	return d.claim(ctx, func() error {
		if _, err := d.Exec(ctx, "SELECT set_config('ram.secret', $1, true) IS NULL", secret); err != nil {
			return d.wrap(err)
		}
		return d.run(ctx, `DO $ram$ BEGIN EXECUTE format(`+literal(statement)+`, current_setting('ram.secret'));
			EXCEPTION WHEN OTHERS OR query_canceled THEN RAISE '%', SQLERRM; END $ram$`)
	})
}

// attachReverse sets up the origin's subscription to the cluster, or removes it if the migration has no way back.
//
// Both subscriptions run all the time, and ignore the changes that the other has applied. A cutover thus neither creates
// a slot, which waits for transactions, nor starts a worker.
func (l *Link) attachReverse(ctx context.Context) error {
	m := l.migration
	hasSlot, err := l.cluster.hasValidSlots(ctx, m.reverseSlot())
	if err != nil || l.isReverseAttached && hasSlot == m.reverses() {
		return err
	}
	if m.reverses() {
		err = l.subscribeOrigin(ctx, hasSlot)
	} else {
		err = errors.Join(l.origin.dropSubscription(ctx), l.cluster.dropSlots(ctx, allSlots),
			l.cluster.run(ctx, "DROP PUBLICATION IF EXISTS "+m.name()))
	}
	if err != nil {
		return fmt.Errorf("the way back cannot be set up: %w; let the origin connect to every node, or add reverse = false", err)
	}
	l.isReverseAttached = true
	return nil
}

// subscribeOrigin creates or updates the way back: the reader's role, the slot unless it exists, and the subscription.
func (l *Link) subscribeOrigin(ctx context.Context, hasSlot bool) error {
	m := l.migration
	reader := m.Cluster.Reader
	if _, err := reader.Ensure(ctx, l.cluster.Conn); err != nil {
		return err
	}
	err := l.cluster.run(ctx, l.cluster.setTransferSettings(reader.Name, true),
		grant{Role: reader.Name}.statement("CONNECT", l.cluster.name))
	if err != nil {
		return err
	}
	if !hasSlot {
		if err := l.createReverseSlot(ctx); err != nil {
			return err
		}
	}
	subscribed, err := l.origin.hasSubscription(ctx)
	if err != nil {
		return err
	}
	connection := maps.Clone(m.Cluster.Publisher)
	connection["user"] = reader.Name
	connection["password"] = reader.Password // PostgreSQL permits no password file for an ordinary role
	connection["dbname"] = m.Cluster.Database
	connection["application_name"] = applicationName
	switch {
	case subscribed:
		return l.origin.withSecret(ctx, "ALTER SUBSCRIPTION "+m.name()+" CONNECTION %L", connection.String())
	case m.Serving == OnCluster:
		return brokenf("subscription %s no longer exists on the origin", m.name())
	}
	return l.origin.withSecret(ctx, m.createSubscription("%L", m.reverseSlot(), l.origin.major, true), connection.String())
}

// createReverseSlot creates the cluster's publication and slot, which is possible only while the cluster is gated.
func (l *Link) createReverseSlot(ctx context.Context) error {
	m := l.migration
	if m.Serving == OnCluster {
		return brokenf("the cluster has lost slot %s", m.reverseSlot())
	}
	// The position of an earlier subscription may be ahead of the new slot.
	if err := errors.Join(l.origin.dropSubscription(ctx), l.cluster.dropSlots(ctx, allSlots)); err != nil {
		return err
	}
	if err := l.cluster.publish(ctx); err != nil {
		return err
	}
	options := ""
	if l.cluster.major >= pg.FailoverSlotVersion {
		options = ", failover => true" // the origin receives no commit that a failover could lose
	}
	_, err := l.cluster.createSlot(ctx, m.reverseSlot(), options)
	return err
}

// createSubscription returns the statement that subscribes a server of a major version to an existing slot. connection is
// an SQL literal.
func (m *Migration) createSubscription(connection, slot string, major int, enabled bool) string {
	options := fmt.Sprintf("create_slot = false, copy_data = false, slot_name = %s, enabled = %t", literal(slot), enabled)
	if major >= reverseVersion {
		// Without streaming, one worker applies whole transactions in order, which markers rely on.
		options += ", origin = none, streaming = off"
	}
	return fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION %s PUBLICATION %s WITH (%s)", m.name(), connection, m.name(), options)
}
