package spec

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Resources are the memory and processors that PostgreSQL may use on a host. ram derives parameters such as
// shared_buffers from them, unless the spec sets those parameters. They are not enforced as limits. An attribute in a
// node overrides that in the postgres block.
type Resources struct {
	// Memory is the memory for PostgreSQL and the page cache of its files. On a dedicated host, that is all of it.
	//
	// Allowed: "256MB" to "16TB"
	//
	// Default: none; PostgreSQL's defaults apply, which suit a very small host
	Memory pg.Bytes `json:"memory,omitempty"`
	// CPUs is the number of logical processors for PostgreSQL.
	//
	// Allowed: 1 to 1024
	//
	// Default: none; PostgreSQL's defaults apply
	CPUs int `json:"cpus,omitempty"`
}

// PostgreSQL's defaults, which are the same in all supported versions.
const (
	defaultSharedBuffers      = 128 * pg.MB
	defaultEffectiveCacheSize = 4 * pg.GB
	defaultWorkMem            = 4 * pg.MB
	defaultMaintenanceWorkMem = 64 * pg.MB
	defaultMaxWALSize         = pg.GB
	defaultMaxConnections     = 100
	defaultAutovacuumWorkers  = 3
	defaultParallelWorkers    = 8
	defaultWorkerProcesses    = 8
)

// ResourcesOf returns the resources of node n. An attribute is zero if the spec states it neither for the node nor for
// the cluster.
func (c *Cluster) ResourcesOf(n Node) Resources {
	return Resources{
		Memory: cmp.Or(n.Resources.Memory, c.Postgres.Resources.Memory),
		CPUs:   cmp.Or(n.Resources.CPUs, c.Postgres.Resources.CPUs),
	}
}

// DerivedParameters returns the parameters that follow from the resources of node n and that the spec does not set for
// it, by lower-case name. The zero Node yields the values of a node that overrides nothing. The result depends only on
// the spec, and not on its PostgreSQL version, so a major upgrade changes no value.
//
// A change of a rule reconfigures, and may restart, every cluster that has a resources block. It must therefore wait
// for a higher cluster version.
//
// examples/guides/reference/changes.md lists the rules. Their sources are the manual and PGTune's mixed workload:
//
//   - https://www.postgresql.org/docs/current/runtime-config-resource.html
//   - https://github.com/le0pard/pgtune
func (c *Cluster) DerivedParameters(n Node) map[string]string {
	derived := map[string]string{}
	resources := c.ResourcesOf(n)
	if resources.Memory > 0 {
		for name, size := range c.derivedSizes(n, resources) {
			derived[name] = (size / pg.MB * pg.MB).String()
		}
	}
	if resources.CPUs > 0 {
		// One statement gets half of the processors. PGTune finds little benefit in more than four workers.
		perStatement := strconv.Itoa(min(resources.CPUs/2, 4))
		derived["max_parallel_workers"] = strconv.Itoa(resources.CPUs)
		derived["max_parallel_workers_per_gather"] = perStatement
		derived["max_parallel_maintenance_workers"] = perStatement
	}
	// A standby needs at least the primary's value, and any node may be promoted, so the largest node decides for all.
	if cpus := c.mostCPUs(); cpus > 0 {
		// A change restarts every node, which rounding makes rare.
		const step = 8
		parallel := (cpus + step - 1) / step * step
		// The default number remains for logical replication and extensions, which share the pool.
		derived["max_worker_processes"] = strconv.Itoa(parallel + defaultWorkerProcesses)
	}
	maps.DeleteFunc(derived, func(name, _ string) bool { return c.Parameter(n, name) != "" })
	return derived
}

// derivedSizes returns the parameters that follow from the memory of node n. They are not rounded.
func (c *Cluster) derivedSizes(n Node, resources Resources) map[string]pg.Bytes {
	quarter := resources.Memory / 4 // the manual's starting value for shared_buffers

	// The memory outside shared_buffers is divided among all processes that run queries. Each may have three sorts or
	// hash tables at a time, and a hash table may use twice work_mem (hash_mem_multiplier, since PostgreSQL 15).
	const sharesPerProcess = 3 * 2
	buffers := cmp.Or(c.sizeParameter(n, "shared_buffers"), quarter)
	connections := c.countParameter(n, "max_connections", defaultMaxConnections)
	parallel := c.countParameter(n, "max_parallel_workers", cmp.Or(resources.CPUs, defaultParallelWorkers))
	workMem := (resources.Memory - buffers) / pg.Bytes(sharesPerProcess*(connections+parallel))

	// Each autovacuum worker may use maintenance_work_mem. Together with one manual command they get a quarter of the
	// memory, which by default yields PGTune's sixteenth.
	vacuums := max(c.countParameter(n, "autovacuum_max_workers", 0), defaultAutovacuumWorkers)
	maintenanceMem := quarter / pg.Bytes(vacuums+1)

	return map[string]pg.Bytes{
		"shared_buffers":       quarter,
		"effective_cache_size": 3 * quarter,
		"work_mem":             min(max(workMem, defaultWorkMem), pg.GB),
		"maintenance_work_mem": min(max(maintenanceMem, pg.MB), 2*pg.GB),
		// The manual advises raising it with shared_buffers. The spec does not state the size of the disk, and crash
		// recovery replays up to this much WAL, so it ends at PGTune's value for transaction processing.
		"max_wal_size": min(max(quarter, defaultMaxWALSize), 8*pg.GB),
	}
}

// mostCPUs returns the highest number of processors that the spec states for a data node, or zero.
func (c *Cluster) mostCPUs() int {
	most := 0
	for _, n := range c.Nodes {
		if n.HasData() {
			most = max(most, c.ResourcesOf(n).CPUs)
		}
	}
	return most
}

// PublicParameter returns the normalized value that the spec sets for a parameter on node n. It returns "" if the value
// is missing or invalid. It also does for a sensitive value, which a derived value or a warning would disclose.
func (c *Cluster) PublicParameter(n Node, name string) string {
	at, value := c.locateParameter(n, name)
	if value == "" || slices.Contains(c.Sensitive, strings.ToLower(at)) {
		return ""
	}
	setting, known := pg.LookupSetting(name, c.Postgres.Version)
	if !known || setting.Check(value) != nil {
		return ""
	}
	return setting.Normalize(value)
}

// sizeParameter returns PublicParameter as a size, or zero.
func (c *Cluster) sizeParameter(n Node, name string) pg.Bytes {
	size, err := pg.ParseBytes(c.PublicParameter(n, name))
	if err != nil {
		return 0
	}
	return size
}

// countParameter returns PublicParameter as a number, or byDefault.
func (c *Cluster) countParameter(n Node, name string, byDefault int) int {
	count, err := strconv.Atoi(c.PublicParameter(n, name))
	if err != nil {
		return byDefault
	}
	return count
}
