package migration

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// describe returns a migration of the cluster c in the terms of package logical. If the password or the CAs cannot be
// read, it returns an error too, and the origin cannot be reached.
func (mv *Migrator) describe(rec *state.Record, c *spec.Cluster, m state.Migration) (*logical.Migration, error) {
	reader, applier := spec.MigrationRoles(m.Database)
	described := &logical.Migration{
		ID: m.ID, Serial: m.Serial, Term: rec.Term, Serving: logical.Side(m.Serving),
		WALLimit: m.Origin.WALLimit(), LeaveBehind: m.Origin.LeaveBehind,
		Origin: logical.Origin{Host: m.Origin.Host, Port: m.Origin.PortOrDefault(), Database: m.Origin.Database, User: m.Origin.User},
		Cluster: logical.Cluster{
			Database: m.Database, Applier: applier, PoolerRole: state.PoolerRole,
			Reader: session.Role{Name: reader, Password: readerPassword(rec.Secrets, m)},
		},
	}
	// After the cutover, the origin subscribes to the cluster.
	if m.Origin.Reverses() {
		described.Cluster.Publisher = publisher(rec, c)
	}
	if inst := mv.cfg.Server.Opened(); inst != nil {
		cluster := &described.Cluster
		cluster.Connect = inst.Sessions.ConnectTo
		cluster.Programs = inst.Runner()
		cluster.DataDir = inst.DataDir()
		cluster.Login = pg.NodeConninfo(inst.SocketDir(), mv.cfg.Server.Address().Port, pg.OwnSuperuser)
		cluster.Login["password"] = rec.Secrets.Superuser
	}
	var err error
	described.Origin.Password, described.Origin.CAs, err = mv.ReadSecrets(m.Origin)
	return described, err
}

// ReadSecrets returns the password and the CA certificates of an origin. Its errors contain neither.
func (mv *Migrator) ReadSecrets(o spec.Origin) (password string, cas []byte, err error) {
	password, passwordErr := mv.cfg.Password(o.Login())
	cas, caErr := readCAs(o.CAFile)
	if err := errors.Join(passwordErr, caErr); err != nil {
		return "", nil, fmt.Errorf("origin %s: %w", o.Host, err)
	}
	return password, cas, nil
}

// readerPassword derives the password with which the origin logs in. It is rotated with the cluster's secrets, and
// reveals none of them.
func readerPassword(secrets state.Secrets, m state.Migration) string {
	mac := hmac.New(sha256.New, []byte(secrets.Replication))
	mac.Write([]byte("ram: password of the reader of migration " + m.ID))
	return hex.EncodeToString(mac.Sum(nil))
}

// publisher returns the parameters with which an origin finds the cluster's primary.
func publisher(rec *state.Record, c *spec.Cluster) pg.Conninfo {
	var hosts, ports []string
	for _, n := range spec.NodesByID(c.Nodes) {
		if n.HasData() && (n.Promotable() || n.Name == rec.Primary) {
			hosts = append(hosts, n.Host)
			ports = append(ports, strconv.Itoa(n.Ports.Postgres))
		}
	}
	conninfo := pg.Conninfo{
		"host": strings.Join(hosts, ","), "port": strings.Join(ports, ","), "target_session_attrs": "read-write",
		"connect_timeout": "5", "sslmode": "prefer", pg.RequireAuth: pg.SCRAM,
	}
	if rec.VerifiesServers() {
		// A managed service takes no CA file. Channel binding proves instead that the end of the TLS connection has the
		// role's verifier. See https://www.postgresql.org/docs/current/sasl-authentication.html.
		conninfo["sslmode"] = "require"
		conninfo["channel_binding"] = "require"
	}
	return conninfo
}

// superuserOf returns the name of the cluster's first superuser.
func superuserOf(c *spec.Cluster) string {
	if existing := state.ExistingData(c); existing != nil {
		return existing.Superuser
	}
	return pg.Superuser
}

// targetOf describes the database that a spec declares.
func targetOf(c *spec.Cluster, db spec.Database) logical.Target {
	target := logical.Target{Major: c.Postgres.Version, Declares: c.DeclaresSetting, Roles: []string{superuserOf(c)}}
	target.Rights = map[string][]string{}
	for _, r := range c.Roles {
		if r.Ensure != spec.Absent {
			target.Roles = append(target.Roles, r.Name)
			target.Rights[r.Name] = rightsOf(r)
		}
	}
	declared := target.Roles
	target.Create = func(name string, origin logical.Properties) string {
		owner := db.Owner
		if owner == "" && slices.Contains(declared, origin.Owner) {
			owner = origin.Owner
		}
		want := withDefaults(db, origin)
		want.Name = name
		return objects.CreateDatabase(want, cmp.Or(owner, superuserOf(c)))
	}
	return target
}

// rightsOf returns the entry of a role in logical.Target.Rights.
func rightsOf(r spec.Role) (rights []string) {
	for attribute, has := range map[string]bool{
		"LOGIN": r.Login, "CREATEDB": r.CreateDB, "CREATEROLE": r.CreateRole, "REPLICATION": r.Replication, "BYPASSRLS": r.BypassRLS,
	} {
		if has {
			rights = append(rights, attribute)
		}
	}
	for _, m := range r.AllMemberships() {
		rights = append(rights, "IN ROLE "+m.Name)
	}
	return rights
}

// withDefaults returns a database block with the origin's encoding and locales where it has none.
func withDefaults(db spec.Database, origin logical.Properties) spec.Database {
	if db.Locale+db.LCCollate+db.ICULocale+db.BuiltinLocale == "" {
		db.ICULocale = origin.ICULocale
		db.BuiltinLocale = origin.BuiltinLocale
	}
	db.Encoding = cmp.Or(db.Encoding, origin.Encoding)
	db.LCCollate = cmp.Or(db.LCCollate, db.Locale, origin.LCCollate)
	db.LCCtype = cmp.Or(db.LCCtype, db.Locale, origin.LCCtype)
	return db
}
