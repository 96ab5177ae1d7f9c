package specfile_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

// The examples pass those items of guides/production.md that a spec shows. The ones for a single machine are exempt, and
// only the complete ones need backups.
func TestExamplesPassTheProductionChecklist(t *testing.T) {
	complete := []string{"production.hcl", "gitops/clusters/production"}
	specs := exampleSpecs()
	specs[complete[1]] = nil
	delete(specs, "quickstart.hcl")
	delete(specs, "docker")
	for name, varFiles := range specs {
		t.Run(name, func(t *testing.T) {
			options := specfile.Options{VarFiles: varFiles, Root: examples}
			loaded, diagnostics, err := specfile.Load(t.Context(), []string{filepath.Join(examples, name)}, options)
			if err != nil || loaded.Spec == nil {
				t.Fatal(err, diagnostics.Error())
			}
			checkTopology(t, loaded.Spec)
			for _, line := range loaded.Spec.Postgres.HBA {
				if !strings.HasPrefix(line, "hostssl ") {
					t.Errorf("the hba line %q does not require TLS", line)
				}
			}
			if slices.Contains(complete, name) {
				checkBackups(t, loaded.Spec)
			}
		})
	}
}

func checkTopology(t *testing.T, c *spec.Cluster) {
	t.Helper()
	if !c.Topology().SurvivesZone() {
		t.Error("commits and voters are not spread over zones")
	}
	for _, row := range survival.Of(c.Topology()) {
		o := row.Outcome
		unattended := o.Failover == survival.TakeoverAutomatic || o.Failover == survival.TakeoverNotNeeded
		if row.Kind != survival.DomainSite && (!unattended || o.DataLoss != survival.LosesNothing) {
			t.Errorf("the loss of %s %s gives %v", row.Kind, row.Name, o)
		}
	}
	if c.Postgres.Parameters["max_slot_wal_keep_size"] == "" {
		t.Error("max_slot_wal_keep_size is not set")
	}
}

func checkBackups(t *testing.T, c *spec.Cluster) {
	t.Helper()
	if c.Archive == nil || !slices.ContainsFunc(c.Backups, func(b spec.Backup) bool { return b.Verify != nil }) {
		t.Error("there is no archive, or no verified backup")
	}
	for _, r := range c.Repositories {
		if r.Encryption == nil {
			t.Errorf("repository %s is not encrypted", r.Name)
		}
	}
}
