package hclspec_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/spec"
)

// decision states what happens to a new value of an attribute before a commit or an edit is approved.
type decision struct {
	// isWithheld is set if the hosts do not receive it.
	isWithheld bool
}

// decisions has the paths of all attributes whose values are text, separated by white space.
var decisions = map[decision]string{
	// ram would read it, connect to it, send it or run it.
	{isWithheld: true}: `
		source.url source.ssh_key_file source.known_hosts_file source.token_file source.ca_file
		postgres.bin_dir postgres.parameters node.parameters
		pooler.hook.hold pooler.hook.resume endpoint.command repository.url
		notify.url notify.url_file notify.token_file notify.command
		source.webhook_secret_file postgres.user postgres.tls_ca_file node.host node.data_dir
		postgres.wal_dir node.wal_dir
		api.tls_cert_file api.tls_key_file endpoint.address endpoint.site_addresses
		repository.encryption.key_file role.password_file`,
	// Only a running PostgreSQL acts on the values in the first two lines.
	// The remaining values are paths within the commit, keywords, schedules, and names of blocks, clients or SQL objects.
	// No attribute contains SQL: ram quotes these names, and executes nothing but comparisons before an approval.
	{}: `
		postgres.hba postgres.ident role.parameters database.parameters database.role_settings.parameters
		database.extension.preload
		source.branch source.tag source.path source.var_files source.allowed_signers source.require_approval_for
		postgres.locale postgres.tls node.zone node.site node.upstream node.tags
		replication.mode replication.survive replication.on_standby_loss replication.clone_from
		api.allow api.block pooler.mode pooler.hold_timeout_action endpoint.names slot.plugin slot.database
		repository.compression repository.storage_class repository.wal_storage_class repository.as_of
		repository.object_lock.mode archive.repository archive.copy_to
		backup.repository backup.schedule backup.timezone backup.from backup.verify.schedule
		bootstrap.restore.repository bootstrap.restore.backup bootstrap.restore.target_time bootstrap.restore.accept_gap
		bootstrap.existing.system_identifier bootstrap.existing.superuser bootstrap.existing.switchover_to
		notify.format notify.events maintenance_window.schedule maintenance_window.timezone
		drift.report drift.ignore protect release_to
		role.ensure role.renamed_from role.reassign_to role.valid_until role.password role.member_of
		database.ensure database.renamed_from database.owner database.encoding database.locale database.lc_collate
		database.lc_ctype database.icu_locale database.builtin_locale database.tablespace
		database.schema.ensure database.schema.renamed_from database.schema.owner
		database.extension.ensure database.extension.version database.extension.schema
		database.grant.role database.grant.on database.grant.schema database.grant.objects database.grant.privileges
		database.grant.creators
		database.publication.ensure database.publication.schemas database.publication.tables database.publication.publish`,
}

func TestEveryAttributeHasADecisionForUnapprovedSpecs(t *testing.T) {
	undecided := map[string]bool{}
	for _, f := range specFields() {
		switch f.Type.Kind() {
		case reflect.String, reflect.Slice, reflect.Map:
			undecided[f.path()] = true
		}
	}
	for want, paths := range decisions {
		for path := range strings.FieldsSeq(paths) {
			if !undecided[path] {
				t.Errorf("%s has two decisions, or is not an attribute with text", path)
				continue
			}
			delete(undecided, path)
			if got := decisionFor(t, path); got != want {
				t.Errorf("%s: got %+v, want %+v", path, got, want)
			}
		}
	}
	for path := range undecided {
		t.Errorf("%s has no decision: add it to this test and, if it names a file, an address, a program or SQL, "+
			"to spec.Cluster.References", path)
	}
}

// decisionFor changes one attribute, and observes how package approval treats the change.
func decisionFor(t *testing.T, path string) (observed decision) {
	const marker = "/outside"
	cluster := func() *spec.Cluster {
		c := defaultCluster()
		c.Postgres.Version = 17
		c.Nodes[0].Host = "10.0.0.1"
		return c
	}
	current, next := cluster(), cluster()
	switch value := valueAt(reflect.ValueOf(next).Elem(), path); {
	case path == "postgres.hba":
		next.Postgres.HBA = []string{"host all all all ldap ldapserver=far ldapbasedn=" + marker}
	case value.Kind() == reflect.Map:
		value.Set(reflect.ValueOf(map[string]string{"session_preload_libraries": marker}))
	case value.Kind() == reflect.Slice:
		value.Set(reflect.ValueOf([]string{marker}))
	default:
		value.SetString(marker)
	}
	before := next.Digest()
	checked, err := json.Marshal(approval.Withhold(current, next, "").Spec)
	if err != nil {
		t.Fatal(err)
	}
	if next.Digest() != before {
		t.Errorf("%s: Withhold has modified its argument", path)
	}
	observed.isWithheld = !strings.Contains(string(checked), marker)
	return observed
}
