package extension

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
)

// Update runs statement, an ALTER EXTENSION UPDATE of the named extension. It then gives the successor of each member
// that member's owner and manual changes, with ALTER, GRANT and REVOKE. lost names the members and columns that had
// manual changes, and have no successor.
//
// conn must be the session of a superuser with pg.SessionSettings, and must be in a transaction, so that no client sees
// other privileges meanwhile. The caller must roll it back after an error.
func Update(ctx context.Context, conn *pgx.Conn, name, statement string) (lost []string, err error) {
	u := updater{conn: conn, extension: name}
	const roleQuery = "SELECT current_setting('role'), quote_ident(current_user)"
	if err := conn.QueryRow(ctx, roleQuery).Scan(&u.role, &u.user); err != nil {
		return nil, err
	}
	if u.before, err = readMembers(ctx, conn, name, nil); err != nil {
		return nil, err
	}
	// A GRANT or REVOKE in the script records all privileges of its object as initial. If they included the manual
	// changes, pg_dump and the next update would lose those.
	for _, m := range u.before {
		if err := u.resetToInitial(ctx, m); err != nil {
			return nil, err
		}
	}
	if err := u.exec(ctx, statement); err != nil {
		return nil, err
	}
	after, err := readMembers(ctx, conn, name, u.before)
	if err != nil {
		return nil, err
	}
	targets, lost := merge(u.before, after)
	if err := u.restore(ctx, targets); err != nil {
		return nil, fmt.Errorf("restore the privileges on the objects of extension %s: %w", name, err)
	}
	return lost, nil
}

// target is the state that a successor must reach.
type target struct {
	member
	// formerOwner is the owner of the predecessor if the script has created the object again, and otherwise empty.
	formerOwner string
	// wanted are all its privileges.
	wanted []privilege
}

// merge applies the manual changes of the members before an update to their successors. lost is as for Update.
func merge(before, after []member) (targets []target, lost []string) {
	succeeded := map[[2]uint32]bool{}
	for _, m := range after {
		old, found := m.predecessor(before, after)
		if !found {
			continue
		}
		succeeded[[2]uint32{old.Catalog, old.OID}] = true
		t := target{member: m, wanted: m.Current}
		granted := without(old.Current, old.Initial)
		if !m.is(old) {
			t.formerOwner = old.Owner
			// A user's privilege is recorded as initial if it comes from ALTER DEFAULT PRIVILEGES, or if the update that
			// preceded this one was made without this package.
			granted = slices.DeleteFunc(slices.Clone(old.Current), func(p privilege) bool {
				return !p.IsForUser && slices.Contains(old.Initial, p)
			})
		}
		for _, p := range without(old.Initial, old.Current) {
			if revoked, exists := m.inherit(old, p); exists {
				option := revoked
				option.IsOption = true
				t.wanted = without(t.wanted, []privilege{revoked, option})
			}
		}
		for _, p := range granted {
			if inherited, exists := m.inherit(old, p); exists {
				t.wanted = append(slices.Clip(t.wanted), inherited)
			} else {
				lost = append(lost, old.Name+"."+old.Columns[p.Column-1])
			}
		}
		targets = append(targets, t)
	}
	for _, old := range before {
		if old.hasManualChanges() && !succeeded[[2]uint32{old.Catalog, old.OID}] {
			lost = append(lost, old.Name)
		}
	}
	slices.Sort(lost)
	return targets, slices.Compact(lost)
}

// updater is the state of one call of Update.
type updater struct {
	conn      *pgx.Conn
	extension string
	// role is the session's value of that parameter, and user the quoted name of its current user.
	role, user string
	// before has the members before the update.
	before []member
}

// exec runs one statement. This protocol accepts no second one.
func (u *updater) exec(ctx context.Context, statement string) error {
	_, err := u.conn.PgConn().ExecParams(ctx, statement, nil, nil, nil, nil).Close()
	return err
}

// resetToInitial undoes the manual changes of a member.
func (u *updater) resetToInitial(ctx context.Context, m member) error {
	if !m.hasManualChanges() {
		return nil
	}
	if err := u.revoke(ctx, m, without(m.Current, m.Initial)); err != nil {
		return err
	}
	// All are granted, because a REVOKE on a table also applies to its columns.
	for _, p := range m.Initial {
		if _, exists := m.inherit(m, p); !exists {
			continue
		}
		if err := u.exec(ctx, m.grant(p)); err != nil {
			return err
		}
	}
	return nil
}

// revoke revokes those of some privileges that the owner has granted, together with the privileges that depend on them.
func (u *updater) revoke(ctx context.Context, m member, privileges []privilege) error {
	for _, p := range privileges {
		if p.Grantor != "" {
			continue
		}
		verb := "REVOKE"
		if p.IsOption {
			verb += " GRANT OPTION FOR"
		}
		if err := u.exec(ctx, fmt.Sprintf("%s %s FROM %s CASCADE", verb, m.on(p), cmp.Or(p.Grantee, m.Owner))); err != nil {
			return err
		}
	}
	return nil
}

// on returns the part of a GRANT or REVOKE that names the type of a privilege and its object.
func (m member) on(p privilege) string {
	if p.Column > 0 {
		return fmt.Sprintf("%s (%s) ON %s %s", p.Type, m.Columns[p.Column-1], m.Kind, m.Name)
	}
	return fmt.Sprintf("%s ON %s %s", p.Type, m.Kind, m.Name)
}

// grant returns the statement that grants a privilege. If a superuser runs it, the owner is recorded as the grantor.
func (m member) grant(p privilege) string {
	statement := fmt.Sprintf("GRANT %s TO %s", m.on(p), cmp.Or(p.Grantee, m.Owner))
	if p.IsOption {
		statement += " WITH GRANT OPTION"
	}
	return statement
}

// restore brings the successors to their targets.
func (u *updater) restore(ctx context.Context, targets []target) error {
	for _, t := range targets {
		// Any owner other than the current user is the script's choice.
		if t.formerOwner != "" && t.formerOwner != t.Owner && t.Owner == u.user {
			kind := strings.Replace(t.Kind, "FOREIGN SERVER", "SERVER", 1)
			if err := u.exec(ctx, fmt.Sprintf("ALTER %s %s OWNER TO %s", kind, t.Name, t.formerOwner)); err != nil {
				return err
			}
			t.Owner = t.formerOwner
		}
		if err := u.revoke(ctx, t.member, without(t.Current, t.wanted)); err != nil {
			return err
		}
	}
	// A role can pass a privilege on only after it has received the grant option, so this may take several passes.
	for previous := -1; ; {
		missing, err := u.readMissing(ctx, targets)
		if err != nil || len(missing) == 0 {
			return err
		}
		if len(missing) == previous {
			// Their grantors can no longer grant these privileges, so the owner does.
			return u.grantAsOwner(ctx, missing)
		}
		previous = len(missing)
		for _, g := range missing {
			if err := u.grantAsGrantor(ctx, g); err != nil {
				return err
			}
		}
	}
}

// grant is a GRANT statement with the role that must run it, which is empty for the owner.
type grant struct{ statement, grantor string }

// readMissing returns the grants of the wanted privileges that the successors lack.
func (u *updater) readMissing(ctx context.Context, targets []target) (missing []grant, err error) {
	members, err := readMembers(ctx, u.conn, u.extension, u.before)
	if err != nil {
		return nil, err
	}
	for _, t := range targets {
		i := slices.IndexFunc(members, t.is)
		if i < 0 {
			return nil, fmt.Errorf("%s was dropped meanwhile", t.Name)
		}
		for _, p := range without(t.wanted, members[i].Current) {
			missing = append(missing, grant{members[i].grant(p), p.Grantor})
		}
	}
	return missing, nil
}

// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
const insufficientPrivilege = "42501"

// grantAsGrantor runs a grant as its grantor. It does nothing if that role is not permitted to.
func (u *updater) grantAsGrantor(ctx context.Context, g grant) error {
	if g.grantor == "" {
		return u.exec(ctx, g.statement)
	}
	if _, err := u.conn.Exec(ctx, "SAVEPOINT as_grantor; SET LOCAL ROLE "+g.grantor); err != nil {
		return err
	}
	err := u.exec(ctx, g.statement)
	if session.HasCode(err, insufficientPrivilege) {
		err = u.exec(ctx, "ROLLBACK TO as_grantor")
	}
	if err != nil {
		return err
	}
	if _, err := u.conn.Exec(ctx, "SELECT set_config('role', $1, true)", u.role); err != nil {
		return err
	}
	return u.exec(ctx, "RELEASE as_grantor")
}

func (u *updater) grantAsOwner(ctx context.Context, grants []grant) error {
	for _, g := range grants {
		if err := u.exec(ctx, g.statement); err != nil {
			return err
		}
	}
	return nil
}
