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

// A migration copies a database from a foreign server, the origin, into the cluster, and replicates it until a cutover.
// Migration.Serving is the side that admits applications; the other is fenced, which means that CONNECT is revoked.
// database.claim runs a transaction that fails with ErrSuperseded if a later stage of the migration, or a later
// primary, has worked on that side.
//
// The origin has two slots. The cluster streams from the working slot, of which each primary has its own. The guard
// trails it at a position that no failover of the cluster can lose, and each working slot begins as a copy of the
// guard. The way back (Migration.reverses) is a subscription of the origin to the cluster's reverse slot. A marker is a
// replicated timestamp, whose arrival shows that all earlier commits have arrived. brokenf returns an ErrBroken, after
// which a new copy is needed.

// Link is a session on each side, with which the subscriptions of a migration are supervised. It connects on first use,
// and again after an error. It is not safe for concurrent use. The caller must close it.
type Link struct {
	migration       *Migration
	origin, cluster *database // nil while not connected
	// attached is set once the subscriptions have been set up over the present sessions.
	attached bool
	workers  map[Side]*workerHistory
	// guardDue and schemaDue are the times of the next runs of the more expensive parts of Maintain.
	guardDue, schemaDue time.Time
	status              Status
}

// Status is the state of replication from Migration.Serving to the other side.
type Status struct {
	// Lag is the time between the latest marker and the one that has arrived.
	Lag time.Duration
	// RetainedWAL is the WAL that the migration's slots retain, on the side that has more.
	RetainedWAL pg.Bytes
	// SchemaChanges describes the first changes of the schema.
	SchemaChanges []string
}

// Link returns a Link that has not connected yet.
func (m *Migration) Link() *Link {
	now := time.Now()
	return &Link{migration: m, workers: map[Side]*workerHistory{OnOrigin: {seenWorking: now}, OnCluster: {seenWorking: now}}}
}

// Close ends the sessions.
func (l *Link) Close() {
	l.origin.close()
	l.cluster.close()
	l.origin, l.cluster = nil, nil
	l.attached = false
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
	// markerWait is how long Maintain waits for a marker, so that a subscriber which keeps up has no lag.
	markerWait = 500 * time.Millisecond
	// commitTimeout limits the work that needs synchronous commits, so that the retained WAL is still checked while they
	// hang.
	commitTimeout = time.Minute
)

// Maintain sets up the subscriptions if necessary, checks them and the fence, and lets the origin release WAL. Call it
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
	// After an error, the side that retains more may not have been measured.
	if err == nil || retained > l.status.RetainedWAL {
		l.status.RetainedWAL = retained
	}
	if err == nil {
		err = l.supervise(ctx)
	}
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

// supervise is the part of Maintain that needs both sides. It repairs the subscriptions and the fence, looks for
// changes of the schema, advances the guard, and measures the lag.
func (l *Link) supervise(ctx context.Context) error {
	limited, cancel := context.WithTimeoutCause(ctx, commitTimeout, errors.New("a minute has passed"))
	defer cancel()
	if err := l.attach(limited); err != nil {
		return err
	}
	source, destination := l.sides()
	// An operator, or a failover of the origin's provider, may have undone the fence.
	isFenced, err := destination.isFenced(limited)
	if err == nil && !isFenced {
		err = destination.closeDatabase(limited)
	}
	if err == nil && time.Now().After(l.schemaDue) {
		l.status.SchemaChanges, err = source.schemaChanges(limited)
		l.schemaDue = time.Now().Add(schemaInterval)
	}
	if err == nil {
		err = l.advanceGuard(ctx)
	}
	if err != nil {
		return err
	}
	// The markers also give the guard a position to advance to while the application is idle.
	lag, err := l.measure(ctx, source, destination)
	if err == nil || lag > 0 { // a failing worker has a lag, but a failed query has no result
		l.status.Lag = lag
	}
	if err == nil && l.migration.reverses() {
		_, err = l.measure(ctx, destination, source)
	}
	return err
}

// checkSlots returns the WAL that the migration's slots retain on this side. It returns ErrBroken if that exceeds the
// limit, or if the slot from which replication resumes is unusable.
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
	// While the cluster is fenced, its slot has nothing to send, and can be created again.
	isNeeded := d.side == OnOrigin || m.Serving == OnCluster && m.reverses()
	switch {
	case err != nil:
		return 0, err
	case isStandby:
		return 0, fmt.Errorf("the %s is a standby: set host to its primary", d.side)
	case retained > m.WALLimit:
		return retained, brokenf("its slots retained %s of WAL on the %s, which exceeds max_retained_wal", retained.Human(), d.side)
	case isNeeded && !isUsable:
		return retained, brokenf("the %s has lost slot %s", d.side, needed)
	}
	return retained, nil
}

// slotIsValid is true for a row s of pg_replication_slots that can still be used. The second column is new in version 17.
const slotIsValid = `(wal_status IS DISTINCT FROM 'lost' AND to_jsonb(s) ->> 'invalidation_reason' IS NULL)`

func (d *database) hasValidSlot(ctx context.Context, name string) (valid bool, err error) {
	err = d.get(ctx, "SELECT EXISTS (SELECT FROM pg_replication_slots s WHERE slot_name = "+literal(name)+" AND "+slotIsValid+")", &valid)
	return valid, err
}

// attach claims both sides, and brings both subscriptions into their working state.
func (l *Link) attach(ctx context.Context) error {
	// The directory disappears if PostgreSQL restarts, and the slot if the origin's provider fails over.
	canStream, err := l.origin.hasValidSlot(ctx, l.migration.workingSlot())
	if err != nil {
		return err
	}
	_, hasLogin, err := l.migration.Cluster.Programs.User.ReadFile(filepath.Join(l.migration.inDataDir(l.migration.loginDir()), caFile))
	if err != nil {
		return err
	}
	if l.attached && canStream && hasLogin {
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
	if !canStream || !hasLogin {
		if err := l.replaceWorkingSlot(ctx); err != nil {
			return err
		}
	}
	if err := l.migration.writeLoginIn(l.migration.loginDir()); err != nil {
		return err
	}
	// Neither statement disturbs a worker that already runs with these values.
	alter := "ALTER SUBSCRIPTION " + l.migration.name()
	connection := l.migration.Origin.conninfo(l.migration.loginDir()).String()
	if err := l.cluster.run(ctx, alter+" CONNECTION "+literal(connection), alter+" ENABLE"); err != nil {
		return err
	}
	if err := l.attachReverse(ctx); err != nil {
		return fmt.Errorf("the way back cannot be set up: %w; let the origin connect to every node, or add reverse = false", err)
	}
	l.attached = true
	return nil
}

// progressQuery returns the origin's position up to which the cluster has applied all changes.
func (m *Migration) progressQuery() string {
	return `SELECT coalesce(pg_replication_origin_progress('pg_' || oid, true), '0/0')::text FROM pg_subscription
		WHERE subname = ` + literal(m.name())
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
	if err == nil && !exists {
		err = brokenf("subscription %s no longer exists in the cluster", m.name())
	}
	var applied string
	if err == nil {
		err = l.cluster.get(ctx, m.progressQuery(), &applied)
	}
	if err != nil {
		return err
	}
	var isAhead bool
	err = l.origin.get(ctx, fmt.Sprintf("SELECT confirmed_flush_lsn > %s FROM pg_replication_slots WHERE slot_name = %s",
		literal(applied), literal(m.guardSlot())), &isAhead)
	if isAhead {
		return brokenf("the cluster has lost changes that the origin has released")
	}
	if err == nil {
		// A slot of a later term belongs to this primary's successor.
		err = l.origin.dropSlots(ctx, fmt.Sprintf(`substring(slot_name FROM '_(\d+)$')::bigint <= %d`, m.Term))
	}
	if err == nil {
		err = l.origin.run(ctx, fmt.Sprintf("SELECT pg_copy_logical_replication_slot(%s, %s, false)",
			literal(m.guardSlot()), literal(m.workingSlot())))
	}
	if err != nil {
		return err
	}
	return l.cluster.run(ctx, fmt.Sprintf("ALTER SUBSCRIPTION %s SET (slot_name = %s)", m.name(), literal(m.workingSlot())))
}

// advanceGuard moves the guard to the position that is safe from a failover of the cluster, if that is due.
func (l *Link) advanceGuard(ctx context.Context) error {
	began := time.Now()
	if began.Before(l.guardDue) {
		return nil
	}
	limited, cancel := context.WithTimeoutCause(ctx, commitTimeout, errors.New("a minute has passed"))
	defer cancel()
	var applied string
	err := l.cluster.get(limited, l.migration.progressQuery(), &applied)
	if err == nil {
		err = l.cluster.awaitDurable(limited)
	}
	if err != nil {
		return fmt.Errorf("commit on the standbys: %w", err)
	}
	err = l.origin.run(ctx, fmt.Sprintf(`SELECT pg_replication_slot_advance(slot_name, %[1]s) FROM pg_replication_slots
		WHERE slot_name = %[2]s AND NOT active AND confirmed_flush_lsn < %[1]s`, literal(applied), literal(l.migration.guardSlot())))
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

// workerQuery returns the process ID of the subscription's worker, or zero.
func (m *Migration) workerQuery() string {
	return "SELECT coalesce(max(pid), 0) FROM pg_stat_subscription WHERE subname = " + literal(m.name())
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
// errors, so that it reaches neither pg_stat_activity nor the log of DDL statements (S8).
func (d *database) withSecret(ctx context.Context, statement, secret string) error {
	return d.claim(ctx, func() error {
		if _, err := d.Exec(ctx, "SELECT set_config('ram.secret', $1, true) IS NULL", secret); err != nil {
			return d.wrap(err)
		}
		return d.run(ctx, `DO $ram$ BEGIN EXECUTE format(`+literal(statement)+`, current_setting('ram.secret'));
			EXCEPTION WHEN OTHERS THEN RAISE '%', SQLERRM; END $ram$`)
	})
}

// attachReverse sets up the origin's subscription to the cluster, or removes it if the migration has no way back.
//
// Both subscriptions run all the time, and ignore the changes that the other has applied. A cutover thus neither creates
// a slot, which waits for transactions, nor starts a worker.
func (l *Link) attachReverse(ctx context.Context) error {
	m := l.migration
	// The SQL condition "true" selects all slots of the migration.
	if !m.reverses() {
		return errors.Join(l.origin.dropSubscription(ctx), l.cluster.dropSlots(ctx, "true"),
			l.cluster.run(ctx, "DROP PUBLICATION IF EXISTS "+m.publications()))
	}
	reader := m.Cluster.Reader
	if _, err := reader.Ensure(ctx, l.cluster.Conn); err != nil {
		return err
	}
	err := l.cluster.run(ctx, setTransferSettings(reader.Name, l.cluster.name, true),
		grant{Role: reader.Name}.statement("CONNECT", l.cluster.name))
	if err != nil {
		return err
	}
	hasSlot, err := l.cluster.hasValidSlot(ctx, m.reverseSlot())
	if err == nil && !hasSlot {
		err = l.createReverseSlot(ctx)
	}
	if err != nil {
		return err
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

// createReverseSlot creates the cluster's publication and slot, which is possible only while the cluster is fenced.
func (l *Link) createReverseSlot(ctx context.Context) error {
	m := l.migration
	if m.Serving == OnCluster {
		return brokenf("the cluster has lost slot %s", m.reverseSlot())
	}
	// The position of an earlier subscription may be ahead of the new slot.
	if err := errors.Join(l.origin.dropSubscription(ctx), l.cluster.dropSlots(ctx, "true")); err != nil {
		return err
	}
	if err := l.cluster.publish(ctx); err != nil {
		return err
	}
	options := ""
	if l.cluster.major >= pg.FailoverSlotVersion {
		options = ", failover => true" // the origin receives no commit that a failover could lose
	}
	// The creation of a slot waits for running transactions, but blocks none.
	return l.cluster.run(ctx, "SET lock_timeout = 0",
		fmt.Sprintf("SELECT pg_create_logical_replication_slot(%s, 'pgoutput'%s)", literal(m.reverseSlot()), options),
		"SET lock_timeout = "+literal(sessionSettings["lock_timeout"]))
}

// createSubscription returns the statement that subscribes a server of a major version to an existing slot. connection is
// an SQL literal.
func (m *Migration) createSubscription(connection, slot string, major int, enabled bool) string {
	options := fmt.Sprintf("create_slot = false, copy_data = false, slot_name = %s, enabled = %t", literal(slot), enabled)
	if major >= reverseVersion {
		// Without streaming, one worker applies whole transactions in order, which the comparison relies on.
		options += ", origin = none, streaming = off"
	}
	return fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION %s PUBLICATION %s WITH (%s)", m.name(), connection, m.publications(), options)
}

// writeMarker commits a new marker on a side, and returns its value.
func (d *database) writeMarker(ctx context.Context) (microseconds int64, err error) {
	err = d.get(ctx, fmt.Sprintf(`UPDATE %s.marker
		SET microseconds = greatest(microseconds + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
		WHERE side = %s RETURNING microseconds`, d.migration.name(), literal(string(d.side))), &microseconds)
	return microseconds, err
}

// workerFailureLimit is how long a subscription may lack a lasting worker. PostgreSQL restarts one every 5 s by default.
const workerFailureLimit = 15 * time.Second

var errWorkerFails = errors.New("the apply worker keeps failing")

// workerHistory distinguishes a subscription that lags from one that fails. The worker of the latter lives only for a
// moment.
type workerHistory struct {
	pid                    int
	seenFirst, seenWorking time.Time
}

// observe returns errWorkerFails if no worker has lasted for a while.
func (h *workerHistory) observe(side Side, pid int) error {
	now := time.Now()
	if pid != h.pid {
		h.pid, h.seenFirst = pid, now
	}
	if pid != 0 && now.Sub(h.seenFirst) > time.Second {
		h.seenWorking = now
	}
	if now.Sub(h.seenWorking) < workerFailureLimit {
		return nil
	}
	remedy := "see ramctrl logs"
	if side == OnOrigin {
		remedy = "see the origin's log"
	}
	return markedError{fmt.Errorf("the apply worker on the %s keeps failing: %s", side, remedy), errWorkerFails}
}

// arrivedMarker returns the latest marker of from that to has applied. If that is less than awaited, it returns
// errWorkerFails if no more can be expected.
func (l *Link) arrivedMarker(ctx context.Context, from, to *database, awaited int64) (arrived int64, err error) {
	var pid int
	err = to.get(ctx, fmt.Sprintf("SELECT microseconds, (%s) FROM %s.marker WHERE side = %s",
		l.migration.workerQuery(), l.migration.name(), literal(string(from.side))), &arrived, &pid)
	if err != nil {
		return 0, err
	}
	if arrived >= awaited {
		l.workers[to.side].seenWorking = time.Now()
	}
	return arrived, l.workers[to.side].observe(to.side, pid)
}

// measure writes a marker, and returns the lag of its destination.
func (l *Link) measure(ctx context.Context, from, to *database) (time.Duration, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, commitTimeout, errors.New("a minute has passed"))
	defer cancel()
	written, err := from.writeMarker(ctx)
	if err != nil {
		return 0, err
	}
	var arrived int64
	deadline := time.Now().Add(markerWait)
	err = await(ctx, "a marker", func() (bool, error) {
		arrived, err = l.arrivedMarker(ctx, from, to, written)
		return arrived >= written || time.Now().After(deadline), err
	})
	if arrived == 0 { // the query has failed, or the subscription has yet to apply its first marker
		return 0, err
	}
	return time.Duration(max(written-arrived, 0)) * time.Microsecond, err
}

// drain returns when to has applied every commit that from had before the call.
func (l *Link) drain(ctx context.Context, from, to *database) error {
	written, err := from.writeMarker(ctx)
	if err != nil {
		return err
	}
	return await(ctx, "the "+string(to.side)+" to catch up", func() (bool, error) {
		arrived, err := l.arrivedMarker(ctx, from, to, written)
		return arrived >= written, err
	})
}
