package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
)

// Spec builds a spec for tests. If the first spec of a cluster sets Initdb or AutoFailover, later specs inherit that
// setting.
type Spec struct {
	// Nodes lists the node names in file order.
	Nodes []string
	// Witnesses lists the members of Nodes that hold no data.
	Witnesses []string
	// Node holds additional lines for node blocks, by node name.
	Node map[string]string
	// Postgres, Parameters and Cluster are additional lines for the postgres block, its parameters and the cluster
	// block.
	Postgres, Parameters, Cluster string
	// BinDir is the directory of PostgreSQL's programs. Empty means the default for all tests.
	BinDir string
	// Version is the PostgreSQL major version. Zero means the newest installed one.
	Version int
	// Initdb creates the first data directory with the real initdb instead of copying a template.
	Initdb bool
	// AutoFailover enables automatic failover. Only failover tests set it: on a busy machine, a CPU-starved primary is
	// indistinguishable from a failed one.
	AutoFailover bool
	// Lease is failover.lease. Zero means 9 s.
	Lease time.Duration
	// UseDefaults omits the failover block, so that ram's defaults apply, and implies Initdb. It is for benchmarks, and
	// for tests that write their own failover block.
	UseDefaults bool
	// FullSize omits the parameters that reduce the buffers and the WAL of a server.
	FullSize bool
}

// Placeholders for lines of a spec, which Cluster.Text replaces.
const (
	inheritedBinDir   = "    # bin_dir of the first spec\n"
	inheritedFailover = "    # automatic of the first spec\n"
)

// inherit returns the replacements of the placeholders for a cluster, given its first spec.
func inherit(first string) *strings.Replacer {
	dir, automatic := binDir(), ""
	if strings.Contains(first, inheritedBinDir) {
		dir = shared.binDir
	}
	if strings.Contains(first, inheritedFailover) {
		automatic = "    automatic = false\n"
	}
	return strings.NewReplacer(inheritedBinDir, binDirLine(dir), inheritedFailover, automatic)
}

// failoverBlock returns a failover block with additional lines, and with timeouts long enough for a busy machine.
// A zero lease means 9 s.
func failoverBlock(more string, lease time.Duration) string {
	return fmt.Sprintf("  failover {\n%s    detect = \"3s\"\n    lease  = %q\n  }\n", more, cmp.Or(lease, 9*time.Second))
}

func binDirLine(dir string) string {
	if dir == "" {
		return ""
	}
	return fmt.Sprintf("    bin_dir = %q\n", dir)
}

// Name is the cluster name in every Spec.
const Name = "test"

// Without returns a copy of s without the named nodes.
func (s Spec) Without(names ...string) Spec {
	s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n string) bool { return slices.Contains(names, n) })
	return s
}

// With returns a copy of s with the named nodes appended.
func (s Spec) With(names ...string) Spec {
	s.Nodes = slices.Concat(s.Nodes, names)
	return s
}

// WithParameters is like String, but replaces Parameters.
func (s Spec) WithParameters(parameters string) string {
	s.Parameters = parameters
	return s.String()
}

// String returns the spec as HCL, with "@a" for the address of node a.
func (s Spec) String() string {
	installed, _ := pgtest.Installed() // New reports the error
	version := cmp.Or(s.Version, installed.Major)
	var b strings.Builder
	fmt.Fprintf(&b, "cluster %q {\n  postgres {\n    version = %d\n%s", Name, version, s.Postgres)
	if strings.Contains(s.Cluster, "pooler {") && !strings.Contains(s.Postgres, "hba =") {
		// Poolers admit only the clients that hba admits.
		b.WriteString("    hba = [\"host all all 127.0.0.0/8 scram-sha-256\"]\n")
	}
	if s.BinDir != "" || s.Initdb || s.UseDefaults {
		b.WriteString(binDirLine(cmp.Or(s.BinDir, binDir())))
	} else {
		b.WriteString(inheritedBinDir)
	}
	b.WriteString("    parameters = {\n")
	if !s.FullSize {
		// Several clusters share the machine, and a server fills its WAL buffers when it starts.
		b.WriteString("      shared_buffers = \"16MB\"\n      wal_buffers = \"256kB\"\n      min_wal_size = \"32MB\"\n")
	}
	b.WriteString(lines(s.Parameters) + "    }\n  }\n")
	for _, name := range s.Nodes {
		fmt.Fprintf(&b, "  node %q {\n    host = \"@%[1]s\"\n", name)
		if slices.Contains(s.Witnesses, name) {
			b.WriteString("    witness = true\n")
		}
		b.WriteString(lines(s.Node[name]) + "  }\n")
	}
	if !s.UseDefaults {
		automatic := inheritedFailover
		if s.AutoFailover {
			automatic = "" // ram's default
		}
		b.WriteString(failoverBlock(automatic, s.Lease))
	}
	b.WriteString(lines(s.Cluster) + "}\n")
	return b.String()
}

func lines(s string) string {
	if s == "" || strings.HasSuffix(s, "\n") {
		return s
	}
	return s + "\n"
}

// ABC lists the nodes of most test clusters. It must not be modified.
var ABC = []string{"a", "b", "c"}

// ThreeNodes is the spec of a cluster with the nodes a, b and c.
var ThreeNodes = Spec{Nodes: []string{"a", "b", "c"}}

// OneNode is the spec of a cluster with only node a.
var OneNode = Spec{Nodes: []string{"a"}, Cluster: "replication {\n  sync_standbys = 0\n}\n"}

// WithPoolers is the spec of three nodes with poolers. Its hold_timeout is long enough for a busy machine.
var WithPoolers = Spec{Nodes: ABC, Cluster: "  pooler {\n    read_port    = 6433\n    hold_timeout = \"30s\"\n  }\n"}

// WithFailover returns a copy of s with automatic failover, for a test that expects a failover or asserts that there is
// none.
func (s Spec) WithFailover() Spec {
	s.AutoFailover = true
	return s
}

// WithDefaults is like WithFailover, but also uses the real initdb instead of a copy of a template.
func (s Spec) WithDefaults() Spec {
	s.Initdb = true
	return s.WithFailover()
}

// OnMajor returns s with another major version. It skips the test if that is not installed.
func (s Spec) OnMajor(t testing.TB, major int) Spec {
	t.Helper()
	s.Version, s.BinDir = major, pgtest.BinDirOf(t, major)
	return s
}

// Except returns a copy of nodes without the given names.
func Except(nodes []string, except ...string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(except, n) })
}
