package sim

import (
	"cmp"
	"errors"
	"math/big"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// MigratedDatabase is the name of the database that AcceptOrigin migrates in.
const MigratedDatabase = "orders"

// The faults of the origin of a migration.
const (
	OriginUnreachable Fault = "origin is unreachable"
	OriginReturns     Fault = "origin is reachable again"
	OriginLosesSlot   Fault = "origin loses its slot"
)

// migrationFaults returns faults that require AcceptOrigin. The application still reaches an origin that the nodes
// cannot.
func migrationFaults() []faultKind {
	inject := func(f Fault, weight int, change func(*migrationModel)) faultKind {
		return faultKind{f, weight, func(w *World, _ *host) {
			w.logf("FAULT %s", f)
			change(w.migration)
		}}
	}
	return []faultKind{
		inject(OriginUnreachable, 1, func(m *migrationModel) { m.unreachable = true }),
		inject(OriginReturns, 3, func(m *migrationModel) { m.unreachable = false }),
		inject(OriginLosesSlot, 1, (*migrationModel).dropSlots),
	}
}

// rowSet is an immutable set of row numbers. The zero value is empty.
type rowSet struct{ bits big.Int }

func (s rowSet) union(other rowSet) (sum rowSet) {
	sum.bits.Or(&s.bits, &other.bits)
	return sum
}

func (s rowSet) with(row int) (sum rowSet) {
	sum.bits.SetBit(&s.bits, row, 1)
	return sum
}

func (s rowSet) includes(other rowSet) bool {
	return new(big.Int).AndNot(&other.bits, &s.bits).Sign() == 0
}

// fencingToken orders the work of a migration, as in logical.Migration.
type fencingToken struct{ serial, term uint64 }

func (t fencingToken) precedes(other fencingToken) bool {
	return cmp.Or(cmp.Compare(t.serial, other.serial), cmp.Compare(t.term, other.term)) < 0
}

// database is one side of a migration. The zero value is a database that does not exist.
type database struct {
	exists, gated bool
	// token is zero while the side lacks the migration's schema.
	token fencingToken
	rows  rowSet
	// applied is the number of entries of migrationModel.log that the cluster's subscription has passed.
	applied int
}

func (d database) isOpen() bool    { return d.exists && !d.gated }
func (d database) hasSchema() bool { return d.token != fencingToken{} }

// databaseVersion is the cluster's database after one WAL record. A failover thus loses versions as it loses WAL.
type databaseVersion struct {
	database
	record ack
	// row is the application's row that the record inserts; zero for none.
	row          int
	acknowledged bool
}

// migrationModel has both sides of one migration with a way back, and an application that writes to whichever side is
// open. It does not model the loss of the reverse slot, nor a removal that gives up on the origin.
type migrationModel struct {
	origin      database
	unreachable bool
	// log has the rows that the application has written to the origin, in order.
	log []int
	// hasGuard is set while the guard slot exists. guard and working are the positions of the two slots in log.
	hasGuard       bool
	guard, working int
	// subscriber is the server that receives changes from the working slot; nil if there is no such slot.
	subscriber *server

	// versions are in the order of their creation. durable is the latest one that was acknowledged; nil for none.
	versions []*databaseVersion
	durable  *databaseVersion

	lastRow      int
	acknowledged rowSet
}

// WithOrigin returns a copy of a spec whose only database is MigratedDatabase. The origin may be nil.
func WithOrigin(c *spec.Cluster, origin *spec.Origin) *spec.Cluster {
	next := copySpec(c)
	next.Databases = []spec.Database{{Name: MigratedDatabase, Origin: origin}}
	return &next
}

// NewOrigin returns an origin block with a short timeout. serveFrom may be empty.
func NewOrigin(serveFrom spec.Side) *spec.Origin {
	return &spec.Origin{
		Host: "db.example.com", User: "migrator", PasswordFile: "/etc/ram/migrator", CAFile: "/etc/ram/origin.pem",
		ServeFrom: serveFrom, CutoverTimeout: spec.Duration(time.Second),
	}
}

// AcceptOrigin is like Accept for the current spec with an origin block, or without one if origin is nil. The first call
// starts the origin and its application. The migration advances in Run and Recover, but not in Rounds.
func (w *World) AcceptOrigin(origin *spec.Origin) error {
	if w.migration == nil {
		w.migration = &migrationModel{origin: database{exists: true}}
	}
	return w.Accept(WithOrigin(w.Record.Spec, origin))
}

// OpenSides returns the sides that accept the application.
func (w *World) OpenSides() (open []spec.Side) {
	if w.migration.origin.isOpen() {
		open = append(open, spec.SideOrigin)
	}
	if len(w.openCopies()) > 0 {
		open = append(open, spec.SideCluster)
	}
	return open
}

// openCopies returns the cluster's database on each server on which it is open. A replaced primary is omitted once its
// successor has committed, because it can acknowledge nothing then.
func (w *World) openCopies() (open []database) {
	for _, h := range w.hosts {
		isCurrent := w.migration.durable != nil && h.has(w.migration.durable.record)
		if isCurrent && h.server.writable() && h.database().isOpen() {
			open = append(open, h.database())
		}
	}
	return open
}

// database returns the migrated database in the WAL of a host.
func (h *host) database() database {
	for _, v := range slices.Backward(h.w.migration.versions) {
		if h.has(v.record) {
			return v.database
		}
	}
	return database{}
}

// commitAsynchronously writes a version of the database on a writable server.
func (h *host) commitAsynchronously(d database, row int) *databaseVersion {
	at := h.w.append(h)
	v := &databaseVersion{database: d, record: ack{id: h.w.writes, at: at}, row: row}
	h.w.migration.versions = append(h.w.migration.versions, v)
	return v
}

// commit is like commitAsynchronously, and acknowledges the version as runClient acknowledges a write.
func (h *host) commit(d database, row int) *databaseVersion {
	v := h.commitAsynchronously(d, row)
	if h.server.syncDefined {
		h.server.waiting = append(h.server.waiting, v.record.at)
	} else {
		h.w.acknowledge(h, v.record.at)
	}
	return v
}

// noteAck is called for each acknowledged WAL record. m may be nil.
func (m *migrationModel) noteAck(id uint64) {
	if m == nil {
		return
	}
	i, found := slices.BinarySearchFunc(m.versions, id, func(v *databaseVersion, id uint64) int {
		return cmp.Compare(v.record.id, id)
	})
	if !found {
		return
	}
	v := m.versions[i]
	v.acknowledged = true
	if m.durable == nil || m.durable.record.id < id {
		m.durable = v
	}
	if v.row != 0 {
		m.acknowledged = m.acknowledged.with(v.row)
	}
}

func (m *migrationModel) dropSlots() {
	m.hasGuard = false
	m.subscriber = nil
}

// runMigration checks the invariants of the migration, and then advances the application and both subscriptions.
func (w *World) runMigration() {
	m := w.migration
	if m == nil {
		return
	}
	w.checkMigration()
	if m.origin.isOpen() && w.chance(30) {
		m.lastRow++
		m.log = append(m.log, m.lastRow)
		m.origin.rows = m.origin.rows.with(m.lastRow)
		m.acknowledged = m.acknowledged.with(m.lastRow)
	}
	for _, h := range w.hosts {
		if h.executesSQL() {
			h.runMigratedDatabase()
		}
	}
}

// executesSQL reports whether the host's server executes statements that write.
func (h *host) executesSQL() bool {
	return h.isRunning() && h.server.writable() && h.server.listens()
}

func (h *host) runMigratedDatabase() {
	w, m, d := h.w, h.w.migration, h.database()
	if d.isOpen() && h.server.hasApplications && w.chance(30) {
		m.lastRow++
		d.rows = d.rows.with(m.lastRow)
		h.commit(d, m.lastRow)
	}
	if m.unreachable || !d.hasSchema() {
		return
	}
	// The origin sends nothing from before the position of its slot, even if the subscriber lacks it.
	if m.subscriber == h.server && d.applied < len(m.log) && w.chance(20) {
		for _, row := range m.log[max(d.applied, m.working):] {
			d.rows = d.rows.with(row)
		}
		d.applied = len(m.log)
		m.working = len(m.log)
		h.commitAsynchronously(d, 0)
	}
	// The reverse slot sends only what no failover can lose.
	if m.origin.hasSchema() && m.durable != nil && w.chance(20) {
		m.origin.rows = m.origin.rows.union(m.durable.rows)
	}
}

// checkMigration checks that at most one side is open, and that it has every acknowledged row. It ignores the cluster
// state.
func (w *World) checkMigration() {
	m, copies := w.migration, w.openCopies()
	lacksRows := func(d database) bool { return !d.rows.includes(m.acknowledged) }
	switch {
	case m.origin.isOpen() && len(copies) > 0:
		w.violation("both sides of the migration are open")
	case m.origin.isOpen() && lacksRows(m.origin):
		w.violation("the origin is open, but lacks an acknowledged row")
	case slices.ContainsFunc(copies, lacksRows):
		w.violation("the cluster is open, but lacks an acknowledged row")
	}
}

// migrator is the part of a ramd that stands for migration.Migrator.
type migrator struct {
	// caughtUp is set once this process has applied the whole log.
	caughtUp bool
	worker   *migrationWorker // nil without a task
}

// migrationTask identifies the work of a migrationWorker. server is nil on a node that is not the primary.
type migrationTask struct {
	token  fencingToken
	server *server
}

// runMigrator either notices a new task, or executes one step of the current one. A ramd that resumes thus often acts
// before it has read the cluster state again.
func (h *host) runMigrator() {
	if h.w.migration == nil {
		return
	}
	mv := &h.ramd.migrator
	mv.caughtUp = mv.caughtUp || h.appliedRecord() == h.w.Record
	if mv.worker != nil && h.w.chance(50) {
		mv.worker.run()
		return
	}
	rec, assigned := h.appliedRecord(), h.ramd.assignment
	m, exists := rec.MigrationOf(MigratedDatabase)
	task := migrationTask{token: fencingToken{m.Serial, rec.Term}}
	isAssigned := rec.Primary == h.name && assigned.Role() == state.RolePrimary && assigned.Term == rec.Term
	if isAssigned && h.server.writable() {
		task.server = h.server
	}
	opensOrigin := m.Stage == state.MigrationOpen && m.Serving == spec.SideOrigin
	hasWork := task.server != nil || opensOrigin
	switch {
	case !mv.caughtUp, !exists, !hasWork:
		mv.worker = nil
	case mv.worker == nil || mv.worker.migrationTask != task:
		mv.worker = h.newMigrationWorker(task, m)
	}
}

// reportMigration adds the progress of the primary's worker.
func (h *host) reportMigration(r *state.Report) {
	if k := h.ramd.migrator.worker; k != nil && k.server != nil {
		r.Migrations = []state.MigrationReport{k.report}
	}
}

var (
	// errNotYet makes a worker repeat the same step.
	errNotYet            = errors.New("the step has not ended")
	errMigrationBroken   = errors.New("replication cannot continue")
	errOriginUnreachable = errors.New("the origin is unreachable")
	errPrimaryStopped    = errors.New("the primary does not respond")
	errSuperseded        = errors.New("a later stage has superseded this work")
	errNoSchema          = errors.New("the schema of the migration does not exist")
)

// migrationWorker does the work of one stage, like the worker of package migration. Each step is one transaction of
// pg/logical.
type migrationWorker struct {
	migrationTask
	host      *host
	model     *migrationModel
	migration state.Migration
	began     time.Duration
	steps     []func() error
	next      int
	// awaited is the latest commit in the cluster, for whose acknowledgment the next step waits; nil for none.
	awaited *databaseVersion
	// read is the database as an earlier step has read it.
	read   database
	report state.MigrationReport
}

func (h *host) newMigrationWorker(task migrationTask, m state.Migration) *migrationWorker {
	k := &migrationWorker{
		migrationTask: task, host: h, model: h.w.migration, migration: m, began: h.w.now,
		report: state.MigrationReport{ID: m.ID, Serial: m.Serial, Term: task.token.term},
	}
	type steps = []func() error
	source, destination := m.Serving, m.Serving.Other()
	keep := func(*database) {}
	gate := func(d *database) { d.gated = true }
	attach := steps{k.checkGuard, k.claiming(spec.SideOrigin, keep), k.claiming(spec.SideCluster, keep), k.replaceWorkingSlot}
	switch m.Stage {
	case state.MigrationCopy:
		k.steps = steps{k.discardCopy, k.publish, k.dump, k.restore, k.finish}
	case state.MigrationFollow:
		k.steps = append(attach, k.claiming(destination, gate), k.readProgress, k.advanceGuard)
	case state.MigrationCompare: // it always passes, so that it hides no loss from checkMigration
		k.steps = append(attach, k.drain, k.finish)
	case state.MigrationGate:
		k.steps = append(attach, k.claiming(destination, gate), k.claiming(source, gate), k.drain,
			k.claiming(destination, keep), k.finish)
	case state.MigrationOpen:
		k.steps = steps{k.open, k.finish}
	case state.MigrationDetach, state.MigrationRemove:
		k.steps = steps{k.releaseCluster, k.releaseOrigin, k.finish}
	}
	return k
}

// run executes the next step. After an error, the stage either ends or begins again.
func (k *migrationWorker) run() {
	if len(k.steps) == 0 {
		return
	}
	isGating := k.migration.Stage == state.MigrationGate
	err := errNotYet
	switch {
	case isGating && k.host.w.now-k.began > 2*k.migration.Origin.Timeout():
		err = errors.New("cutover_timeout has passed")
	case k.awaited == nil || k.awaited.acknowledged:
		err = k.steps[k.next]()
	}
	isAttached := isGating || k.migration.Stage == state.MigrationFollow || k.migration.Stage == state.MigrationCompare
	switch {
	case errors.Is(err, errNotYet), len(k.steps) == 0:
	case err == nil:
		k.next = (k.next + 1) % len(k.steps)
		if k.next == 0 {
			k.report.Problem = ""
		}
	case errors.Is(err, errMigrationBroken), isAttached && errors.Is(err, errNoSchema):
		k.end(state.MigrationBroken, err.Error())
		if !isGating { // the worker does not wait for the stage detach
			k.steps = []func() error{k.releaseCluster, k.releaseOrigin, k.finish}
		}
	case isGating, k.migration.Stage == state.MigrationCompare:
		k.end(state.MigrationFailed, err.Error())
	default:
		k.report.Problem = err.Error()
		k.next = 0
	}
}

// end stops the work. The first result is final.
func (k *migrationWorker) end(result state.MigrationResult, reason string) {
	k.steps = nil
	k.next = 0
	if k.report.Result == "" {
		k.host.w.logf("%s: stage %s with token %v: %s %s", k.host.name, k.migration.Stage, k.token, result, reason)
		k.report.Result = result
		k.report.Reason = reason
		k.report.Problem = ""
	}
}

func (k *migrationWorker) finish() error {
	k.end(state.MigrationDone, "")
	return nil
}

// connect returns the database of a side.
func (k *migrationWorker) connect(side spec.Side) (database, error) {
	switch {
	case side == spec.SideOrigin && k.model.unreachable:
		return database{}, errOriginUnreachable
	case side == spec.SideOrigin:
		return k.model.origin, nil
	case k.host.server != k.server || !k.host.executesSQL():
		return database{}, errPrimaryStopped
	}
	return k.host.database(), nil
}

// connectBoth returns the cluster's database, if both sides respond.
func (k *migrationWorker) connectBoth() (database, error) {
	if _, err := k.connect(spec.SideOrigin); err != nil {
		return database{}, err
	}
	return k.connect(spec.SideCluster)
}

func (k *migrationWorker) isSuperseded(d database) bool {
	return k.token.precedes(d.token) && !k.host.w.mutation.IgnoreFencingToken
}

// claim changes a side, and stores the worker's token there, unless the side has a higher token or none.
func (k *migrationWorker) claim(side spec.Side, change func(*database)) error {
	d, err := k.connect(side)
	switch {
	case err != nil:
		return err
	case !d.hasSchema():
		return errNoSchema
	case k.isSuperseded(d):
		return errSuperseded
	}
	d.token = k.token
	change(&d)
	if side == spec.SideOrigin {
		k.model.origin = d
	} else {
		k.awaited = k.host.commit(d, 0)
	}
	return nil
}

func (k *migrationWorker) claiming(side spec.Side, change func(*database)) func() error {
	return func() error { return k.claim(side, change) }
}

func (k *migrationWorker) discardCopy() error {
	d, err := k.connectBoth()
	switch {
	case err != nil:
		return err
	case d.isOpen():
		return errors.New("the database is not a copy of this migration")
	case k.isSuperseded(d):
		return errSuperseded
	}
	k.awaited = k.host.commit(database{}, 0)
	return nil
}

func (k *migrationWorker) publish() error {
	if _, err := k.connectBoth(); err != nil {
		return err
	}
	if err := k.releaseOrigin(); err != nil {
		return err
	}
	k.model.origin.token = k.token
	return nil
}

func (k *migrationWorker) dump() error {
	return k.claim(spec.SideOrigin, func(d *database) {
		k.read = database{exists: true, gated: true, token: k.token, rows: d.rows, applied: len(k.model.log)}
		k.model.hasGuard = true
		k.model.guard = k.read.applied
	})
}

func (k *migrationWorker) restore() error {
	if _, err := k.connectBoth(); err != nil {
		return err
	}
	k.awaited = k.host.commit(k.read, 0)
	return nil
}

func (k *migrationWorker) checkGuard() error {
	if _, err := k.connect(spec.SideOrigin); err != nil || k.model.hasGuard {
		return err
	}
	return errMigrationBroken
}

// replaceWorkingSlot lets a server that has restarted or was promoted continue from the guard.
func (k *migrationWorker) replaceWorkingSlot() error {
	m := k.model
	d, err := k.connectBoth()
	switch {
	case err != nil, m.subscriber == k.server:
		return err
	case !m.hasGuard, m.guard > d.applied:
		return errMigrationBroken
	case k.isSuperseded(m.origin):
		return errSuperseded // the slot of an earlier term has another name
	}
	m.subscriber = k.server
	if !k.host.w.mutation.KeepWorkingSlot {
		m.working = m.guard
	}
	return nil
}

// readProgress reads the position of the subscription, and makes it safe from a failover.
func (k *migrationWorker) readProgress() error {
	return k.claim(spec.SideCluster, func(d *database) { k.read = *d })
}

func (k *migrationWorker) advanceGuard() error {
	if _, err := k.connect(spec.SideOrigin); err != nil {
		return err
	}
	k.model.guard = max(k.model.guard, k.read.applied)
	return nil
}

// drain ends when the side that does not serve has caught up. Like a marker, the position does not show skipped rows.
func (k *migrationWorker) drain() error {
	d, err := k.connectBoth()
	if err != nil {
		return err
	}
	caughtUp := d.applied == len(k.model.log)
	if k.migration.Serving == spec.SideCluster {
		caughtUp = k.model.origin.rows.includes(d.rows)
	}
	if caughtUp {
		return nil
	}
	return cmp.Or(k.checkGuard(), errNotYet)
}

func (k *migrationWorker) open() error {
	err := k.claim(k.migration.Serving, func(d *database) { d.gated = false })
	if d, _ := k.connect(k.migration.Serving); errors.Is(err, errNoSchema) && !d.gated {
		return nil
	}
	return err
}

// release removes the schema from a side, and leaves only the serving side open.
func (k *migrationWorker) release(side spec.Side) error {
	err := k.claim(side, func(d *database) {
		d.token = fencingToken{}
		if side == k.migration.Serving || side == spec.SideCluster {
			d.gated = side != k.migration.Serving
		}
	})
	if errors.Is(err, errNoSchema) {
		return nil
	}
	return err
}

func (k *migrationWorker) releaseCluster() error { return k.release(spec.SideCluster) }

func (k *migrationWorker) releaseOrigin() error {
	if err := k.release(spec.SideOrigin); err != nil {
		return err
	}
	k.model.dropSlots()
	return nil
}
