package specimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/catalog"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// migrationHint is part of the errors for a user who is not a superuser.
const migrationHint = "ramctrl spec import --migration needs no superuser, and drafts a new cluster " +
	"into which ram migrates a database"

// origin is the server and the database from which a migration copies, as an ordinary role can read them.
type origin struct {
	at             address
	user, database string
	caFile         string // absolute; empty if unknown
	major          int
	standby        bool
	// maySubscribe is set if user has the privileges of pg_create_subscription.
	maySubscribe bool
	parameters   []originParameter
}

// ForMigration generates the spec of a new cluster, into which ram migrates the database of conninfo from its first
// host. The user need not be a superuser. name is the cluster name; if empty, it is derived from the database.
// ForMigration returns an error if conninfo is invalid, or if the server cannot be read or is too old.
func ForMigration(ctx context.Context, conninfo, name string) (Draft, error) {
	config, err := pgx.ParseConfig(conninfo)
	if err != nil {
		return Draft{}, fmt.Errorf("invalid connection string: %w", err)
	}
	o := origin{at: address{host: config.Host, port: int(config.Port)}, caFile: rootCertificate(conninfo)}
	conn, err := connect(ctx, conninfo, o.at)
	if rejected, ok := errors.AsType[authError](err); ok {
		// The remedy in an authError requires access to the server's host.
		return Draft{}, fmt.Errorf("could not connect to %s: %s; check the user, and set PGPASSWORD", o.at, rejected.message)
	}
	if err != nil {
		return Draft{}, fmt.Errorf(`%w; specify the origin as in "host=db.example.com user=migrator dbname=orders"`, err)
	}
	defer session.Close(conn)
	if err := o.read(ctx, conn); err != nil {
		return Draft{}, fmt.Errorf("read the server at %s: %w", o.at, err)
	}
	if o.major < spec.MinVersion {
		return Draft{}, fmt.Errorf("the origin runs PostgreSQL %d, and a migration needs %d or later: upgrade it first",
			o.major, spec.MinVersion)
	}
	c, notes, err := objects.ImportOrigin(o.major, o.database, catalog.SessionReader(ctx, conn))
	if err != nil {
		return Draft{}, err
	}
	return o.draft(c, name, notes), nil
}

// rootCertificate returns the absolute path of the CA file that a valid connection string uses, or "".
func rootCertificate(conninfo string) string {
	const keyword = "sslrootcert"
	var file string
	if isURI(conninfo) {
		_, query, _ := strings.Cut(conninfo, "?")
		values, _ := url.ParseQuery(query)
		file = values.Get(keyword)
	} else {
		values, _ := pg.ParseConninfo(conninfo)
		file = values[keyword]
	}
	file = cmp.Or(file, os.Getenv("PGSSLROOTCERT"))
	if file == "" || file == "system" { // "system" stands for the CAs of the operating system
		return ""
	}
	absolute, _ := filepath.Abs(file)
	return absolute
}

const originQuery = `
SELECT session_user, current_database(), current_setting('server_version_num')::int / 10000, pg_is_in_recovery(),
  EXISTS (SELECT FROM pg_roles WHERE rolname = 'pg_create_subscription' AND pg_has_role(session_user, oid, 'USAGE'))`

// read reads the identity and the parameters of the origin, and prepares the session for catalog.SessionReader.
func (o *origin) read(ctx context.Context, conn *pgx.Conn) (err error) {
	if _, err := conn.Exec(ctx, "SET client_encoding = 'UTF8'"); err != nil {
		return err
	}
	// The parameters are read first, because a session's own search_path hides that of the server.
	o.parameters, err = readOriginParameters(ctx, conn)
	if err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, "SET search_path = pg_catalog"); err != nil {
		return err
	}
	return conn.QueryRow(ctx, originQuery).Scan(&o.user, &o.database, &o.major, &o.standby, &o.maySubscribe)
}

// migrationBuilder builds the Draft for a migration.
type migrationBuilder struct {
	draftBuilder
	origin origin
	db     *spec.Database // the only database block
	// omittedRoles maps the origin's roles that have no block to the reasons.
	omittedRoles map[string]string
}

// draft completes c, which has the blocks and notes of objects.ImportOrigin.
func (o origin) draft(c *spec.Cluster, name string, notes []string) Draft {
	d := migrationBuilder{origin: o, db: &c.Databases[0]}
	d.Draft = Draft{Spec: c, comments: hclspec.Comments{Before: map[string][]string{}, After: map[string]string{}}}
	d.before("", fmt.Sprintf("A new cluster, into which ram migrates database %s. Replace each PLACEHOLDER.", o.database))
	for _, note := range notes {
		d.before("", "Note: "+note+".")
	}
	d.after("postgres.version", "the origin's version; a higher one is possible")
	d.before("postgres", "The origin's client authentication rules were not read. Add yours to the attribute hba.")
	d.addPlaceholderNodes()
	d.addOrigin()
	c.Name = cmp.Or(name, spec.SuggestName(d.db.Name), "postgres")
	d.removeProviderRoles()
	d.removeReferences()
	d.addServerParameters()
	d.removeUnusableParameters()
	return d.Draft
}

func (d *migrationBuilder) addPlaceholderNodes() {
	for i, name := range []string{"a", "b", "c"} {
		n := spec.NewNode(name, i+1)
		n.Host = name + ".example.com"
		d.after("node."+name+".host", "PLACEHOLDER: the name or address of a new host")
		d.Spec.Nodes = append(d.Spec.Nodes, n)
	}
	d.Spec.SetDefaultSyncStandbys()
}

// addOrigin adds the origin block. It may change the label of the database, so it precedes all comments on that block.
func (d *migrationBuilder) addOrigin() {
	o := d.origin
	block := &spec.Origin{
		Host: o.at.host, Port: o.at.port, User: o.user,
		PasswordFile: "/etc/ram/origin.password", CAFile: cmp.Or(o.caFile, "/etc/ram/origin-ca.pem"),
	}
	d.db.Origin = block
	if o.database == pg.Database || o.database == "template1" {
		block.Database = o.database
		d.db.Name = "app"
		d.after(spec.DatabasePath(d.db.Name), "PLACEHOLDER: a new name, because every cluster has a database "+o.database)
	}
	d.before(spec.DatabasePath(d.db.Name), "Schemas, grants and the other extensions arrive with the copy.")

	at := spec.DatabasePath(d.db.Name) + ".origin"
	// The nodes cannot use a local address of this host, and a migration needs the origin's primary.
	if isLocal(o.at.host) || o.standby {
		block.Host = "origin.example.com"
		d.after(at+".host", "PLACEHOLDER: the origin's primary, as the nodes reach it; this draft was read from "+o.at.host)
	}
	d.after(at+".password_file", "PLACEHOLDER: a file on every node, with the password of "+o.user)
	if o.caFile == "" {
		d.after(at+".ca_file", "PLACEHOLDER: a file on every node, with the CA certificates of the origin")
	} else {
		d.after(at+".ca_file", "copy this file to every node")
	}

	switch {
	case o.major < spec.ReverseVersion:
		block.Reverse = new(false)
		d.before(at+".reverse",
			fmt.Sprintf("There is no way back after the cutover, because the origin runs PostgreSQL %d.", o.major),
			fmt.Sprintf("To have one, upgrade the origin to %d or later, and import again.", spec.ReverseVersion))
	case !o.maySubscribe:
		block.Reverse = new(false)
		d.before(at+".reverse",
			fmt.Sprintf("There is no way back after the cutover, because %s cannot create subscriptions.", o.user),
			fmt.Sprintf("To have one, run GRANT pg_create_subscription TO %s on the origin, and import again.",
				pgx.Identifier{o.user}.Sanitize()))
	default:
		put(&d.Spec.Postgres.Parameters, "wal_level", "logical")
		d.after("postgres.parameters.wal_level", "for the way back; with this line, removing the origin block needs no restart")
	}
}

// providerRolePrefixes begin the names of the roles that managed services create.
var providerRolePrefixes = []string{"rds", "cloudsql", "azure", "alloydb", "neon_"}

// removeProviderRoles removes the blocks of the roles that do not belong to the application.
func (d *migrationBuilder) removeProviderRoles() {
	// On a managed service, postgres is often an ordinary role. Its members must not gain a superuser's privileges.
	d.omittedRoles = map[string]string{pg.Superuser: "it is the superuser of the new cluster"}
	var kept []spec.Role
	for _, r := range d.Spec.Roles {
		switch {
		case slices.ContainsFunc(providerRolePrefixes, func(prefix string) bool { return strings.HasPrefix(r.Name, prefix) }):
			d.omittedRoles[r.Name] = belongsToProvider
		case r.Name == d.origin.user:
			d.omittedRoles[r.Name] = "it is the user of the migration"
		case r.Superuser:
			d.omittedRoles[r.Name] = "it is a superuser"
		default:
			kept = append(kept, r)
			continue
		}
		d.leaveOut("", "role "+r.Name, "", d.omittedRoles[r.Name])
	}
	d.Spec.Roles = kept
	for _, r := range kept {
		if r.Login {
			d.before(spec.RolePath(r.Name),
				"The password cannot be read. Add password, from ramctrl secrets encrypt, or password_file.")
		}
	}
}

// omitsRole reports whether a role is omitted. If so, it records that the reference to it, what, is left out at path.
func (d *migrationBuilder) omitsRole(role, path, what string) bool {
	reason, omitted := d.omittedRoles[role]
	if omitted {
		d.leaveOut(path, what+" "+role, "", reason)
	}
	return omitted
}

// removeReferences removes the references to the omitted roles, and to the origin's tablespace.
func (d *migrationBuilder) removeReferences() {
	for i := range d.Spec.Roles {
		r := &d.Spec.Roles[i]
		omits := func(group string) bool { return d.omitsRole(group, spec.RolePath(r.Name), "the membership in") }
		r.MemberOf = slices.DeleteFunc(r.MemberOf, omits)
		r.Memberships = slices.DeleteFunc(r.Memberships, func(m spec.Membership) bool { return omits(m.Name) })
	}
	at := spec.DatabasePath(d.db.Name)
	if d.omitsRole(d.db.Owner, at, "the owner") {
		d.db.Owner = ""
	}
	d.db.RoleSettings = slices.DeleteFunc(d.db.RoleSettings, func(s spec.RoleSettings) bool {
		return d.omitsRole(s.Name, at, "the parameters of role")
	})
	if d.db.Tablespace != "" {
		d.leaveOut(at, "tablespace "+d.db.Tablespace, "", "a new cluster has no tablespaces")
		d.db.Tablespace = ""
	}
}
