package logical

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// A migration copies a database from a foreign server, the origin, into the cluster, and replicates it until a cutover.
// Migration.Serving is the side that admits applications; the other is fenced, which means that CONNECT is revoked.
// database.closeDatabase sets up that fence, and database.open removes it. database.claim runs a transaction that fails
// with ErrSuperseded if a later stage of the migration, or a later primary, has worked on that side.

// releaseTimeout limits the work on one side, so that a side that hangs does not keep the other from being released.
const releaseTimeout = 30 * time.Second

// Detach removes the migration's objects from both sides. It leaves Migration.Serving open and the other side fenced,
// and drops an incomplete copy. It returns one error for each side, and works on each even if the other fails.
func (m *Migration) Detach(ctx context.Context) (originErr, clusterErr error) {
	// The cluster comes first, because its worker would keep taking the origin's slot.
	clusterErr = m.withReleaseTimeout(ctx, m.detachCluster)
	return m.withReleaseTimeout(ctx, m.detachOrigin), clusterErr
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
	m := d.migration
	var token struct{ serial, term uint64 }
	err := d.get(ctx, "SELECT serial, term FROM "+m.name()+".token", &token.serial, &token.term)
	hasSchema := err == nil
	switch {
	case session.HasCode(err, undefinedTable):
		// The migration's schema was never created here, or is dropped already. Slots may exist nevertheless.
	case err != nil:
		return err
	case token.serial > m.Serial || token.term > m.Term:
		// This is like the check of claim, but needs no write.
		return ErrSuperseded
	}
	// The slots come first, because dropping them needs no WAL. The disk may be full of it.
	slotsErr := d.dropSlots(ctx, "true")
	if !hasSchema {
		return slotsErr
	}
	if d.side == m.Serving {
		err = d.open(ctx, nil)
	} else if d.side == OnCluster {
		err = d.closeDatabase(ctx) // a restore may have returned it to a time at which it served
	}
	if err == nil {
		err = d.dropSubscription(ctx)
	}
	if err == nil {
		err = d.claim(ctx, func() error { return d.run(ctx, m.dropStatements(d.side)...) })
	}
	return errors.Join(slotsErr, err)
}

// dropStatements returns the statements that drop the migration's publications and schema. On the origin they also
// reset the settings of the migration's role, which stays.
func (m *Migration) dropStatements(side Side) []string {
	statements := []string{"DROP PUBLICATION IF EXISTS " + m.publications(), "DROP SCHEMA IF EXISTS " + m.name() + " CASCADE"}
	if side == OnOrigin {
		statements = append(statements, setTransferSettings(m.Origin.User, m.Origin.Database, false))
	}
	return statements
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
		// The comment on the schema of a fence has the statements that remove it.
		statements = append(statements, fmt.Sprintf(`DO $$ BEGIN EXECUTE coalesce((SELECT obj_description(oid)::jsonb->>'open' `+
			`FROM pg_namespace WHERE nspname = '%s' AND pg_get_userbyid(nspowner) = current_user `+
			`AND obj_description(oid) LIKE '%%%s%%'), 'SELECT'); END $$`, pg.FenceSchema, m.ID))
	}
	// The variant for the cluster omits the many RESET statements, which the next statement replaces.
	statements = append(statements, m.dropStatements(OnCluster)...)
	statements = append(statements, fmt.Sprintf("ALTER ROLE %s IN DATABASE %s RESET ALL", ident(m.Origin.User), ident(m.Origin.Database)))
	for i := range statements {
		statements[i] += ";"
	}
	return statements
}

// detachCluster removes the migration's files, an incomplete copy, the migration's objects in the database, and its two
// roles.
func (m *Migration) detachCluster(ctx context.Context) error {
	// The empty name selects a database other than the migrated one, which may not exist.
	admin, err := m.connectCluster(ctx, "")
	if err != nil {
		return err
	}
	defer admin.close()
	as := m.Cluster.Programs.User
	err = errors.Join(as.RemoveAll(m.inDataDir(m.loginDir())), as.RemoveAll(m.inDataDir(m.dumpDir())), admin.dropStaging(ctx))
	if err != nil {
		return err
	}
	exists, err := admin.hasDatabase(ctx, m.Cluster.Database)
	if exists {
		err = m.releaseCluster(ctx)
	}
	if err != nil {
		return err
	}
	roles, err := admin.list(ctx, "SELECT quote_ident(rolname) FROM pg_roles WHERE rolname = ANY ("+
		textArray([]string{m.Cluster.Applier, m.Cluster.Reader.Name})+")")
	if len(roles) == 0 {
		return err
	}
	// They own nothing any more, so this only revokes CONNECT.
	return admin.run(ctx, fmt.Sprintf("DROP OWNED BY %[1]s; DROP ROLE %[1]s", commas(roles)))
}

func (m *Migration) releaseCluster(ctx context.Context) error {
	d, err := m.connect(ctx, OnCluster)
	if err != nil {
		return err
	}
	defer d.close()
	return d.release(ctx)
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
	roles, err := d.placeholders(ctx)
	for _, role := range roles {
		// Something else may have come to depend on the role, which is then kept.
		if err := d.run(ctx, "DROP ROLE "+role); err != nil && !session.HasCode(err, dependentObjects) {
			return err
		}
	}
	return err
}

// placeholderComment marks the roles that exist only so that pg_restore finds the origin's administrative roles.
func (m *Migration) placeholderComment() string { return "temporary role of " + m.name() }

// placeholders returns the quoted names of those roles.
func (d *database) placeholders(ctx context.Context) ([]string, error) {
	return d.list(ctx, "SELECT quote_ident(rolname) FROM pg_roles WHERE NOT rolcanlogin AND shobj_description(oid, 'pg_authid') = "+
		literal(d.migration.placeholderComment()))
}
