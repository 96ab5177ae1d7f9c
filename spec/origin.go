package spec

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// Origin is a database on another server, from which ram migrates this one in by logical replication. ram copies the
// origin, follows its changes, and keeps applications out of the copy until a cutover. Removing the block ends the
// migration, and removes ram's objects from the origin. This block is experimental.
type Origin struct {
	// Host is the name or address of the origin's primary. Its certificate must have this name.
	Host string `json:"host"`
	// Port is the port of the origin.
	//
	// Default: 5432
	Port int `json:"port,omitempty"`
	// Database is the name of the database on the origin.
	//
	// Default: the label of the database block
	Database string `json:"database,omitempty"`
	// User is the role with which ram logs in. No application may use it. It need not be a superuser, and a plan lists
	// the rights that it lacks.
	User string `json:"user"`
	// Password is the encrypted password of User, as printed by ramctrl secrets encrypt.
	Password string `json:"password,omitempty"`
	// PasswordFile is the absolute path of a file that contains the password of User. It must exist on every node and
	// have mode 0600.
	PasswordFile string `json:"password_file,omitempty"`
	// CAFile is the absolute path of the CA certificates that verify the origin. It must exist on every node.
	CAFile string `json:"ca_file"`
	// ServeFrom is the side that accepts the applications. A change requests a cutover.
	//
	// Allowed: "origin", "cluster"
	//
	// Default: not managed; the origin serves until ramctrl migration cutover
	ServeFrom Side `json:"serve_from,omitempty"`
	// Reverse replicates the cluster's writes to the origin after a cutover, so that applications can return without
	// loss. It requires PostgreSQL 16 on both sides, and the origin must be able to connect to the nodes.
	//
	// Default: true
	Reverse *bool `json:"reverse,omitempty"`
	// MaxRetainedWAL is the WAL that the slots of the migration may retain on either side. Beyond it, ram gives up and
	// drops them.
	//
	// Default: "20GB"
	MaxRetainedWAL pg.Bytes `json:"max_retained_wal,omitempty"`
	// CutoverTimeout is how long a cutover may keep applications waiting. It is then undone.
	//
	// Default: "30s"
	CutoverTimeout Duration `json:"cutover_timeout,omitempty"`
	// LeaveBehind names the objects that cannot be migrated and may stay behind, as the plan prints them, such as
	// "unlogged table public.cache". An entry such as "rows of table public.sessions" or
	// "values of column public.posts.words" accepts a difference: those values are copied, but not compared.
	LeaveBehind []string `json:"leave_behind,omitempty"`
}

// Side is one of the two databases of a migration.
type Side string

// The sides of a migration.
const (
	SideOrigin  Side = "origin"
	SideCluster Side = "cluster"
)

// Other returns the opposite side.
func (s Side) Other() Side {
	if s == SideOrigin {
		return SideCluster
	}
	return SideOrigin
}

// ReverseVersion is the first major version that supports Origin.Reverse. It has added pg_create_subscription, and the
// option origin that keeps two opposite subscriptions from returning each other's changes.
//
// See https://www.postgresql.org/docs/16/sql-createsubscription.html.
const ReverseVersion = 16

// PortOrDefault returns the port of the origin.
func (o Origin) PortOrDefault() int { return cmp.Or(o.Port, 5432) }

// Reverses reports whether the origin is to receive the cluster's writes.
func (o Origin) Reverses() bool { return o.Reverse == nil || *o.Reverse }

// WALLimit returns MaxRetainedWAL or its default.
func (o Origin) WALLimit() pg.Bytes { return cmp.Or(o.MaxRetainedWAL, 20*pg.GB) }

// Timeout returns CutoverTimeout or its default.
func (o Origin) Timeout() time.Duration { return cmp.Or(o.CutoverTimeout.Std(), 30*time.Second) }

// Login returns the origin's user in the form of a role block, for the functions that read passwords.
func (o Origin) Login() Role {
	return Role{Name: o.User, Password: o.Password, PasswordFile: o.PasswordFile}
}

// MigratedDatabases returns the database blocks that have an origin. A nil spec has none.
func (c *Cluster) MigratedDatabases() (migrated []Database) {
	if c == nil {
		return nil
	}
	for _, db := range c.Databases {
		if db.Origin != nil {
			migrated = append(migrated, db)
		}
	}
	return migrated
}

// MigratedDatabase returns the block of a database, and whether it has an origin. The spec may be nil.
func (c *Cluster) MigratedDatabase(name string) (Database, bool) {
	for _, db := range c.MigratedDatabases() {
		if db.Name == name {
			return db, true
		}
	}
	return Database{}, false
}

// ReversesMigrations reports whether an origin subscribes to the cluster, which then needs wal_level = logical.
func (c *Cluster) ReversesMigrations() bool {
	for _, db := range c.MigratedDatabases() {
		if db.Origin.Reverses() {
			return true
		}
	}
	return false
}

// MigrationRoles returns the names of the two roles that the cluster has for the migration of a database. The origin
// logs in as reader. applier is a superuser that owns the cluster's subscription, and that pg_hba.conf rejects.
func MigrationRoles(database string) (reader, applier string) {
	digest := sha256.Sum256([]byte(database)) // the name itself may be too long
	prefix := fmt.Sprintf("%s%x", pg.MigrationPrefix, digest[:4])
	return prefix + "_reader", prefix + "_applier"
}

// origin validates the origin block of a database, whose path is at.
func (v objectRules) origin(at string, d Database) {
	o := d.Origin
	if o == nil {
		return
	}
	at += ".origin"
	switch {
	case d.Ensure == Absent:
		v.errorf(at, "remove the origin block and apply, before you drop the database", "an absent database has no origin")
	case d.RenamedFrom != "":
		v.errorf(at, "remove renamed_from; the attribute database is the name on the origin",
			"a database cannot be renamed while it has an origin")
	case d.Name == pg.Database || d.Name == "template1":
		v.errorf(at, "choose another label; the attribute database is the name on the origin",
			"database %q exists in every cluster, and cannot be replaced", d.Name)
	case v.c.ReleaseTo != "":
		v.errorf(at, "end the migration first, by removing the origin block", "a cluster cannot be released during a migration")
	}
	if o.Host == "" || strings.ContainsAny(o.Host, " \t\r\n,/@'\"\\=") {
		v.errorf(at+".host", `write one name or address, such as "orders.example.com"`, "%q is not a host", o.Host)
	}
	if o.Port < 0 || o.Port > 65535 {
		v.errorf(at+".port", "write a number from 1 to 65535", "%d is not a port", o.Port)
	}
	v.identifier(at+".user", o.User)
	if o.Database != "" {
		v.identifier(at+".database", o.Database)
	}
	// The rules for a role's password apply: it is either encrypted or in a file. Unlike a role, an origin needs one.
	v.password(at, o.Login())
	if !o.Login().HasPassword() {
		v.errorf(at, "add password, with the output of ramctrl secrets encrypt, or password_file", "the origin has no password")
	}
	if !path.IsAbs(o.CAFile) {
		v.errorf(at+".ca_file", `write a path such as "/etc/ram/origin-ca.pem"`, "%q is not an absolute path", o.CAFile)
	}
	if o.ServeFrom != "" && o.ServeFrom != SideOrigin && o.ServeFrom != SideCluster {
		v.errorf(at+".serve_from", `write "origin" or "cluster"`, "serve_from cannot be %q", o.ServeFrom)
	}
	if o.MaxRetainedWAL < 0 {
		v.errorf(at+".max_retained_wal", `write a size such as "20GB"`, "max_retained_wal must not be negative")
	}
	if o.CutoverTimeout < 0 {
		v.errorf(at+".cutover_timeout", `write a duration such as "30s"`, "cutover_timeout must not be negative")
	}
	if o.Reverses() && v.c.versionUsable() && v.c.Postgres.Version < ReverseVersion {
		v.errorf(at, "raise postgres.version, or add reverse = false to migrate without a way back",
			"a way back to the origin requires PostgreSQL %d or later", ReverseVersion)
	}
}
