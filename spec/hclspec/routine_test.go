package hclspec_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/review/routine"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// routineAttributes are those of which an arbitrary change can be routine. Package routine tests their limits.
const routineAttributes = `
	postgres.resources.memory postgres.resources.cpus node.resources.memory node.resources.cpus node.id node.workers
	pooler.pool_size pooler.max_client_conn source.interval
	backup.schedule backup.timezone backup.verify.schedule
	backup.keep.last backup.keep.days backup.keep.daily backup.keep.weekly backup.keep.monthly backup.keep.yearly
	maintenance_window.schedule maintenance_window.duration maintenance_window.timezone
	role.connection_limit database.connection_limit`

// routineInNewBlocks are the further attributes that a new block may have.
const routineInNewBlocks = `
	node.host node.zone node.site node.priority node.upstream node.delay node.data_dir node.wal_dir node.min_free_space
	node.witness node.wal node.wal_limit node.tags
	node.ports.postgres node.ports.api node.ports.raft node.ports.metrics node.ports.health
	backup.from backup.max_rate role.login role.inherit role.password role.password_file role.valid_until
	database.owner database.encoding database.locale database.lc_collate database.lc_ctype database.icu_locale
	database.builtin_locale database.tablespace database.schema.owner database.extension.schema
	database.grant.role database.grant.on database.grant.schema database.grant.privileges database.grant.grant_option
	database.grant.creators database.grant.no_defaults`

// The attributes come from the types of package spec, so the test covers a new one without being edited.
func TestEveryAttributeWaitsUnlessItIsListed(t *testing.T) {
	for _, f := range specFields() {
		check := func(where string, before, after *spec.Cluster, listed string) {
			exceptions := routine.Exceptions(before, after, routine.Facts{Catalog: &state.LoginChange{}})
			if want := slices.Contains(strings.Fields(listed), f.path()); (len(exceptions) == 0) != want {
				t.Errorf("%s in %s: got the exceptions %q, want routine = %t", f.path(), where, exceptions, want)
			}
		}
		after := labeledCluster()
		alter(f, valueAt(reflect.ValueOf(after).Elem(), f.path()))
		check("an existing block", labeledCluster(), after, routineAttributes)

		before := labeledCluster()
		switch outermost, _, _ := strings.Cut(f.block, "."); outermost {
		case "node":
			before.Nodes = nil
		case "backup":
			before.Backups = nil
		case "maintenance_window":
			before.MaintenanceWindows = nil
		case "role":
			before.Roles = nil
			if f.block != "role.membership" {
				after.Roles[0].Memberships = nil
			}
		case "database":
			before.Databases = nil
			if f.block != "database.publication" {
				after.Databases[0].Publications = nil
			}
		default:
			continue
		}
		check("a new block", before, after, routineAttributes+routineInNewBlocks)
	}
}

// labeledCluster is like defaultCluster, with the values without which a new block is not routine.
func labeledCluster() *spec.Cluster {
	const nightly = "0 1 * * *"
	c := defaultCluster()
	c.Postgres.Version = 17
	c.Postgres.Resources = spec.Resources{Memory: 8 << 30, CPUs: 4}
	c.Nodes[0].Resources = c.Postgres.Resources
	c.Archive.Repository = "main"
	c.Backups[0].Repository = "main"
	c.Backups[0].Schedule = nightly
	c.MaintenanceWindows[0].Schedule = nightly
	c.Roles[0].Name = "app"
	c.Roles[0].ConnectionLimit = new(10)
	db := &c.Databases[0]
	db.Name = "orders"
	db.ConnectionLimit = new(10)
	db.Schemas[0].Name = "sales"
	db.Extensions[0].Name = "citext"
	return c
}

// alter gives an attribute another value.
func alter(f field, value reflect.Value) {
	switch {
	case f.attribute == "ensure":
		value.SetString(spec.Absent)
	case f.attribute == "schedule":
		value.SetString("0 2 * * *")
	case f.path() == "backup.max_rate":
		value.SetInt(100 << 20) // a very low one waits
	case value.Kind() == reflect.Map:
		value.Set(reflect.ValueOf(map[string]string{"other": "other"}))
	case value.Kind() == reflect.Slice:
		value.Set(reflect.ValueOf([]string{"other"}))
	case value.Kind() == reflect.Bool:
		value.SetBool(!value.Bool())
	case value.CanInt():
		value.SetInt(value.Int() + 1)
	case value.CanUint():
		value.SetUint(value.Uint() + 1)
	default:
		value.SetString("other")
	}
}
