package hclspec

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ramhq/ram/spec"
)

// Parse reads a spec from one or more sources that together describe one cluster. The diagnostics are in source order.
// If there are syntax errors, only those are reported; otherwise the diagnostics include the problems found by
// spec.Cluster.Validate. The cluster is nil if any diagnostic is an error.
func Parse(sources []Source, opts Options) (*spec.Cluster, Diagnostics) {
	result := Evaluate(sources, opts)
	return result.Cluster, result.Diagnostics
}

// Result is the outcome of [Evaluate].
type Result struct {
	// Cluster is nil if Diagnostics has an error.
	Cluster     *spec.Cluster `json:"cluster,omitempty"`
	Diagnostics Diagnostics   `json:"diagnostics,omitempty"`
	// Variables are the values of the spec's variables by name, as HCL expressions. A value that may be a secret is
	// [spec.Mask]. Variables is nil if Cluster is nil.
	Variables map[string]string `json:"variables,omitempty"`
	// SourceVarFiles are the var_files of the source block. They are set even if there are errors, because an error may
	// be a variable whose value is in one of these files.
	SourceVarFiles []string `json:"source_var_files,omitempty"`
	// Positions maps the title of each of [spec.Cluster.Objects] to its position, as "file:line:column". A grant has
	// the position of its database. It also has the parts that only a server can check: "slot NAME", "postgres.locale",
	// and each parameter by its [spec.Value.Path].
	Positions map[string]string `json:"positions,omitempty"`
	// Location is set even if there are errors, as far as it could be evaluated.
	Location Location `json:"location,omitzero"`
}

// Location is the part of a spec with which a client finds the cluster.
type Location struct {
	// Cluster is the name of the cluster.
	Cluster string `json:"cluster"`
	// Addresses has host:port of each node's API. The hosts are not validated.
	Addresses []string `json:"addresses,omitempty"`
}

// locationOf returns the location of a cluster that may be incomplete, or nil.
func locationOf(c *spec.Cluster) Location {
	if c == nil {
		return Location{}
	}
	location := Location{Cluster: c.Name}
	for _, n := range c.Nodes {
		if n.Host != "" {
			location.Addresses = append(location.Addresses, net.JoinHostPort(n.Host, strconv.Itoa(n.Ports.API)))
		}
	}
	return location
}

// Evaluate is like [Parse], and also returns the values of the variables.
func Evaluate(sources []Source, opts Options) Result {
	r := newReader(sources, opts)
	if !r.parseSyntax(sources) {
		return Result{Diagnostics: r.diagnostics()}
	}
	r.checkTopLevel(sources, "a spec", topLevelBlocks)
	r.readVariables(r.blocksOf(sources, "variable"), r.givenValues)
	r.readLocalsAndModules(sources)
	// A module could not be read, so validation would report the parts that it declares as missing.
	if r.incomplete {
		return Result{Diagnostics: r.diagnostics()}
	}

	c := r.mergeAndRead(r.blocksOf(sources, "cluster"), sources)
	if c != nil {
		c = r.markSensitive(c)
		r.addProblems(c.Validate())
	}
	result := Result{Diagnostics: r.diagnostics(), Location: locationOf(c)}
	if c != nil && c.Source != nil && !r.sourceMap.failed["source.git.var_files"] {
		result.SourceVarFiles = c.Source.VarFiles
	}
	if result.Diagnostics.HasErrors() {
		return result
	}
	// The source map has the names of parameters as they were written.
	result.Positions = r.positions(c)
	c.NormalizeParameterNames()
	result.Cluster, result.Variables = c, r.publicVariables()
	return result
}

// positions returns Result.Positions.
func (r *reader) positions(c *spec.Cluster) map[string]string {
	paths := map[string]string{} // by key in the result
	for _, o := range c.Objects() {
		paths[o.Title] = o.Path
	}
	for _, slot := range c.Slots {
		paths["slot "+slot.Name] = "slot." + slot.Name
	}
	if c.Postgres.Locale != "" {
		paths["postgres.locale"] = "postgres.locale"
	}
	for name := range c.Postgres.Parameters {
		paths[spec.ParametersPath+strings.ToLower(name)] = spec.ParametersPath + name
	}
	for _, n := range c.Nodes {
		for name := range n.Parameters {
			prefix := "node." + n.Name + ".parameters."
			paths[prefix+strings.ToLower(name)] = prefix + name
		}
	}
	if len(paths) == 0 {
		return nil
	}
	positions := map[string]string{}
	for key, path := range paths {
		if at, found := r.sourceMap.find(path); found {
			positions[key] = formatPosition(at)
		}
	}
	return positions
}

func (r *reader) parseSyntax(sources []Source) bool {
	before := len(r.diags)
	for _, source := range sources {
		r.addHCL(r.files[source.Name].parse())
	}
	return len(r.diags) == before
}

// checkTopLevel reports everything outside of the allowed blocks.
func (r *reader) checkTopLevel(sources []Source, title string, allowed []string) {
	for _, source := range sources {
		f := r.files[source.Name]
		top := &block{
			r: r, title: title,
			attrs:       f.body.Attributes,
			blocks:      f.body.Blocks,
			knownBlocks: allowed,
		}
		top.close()
	}
}

// mergeAndRead reads the cluster blocks of all files and modules as one block. The blocks of modules come first. It
// returns nil if there is no cluster block with a name. Otherwise it returns a cluster, even after errors.
func (r *reader) mergeAndRead(blocks []*hclsyntax.Block, sources []Source) *spec.Cluster {
	blocks = slices.DeleteFunc(blocks, func(b *hclsyntax.Block) bool {
		if len(b.Labels) == 1 {
			return false
		}
		r.errorAt(headerOf(b), `write cluster "name" { }`, "a cluster block must have a name")
		r.sourceMap.misnamed["cluster"] = true
		return true
	})
	if len(blocks) == 0 {
		r.missingCluster(sources)
		return nil
	}
	first := blocks[0]
	whole := &block{
		r: r, path: "", title: "the cluster",
		header: headerOf(first),
		attrs:  hclsyntax.Attributes{},
	}
	r.sourceMap.ranges[""] = whole.header
	r.sourceMap.ranges["name"] = first.LabelRanges[0]
	// r.parts are the cluster blocks of modules.
	for _, part := range r.parts {
		whole.merge(part)
	}
	seenIn := map[string]hcl.Range{}
	for _, b := range blocks {
		at := headerOf(b)
		if earlier, twice := seenIn[at.Filename]; twice {
			r.errorAt(at, "move its content into the first one, at "+formatPosition(earlier),
				"this file has a second cluster block")
		} else if b.Labels[0] != first.Labels[0] {
			r.errorAt(b.LabelRanges[0], fmt.Sprintf("write cluster %q here too, or move the other cluster to its own directory", first.Labels[0]),
				"a spec describes one cluster, and its name at %s is %q", formatPosition(first.LabelRanges[0]), first.Labels[0])
		}
		seenIn[at.Filename] = at
		whole.merge(b.Body)
	}
	c := r.readCluster(first.Labels[0], whole)
	// A missing version is otherwise reported only within a postgres block, and a misspelled block has its own error.
	// The entry in failed suppresses the error that validation would add for version 0.
	if _, written := r.sourceMap.ranges["postgres"]; !written && !r.sourceMap.misnamed["postgres"] {
		r.sourceMap.failed["postgres.version"] = true
		r.errorAt(whole.header, "write postgres { version = 15 }", "the cluster does not specify a PostgreSQL version")
	}
	return c
}

func (b *block) merge(body *hclsyntax.Body) {
	for _, attr := range inTextOrder(body.Attributes) {
		if first, twice := b.attrs[attr.Name]; twice {
			b.r.errorAt(attr.NameRange, "remove one of them; the first is at "+formatPosition(first.NameRange),
				"%s is written twice", attr.Name)
			continue
		}
		b.attrs[attr.Name] = attr
	}
	b.blocks = append(b.blocks, body.Blocks...)
}

// missingCluster reports that there is no cluster block, unless a misspelled or unnamed one was already reported.
func (r *reader) missingCluster(sources []Source) {
	if r.sourceMap.misnamed["cluster"] {
		return
	}
	const summary, detail = "there is no cluster block", `write cluster "demo" { ... }`
	if len(sources) == 0 {
		r.diags = append(r.diags, Diagnostic{Severity: spec.SeverityError, Summary: summary, Detail: detail})
		return
	}
	start := hcl.Pos{Line: 1, Column: 1}
	r.errorAt(hcl.Range{Filename: sources[0].Name, Start: start, End: start}, detail, summary)
}
