package specfile_test

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/review/checklist"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

// The examples pass those items of guides/handbook.md that a spec shows. The ones for a single machine are exempt, and
// only the complete ones need backups and all settings.
func TestExamplesPassTheProductionChecklist(t *testing.T) {
	complete := []string{"production.hcl", "gitops/clusters/production"}
	always := []string{"voters", "zones", "quorum", "slot-limit", "tls"}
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
			checkSurvival(t, loaded.Spec)
			for _, miss := range checklist.Check(loaded.Spec) {
				if slices.Contains(complete, name) || slices.Contains(always, miss.Item) {
					t.Errorf("%s: %s", miss.Item, miss.Problem)
				}
			}
		})
	}
}

func checkSurvival(t *testing.T, c *spec.Cluster) {
	t.Helper()
	for _, row := range survival.Of(c.Topology()) {
		o := row.Outcome
		unattended := o.Failover == survival.TakeoverAutomatic || o.Failover == survival.TakeoverNotNeeded
		if row.Kind != survival.DomainSite && (!unattended || o.DataLoss != survival.LosesNothing) {
			t.Errorf("the loss of %s %s gives %v", row.Kind, row.Name, o)
		}
	}
}
