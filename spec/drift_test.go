package spec_test

import (
	"testing"

	"github.com/ramhq/ram/spec"
)

func TestDriftAction(t *testing.T) {
	policy := &spec.Drift{
		Report: []string{"*", "postgres.parameters.log_statement"},
		Ignore: []string{"postgres.parameters.log_*", "postgres.parameters.TimeZone"},
	}
	for want, attributes := range map[spec.DriftAction][]string{
		spec.DriftReport: {"postgres.hba", "slot.barman", "postgres.parameters.work_mem", "postgres.parameters.log_statement", "postgres.parameters.my.setting"},
		spec.DriftIgnore: {"postgres.parameters.log_connections", "postgres.parameters.timezone"},
		spec.DriftRevert: {
			"", "slot.ram_b", "role.ram_replication", "postgres.parameters.fsync", "postgres.parameters.Synchronous_Commit",
			"postgres.parameters.synchronous_standby_names", "postgres.parameters.primary_conninfo", "postgres.parameters.include",
			"postgres.parameters.ram.serial", "postgres.parameters.max_connections", "postgres.parameters.archive_command",
			"postgres.parameters.ssl_cert_file", "postgres.parameters.recovery_min_apply_delay",
		},
	} {
		for _, attribute := range attributes {
			if got := policy.Action(attribute, 17); got != want {
				t.Errorf("%q: got %s, want %s", attribute, got, want)
			}
		}
	}
	if got := (&spec.Drift{Report: []string{"postgres.hba"}}).Action("postgres.ident", 17); got != spec.DriftRevert {
		t.Errorf("an attribute that no pattern matches: got %s", got)
	}
}
