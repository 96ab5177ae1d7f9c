package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Spec writes a spec for tests. If the first spec of a cluster sets Initdb or AutoFailover, its later specs
// inherit them.
type Spec struct {
	// Nodes in the order of the file.
	Nodes []string
	// Witnesses are those of Nodes that hold no data.
	Witnesses []string
	// Node are further lines in the blocks of nodes.
	Node map[string]string
	// Postgres, Parameters and Cluster are further lines in the block postgres,
	// its parameters and the cluster itself.
	Postgres, Parameters, Cluster string
	// BinDir is the directory of PostgreSQL's programs; empty for those of all tests.
	BinDir string
	// Version is PostgreSQL's; zero means the newest that is installed.
	Version int
	// Initdb creates the first data directory with the real initdb instead of copying a template.
	Initdb bool
	// AutoFailover enables automatic failover. Only tests about failover set it: on a busy machine,
	// a primary that gets no CPU for a while looks like a failed one.
	AutoFailover bool
	// Swift omits the failover block, so that ram's defaults apply, and implies Initdb. It is for
	// benchmarks, and for tests that write their own block.
	Swift bool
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

// failoverBlock returns a block with more lines, and with timeouts that a busy machine meets.
func failoverBlock(more string) string {
	return "  failover {\n" + more + "    detect = \"3s\"\n    lease  = \"9s\"\n  }\n"
}

func binDirLine(dir string) string {
	if dir == "" {
		return ""
	}
	return fmt.Sprintf("    bin_dir = %q\n", dir)
}

// Name is that of every cluster of a Spec.
const Name = "test"

// Without is the spec with some nodes gone.
func (s Spec) Without(names ...string) Spec {
	s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n string) bool { return slices.Contains(names, n) })
	return s
}

// With is the spec with more nodes at the end.
func (s Spec) With(names ...string) Spec {
	s.Nodes = slices.Concat(s.Nodes, names)
	return s
}

// String is the spec as HCL, with "@a" for the address of node a.
func (s Spec) String() string {
	version := s.Version
	if version == 0 {
		version, _ = postgres() // New has said what is wrong
	}
	var b strings.Builder
	fmt.Fprintf(&b, "cluster %q {\n  postgres {\n    version = %d\n%s", Name, version, s.Postgres)
	if s.BinDir != "" || s.Initdb || s.Swift {
		b.WriteString(binDirLine(cmp.Or(s.BinDir, binDir())))
	} else {
		b.WriteString(inheritedBinDir)
	}
	// Several clusters share the machine, and a server fills its WAL buffers when it starts.
	fmt.Fprintf(&b, "    parameters = {\n      shared_buffers = \"16MB\"\n      wal_buffers = \"256kB\"\n      min_wal_size = \"32MB\"\n%s    }\n  }\n", lines(s.Parameters))
	for _, name := range s.Nodes {
		fmt.Fprintf(&b, "  node %q {\n    host = \"@%[1]s\"\n", name)
		if slices.Contains(s.Witnesses, name) {
			b.WriteString("    witness = true\n")
		}
		b.WriteString(lines(s.Node[name]) + "  }\n")
	}
	if !s.Swift {
		automatic := inheritedFailover
		if s.AutoFailover {
			automatic = "" // the default of ram
		}
		b.WriteString(failoverBlock(automatic))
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
