package spec_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// The expected values are computed by hand from the rules in the guide. Changing one restarts existing clusters.
func TestDerivedParameters(t *testing.T) {
	type values = map[string]string
	for name, tt := range map[string]struct {
		cluster, node spec.Resources // the second is that of node a
		parameters    values
		sensitive     []string
		want          values // for node a
	}{
		"no resources": {want: values{}},
		"a usual host": {cluster: spec.Resources{Memory: 16 * pg.GB, CPUs: 4}, want: values{
			"shared_buffers": "4GB", "effective_cache_size": "12GB", "work_mem": "19MB", "maintenance_work_mem": "1GB",
			"max_wal_size": "4GB", "max_worker_processes": "16", "max_parallel_workers": "4",
			"max_parallel_workers_per_gather": "2", "max_parallel_maintenance_workers": "2",
		}},
		"the least memory": {cluster: spec.Resources{Memory: 256 * pg.MB}, want: values{
			"shared_buffers": "64MB", "effective_cache_size": "192MB", "work_mem": "4MB", "maintenance_work_mem": "16MB",
			"max_wal_size": "1GB",
		}},
		"one processor": {cluster: spec.Resources{CPUs: 1}, want: values{
			"max_worker_processes": "16", "max_parallel_workers": "1",
			"max_parallel_workers_per_gather": "0", "max_parallel_maintenance_workers": "0",
		}},
		"a node overrides one attribute, and has the workers of the largest node": {
			cluster: spec.Resources{Memory: 128 * pg.GB, CPUs: 32}, node: spec.Resources{CPUs: 12},
			want: values{
				"shared_buffers": "32GB", "effective_cache_size": "96GB", "work_mem": "146MB", "maintenance_work_mem": "2GB",
				"max_wal_size": "8GB", "max_worker_processes": "40", "max_parallel_workers": "12",
				"max_parallel_workers_per_gather": "4", "max_parallel_maintenance_workers": "4",
			},
		},
		"parameters override, and enter into the other rules": {
			cluster:    spec.Resources{Memory: 64 * pg.GB},
			parameters: values{"Shared_Buffers": "524288", "max_connections": "992", "autovacuum_max_workers": "15"},
			want: values{
				"effective_cache_size": "48GB", "work_mem": "10MB", "maintenance_work_mem": "1GB", "max_wal_size": "8GB",
			},
		},
		"a sensitive value cannot be inferred": {
			cluster: spec.Resources{Memory: 16 * pg.GB}, parameters: values{"shared_buffers": "8GB"},
			sensitive: []string{"postgres.parameters.shared_buffers"},
			want: values{
				"effective_cache_size": "12GB", "work_mem": "18MB", "maintenance_work_mem": "1GB", "max_wal_size": "4GB",
			},
		},
	} {
		c := inZones("---", "")
		c.Postgres.Resources = tt.cluster
		c.Nodes[0].Resources = tt.node
		c.Postgres.Parameters = tt.parameters
		c.Sensitive = tt.sensitive
		if diff := cmp.Diff(tt.want, c.DerivedParameters(c.Nodes[0])); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestDerivedParametersAreValidInEveryVersion(t *testing.T) {
	c := inZones("---", "")
	for major := spec.MinVersion; major <= spec.MaxVersion; major++ {
		c.Postgres.Version = major
		for _, r := range []spec.Resources{
			{Memory: 256 * pg.MB, CPUs: 1}, {Memory: 7777777777, CPUs: 3}, {Memory: 16 * pg.TB, CPUs: 1024},
		} {
			c.Postgres.Resources = r
			if problems := c.Validate(); len(problems) > 0 {
				t.Errorf("version %d, %+v: %+v", major, r, problems)
			}
			for name, value := range c.DerivedParameters(c.Nodes[0]) {
				setting, known := pg.LookupSetting(name, major)
				if !known || setting.Check(value) != nil {
					t.Errorf("version %d does not accept %s = %s", major, name, value)
				}
			}
		}
	}
}
