package spec

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// The bounds of Resources. The upper ones keep each derived value within the range of its parameter.
const (
	minMemory = 256 * pg.MB
	maxMemory = 16 * pg.TB
	maxCPUs   = 1024
)

// validate checks the resources block at a path.
func (r Resources) validate(p *problems, at string) {
	inRange := minMemory <= r.Memory && r.Memory <= maxMemory
	if r.Memory != 0 && !inRange {
		p.errorf(at+".memory", `write a size with its unit, such as "16GB"`,
			"memory is %s, but must be from %s to %s", r.Memory, minMemory, maxMemory)
	}
	if r.CPUs < 0 || r.CPUs > maxCPUs {
		p.errorf(at+".cpus", "write the number of logical processors, as nproc prints it", "cpus must be from 1 to %d", maxCPUs)
	}
}

// usualSizes are the parameters whose values are compared with PostgreSQL's defaults.
var usualSizes = []struct {
	name      string
	byDefault pg.Bytes
}{
	{"shared_buffers", defaultSharedBuffers},
	{"effective_cache_size", defaultEffectiveCacheSize},
	{"work_mem", defaultWorkMem},
	{"maintenance_work_mem", defaultMaintenanceWorkMem},
	{"max_wal_size", defaultMaxWALSize},
}

// warnOfSizes warns of parameters that are far too small for any host, or that do not suit the stated memory. Each
// parameter gets at most one warning, although it may apply to several nodes.
func (c *Cluster) warnOfSizes(p *problems) {
	var found problems
	for _, n := range c.Nodes {
		if !n.HasData() {
			continue
		}
		c.warnOfTinySizes(&found, n)
		// A smaller value is either unstated or already an error.
		if memory := c.ResourcesOf(n).Memory; memory >= minMemory {
			found = append(found, c.TooLargeFor(n, memory)...)
			found = append(found, c.TooSmallFor(n, memory)...)
		}
	}
	for i, warning := range found {
		if !slices.ContainsFunc(found[:i], func(earlier Problem) bool { return earlier.Path == warning.Path }) {
			*p = append(*p, warning)
		}
	}
}

// warnOfTinySizes warns of the sizes of node n that are probably mistakes, whatever its memory.
func (c *Cluster) warnOfTinySizes(p *problems, n Node) {
	for _, usual := range usualSizes {
		size := c.sizeParameter(n, usual.name)
		// The size is zero if the parameter is unset, invalid or sensitive.
		if size == 0 || size >= usual.byDefault {
			continue
		}
		at, written := c.locateParameter(n, usual.name)
		hasUnit := strings.HasSuffix(strings.TrimSpace(written), "B")
		switch {
		case !hasUnit:
			// PostgreSQL's implicit units are small, and differ between parameters.
			p.warnf(at, fmt.Sprintf("write the size with its unit, such as %q", usual.byDefault),
				"%s = %s is only %s", usual.name, written, size)
		case size < usual.byDefault/32:
			p.warnf(at, "check the unit, or remove it",
				"%s = %s is far below PostgreSQL's default of %s", usual.name, size, usual.byDefault)
		}
	}
}

const deriveInstead = "or remove it and let resources { memory = ... } determine it"

// TooLargeFor returns a warning for each parameter that the spec sets, and with which node n is likely to run out of
// the given memory.
func (c *Cluster) TooLargeFor(n Node, memory pg.Bytes) []Problem {
	var p problems
	// The manual expects no benefit from shared_buffers above 40%, and several processes can use maintenance_work_mem.
	for _, name := range []string{"shared_buffers", "maintenance_work_mem"} {
		if size := c.sizeParameter(n, name); size > memory/2 {
			at, _ := c.locateParameter(n, name)
			p.warnf(at, "lower it, "+deriveInstead, "%s = %s is more than half of the %s of memory", name, size, memory.Human())
		}
	}
	connections := c.countParameter(n, "max_connections", defaultMaxConnections)
	workMem := c.sizeParameter(n, "work_mem")
	if workMem > memory/pg.Bytes(connections) {
		at, _ := c.locateParameter(n, "work_mem")
		p.warnf(at, "lower it, "+deriveInstead, "work_mem = %s for each of %d connections is more than the %s of memory",
			workMem, connections, memory.Human())
	}
	return p
}

// TooSmallFor returns a warning if shared_buffers of node n, or its default, leaves nearly all of the given memory
// unused. The result has at most one element.
func (c *Cluster) TooSmallFor(n Node, memory pg.Bytes) []Problem {
	var p problems
	least := memory / 32 // an eighth of the usual value
	at, written := c.locateParameter(n, "shared_buffers")
	size := c.sizeParameter(n, "shared_buffers")
	// If the spec states the memory, ram derives shared_buffers from it, and PostgreSQL's default does not apply.
	usesDefault := written == "" && c.ResourcesOf(n).Memory == 0
	switch {
	case usesDefault && defaultSharedBuffers < least:
		p.warnf("postgres", "add resources { memory = ... } to the postgres block",
			"PostgreSQL's defaults, such as shared_buffers = %s, are far too small for %s of memory",
			defaultSharedBuffers, memory.Human())
	case size > 0 && size < least:
		p.warnf(at, "raise it, "+deriveInstead, "shared_buffers = %s is far too small for %s of memory", size, memory.Human())
	}
	return p
}

// MaxWALSize returns the max_wal_size that the spec sets or derives for node n. It returns zero if PostgreSQL's default
// applies, or if the value is sensitive.
func (c *Cluster) MaxWALSize(n Node) pg.Bytes {
	const name = "max_wal_size"
	if derived, err := pg.ParseBytes(c.DerivedParameters(n)[name]); err == nil {
		return derived
	}
	return c.sizeParameter(n, name)
}
