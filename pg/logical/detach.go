package logical

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// releaseTimeout limits the work on one side, so that a side that hangs does not keep the other from being released.
const releaseTimeout = 30 * time.Second

// Detach removes the migration's objects from both sides. It leaves Migration.Serving open and the other side gated,
// and drops an incomplete copy. It returns one error for each side, and works on each even if the other fails.
//
// If the cluster serves, but was restored to a time before its cutover, its database stays gated until it has got the
// origin's sequence values. A failure of that counts as one of the origin.
func (m *Migration) Detach(ctx context.Context) (originErr, clusterErr error) {
	// The cluster comes first, because its worker would keep taking the origin's slot.
	clusterErr = m.withReleaseTimeout(ctx, m.detachCluster)
	originErr = m.ReleaseOrigin(ctx)
	if errors.Is(clusterErr, errStaleSequences) {
		return cmp.Or(originErr, clusterErr), nil
	}
	return originErr, clusterErr
}

// ReleaseOrigin is the part of Detach that concerns the origin. It keeps an incomplete copy, which Copy can resume.
func (m *Migration) ReleaseOrigin(ctx context.Context) error {
	return m.withReleaseTimeout(ctx, m.detachOrigin)
}

func (m *Migration) withReleaseTimeout(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, releaseTimeout, fmt.Errorf("%s have passed", releaseTimeout))
	defer cancel()
	return work(ctx)
}

func (m *Migration) detachOrigin(ctx context.Context) error {
	d, err := m.connect(ctx, OnOrigin)
	if err != nil {
		return err
	}
	defer d.close()
	return d.release(ctx)
}

// release removes the migration's objects from the database, after it has opened it if it serves.
func (d *database) release(ctx context.Context) error {
	// Unlike a claim, this needs no write.
	stored, err := d.readToken(ctx)
	if errors.Is(err, errNoSchema) {
		// The schema was never created here, or is dropped already. Slots may exist nevertheless.
		return d.dropSlots(ctx, allSlots)
	}
	if err != nil {
		return err
	}
	// The slots come first, because dropping them needs no WAL. The disk may be full of it.
	return errors.Join(d.dropSlots(ctx, allSlots), d.dropObjects(ctx, stored))
}

func (d *database) dropObjects(ctx context.Context, stored token) error {
	m := d.migration
	err := d.setFinalGate(ctx, stored)
	if errors.Is(err, errStaleSequences) {
		// The schema stays, because a later attempt needs the token to open the database.
		return errors.Join(err, d.dropSubscription(ctx))
	}
	if err != nil {
		return err
	}
	if err := d.dropSubscription(ctx); err != nil {
		return err
	}
	statements := m.dropStatements()
	if d.side == OnOrigin {
		statements = append(statements, d.setTransferSettings(m.Origin.User, false)) // the role itself stays
	}
	return d.claim(ctx, func() error { return d.run(ctx, statements...) })
}

// errStaleSequences marks the failure to open a restored database, because the origin's sequences cannot be read.
var errStaleSequences = errors.New("the cluster was restored to a time before the cutover, and stays gated until it has " +
	"the origin's sequence values")

// setFinalGate opens the side if it serves. A restore may have returned the cluster to a time at which it had the other
// role.
func (d *database) setFinalGate(ctx context.Context, stored token) error {
	m := d.migration
	switch {
	case d.side == OnOrigin && m.Serving == OnOrigin:
		return d.open(ctx, nil)
	case d.side == OnOrigin:
		return nil
	case m.Serving == OnOrigin:
		return d.closeDatabase(ctx)
	}
	state, err := d.readGate(ctx)
	if err != nil {
		return err
	}
	// Only a cutover copies the sequences, so they are behind the rows that were replicated until then.
	if state != nil && !stored.Drained {
		if err := d.advanceToOrigin(ctx); err != nil {
			return fmt.Errorf("%w: %w", errStaleSequences, err)
		}
	}
	return d.open(ctx, nil)
}

func (d *database) advanceToOrigin(ctx context.Context) error {
	origin, err := d.migration.connect(ctx, OnOrigin)
	if err != nil {
		return err
	}
	defer origin.close()
	return advanceSequences(ctx, origin, d)
}

// dropStatements returns the statements that drop the migration's publication and schema.
func (m *Migration) dropStatements() []string {
	return []string{"DROP PUBLICATION IF EXISTS " + m.name(), "DROP SCHEMA IF EXISTS " + m.name() + " CASCADE"}
}

// CleanUpStatements returns the statements with which an operator does the work of Detach on the origin. Each ends with a
// semicolon.
func (m *Migration) CleanUpStatements() []string {
	slots := "FROM pg_replication_slots WHERE starts_with(slot_name, " + literal(m.slotPrefix()) + ")"
	statements := []string{
		"SELECT pg_terminate_backend(active_pid), pg_sleep(1) " + slots + " AND active",
		"SELECT pg_drop_replication_slot(slot_name) " + slots,
		fmt.Sprintf("DO $$ BEGIN %s; EXCEPTION WHEN undefined_object THEN END $$", strings.Join(m.dropSubscriptionStatements(), "; ")),
	}
	if m.Serving == OnOrigin { // a cutover may have been interrupted
		// The comment on the schema of a gate has the statements that remove it.
		statements = append(statements, fmt.Sprintf(`DO $$ BEGIN EXECUTE coalesce((SELECT obj_description(oid)::jsonb->>'open' `+
			`FROM pg_namespace WHERE nspname = '%s' AND pg_get_userbyid(nspowner) = current_user `+
			`AND obj_description(oid) LIKE '%%%s%%'), 'SELECT'); END $$`, pg.GateSchema, m.ID))
	}
	statements = append(statements, m.dropStatements()...)
	statements = append(statements, fmt.Sprintf("ALTER ROLE %s IN DATABASE %s RESET ALL", ident(m.Origin.User), ident(m.Origin.Database)))
	for i := range statements {
		statements[i] += ";"
	}
	return statements
}

// detachCluster removes an incomplete copy, and everything that releaseCluster does.
func (m *Migration) detachCluster(ctx context.Context) error {
	// The empty name selects a database other than the migrated one, which may not exist.
	admin, err := m.connectCluster(ctx, "")
	if err != nil {
		return err
	}
	defer admin.close()
	if err := admin.dropStaging(ctx); err != nil {
		return err
	}
	return admin.releaseCluster(ctx)
}

// releaseCluster removes the migration's files, its objects in the migrated database, and its two roles. The session is in
// another database.
func (d *database) releaseCluster(ctx context.Context) error {
	m := d.migration
	as := m.Cluster.Programs.User
	if err := errors.Join(as.RemoveAll(m.inDataDir(m.loginDir())), as.RemoveAll(m.inDataDir(m.dumpDir()))); err != nil {
		return err
	}
	releaseErr := d.releaseDatabase(ctx)
	if releaseErr != nil && !errors.Is(releaseErr, errStaleSequences) {
		return releaseErr
	}
	roles, err := d.list(ctx, "SELECT quote_ident(rolname) FROM pg_roles WHERE rolname = ANY ("+
		textArray([]string{m.Cluster.Applier, m.Cluster.Reader.Name})+")")
	if len(roles) == 0 {
		return cmp.Or(err, releaseErr)
	}
	// They own nothing any more, so this only revokes CONNECT.
	return cmp.Or(d.run(ctx, fmt.Sprintf("DROP OWNED BY %[1]s; DROP ROLE %[1]s", commas(roles))), releaseErr)
}

// releaseDatabase calls release in the migrated database of the cluster, if that exists.
func (d *database) releaseDatabase(ctx context.Context) error {
	exists, err := d.hasDatabase(ctx, d.migration.Cluster.Database)
	if !exists {
		return err
	}
	migrated, err := d.migration.connect(ctx, OnCluster)
	if err != nil {
		return err
	}
	defer migrated.close()
	return migrated.release(ctx)
}

func (d *database) hasDatabase(ctx context.Context, name string) (exists bool, err error) {
	err = d.get(ctx, "SELECT EXISTS (SELECT FROM pg_database WHERE datname = "+literal(name)+")", &exists)
	return exists, err
}

// dropStaging drops the database of an incomplete copy, and the roles that stood in for the origin's.
func (d *database) dropStaging(ctx context.Context) error {
	if err := d.run(ctx, "DROP DATABASE IF EXISTS "+d.migration.name()+" WITH (FORCE)"); err != nil {
		return err
	}
	return d.dropPlaceholders(ctx)
}

// dropPlaceholders drops the placeholders that nothing depends on. The incomplete copy of another migration may.
func (d *database) dropPlaceholders(ctx context.Context) error {
	roles, err := d.placeholders(ctx)
	for _, role := range roles {
		if err := d.run(ctx, "DROP ROLE IF EXISTS "+role); err != nil && !session.HasCode(err, dependentObjects) {
			return err
		}
	}
	return err
}

// placeholderComment marks the roles that exist only so that pg_restore finds an origin's administrative roles.
const placeholderComment = "temporary role of a migration by ram"

// placeholders returns the quoted names of those roles.
func (d *database) placeholders(ctx context.Context) ([]string, error) {
	return d.list(ctx, "SELECT quote_ident(rolname) FROM pg_roles WHERE NOT rolcanlogin AND shobj_description(oid, 'pg_authid') = "+
		literal(placeholderComment))
}
