package spec

import "fmt"

// Severity is the severity of a Problem. A spec with a problem of SeverityError cannot be applied.
type Severity string

const (
	SeverityError   Severity = "error"
	SeverityWarning Severity = "warning"
)

// Problem is a validation error or warning. Package hclspec maps its Path to a file, line and column.
type Problem struct {
	Severity Severity `json:"severity"`
	// Path locates the value, such as `node.b.ports.postgres`, `postgres.parameters.fsync`, `postgres.hba[2]`
	// (zero-based) or `backup.nightly.schedule`. If several blocks have the same name, the second one is `node.b#2`.
	Path string `json:"path"`
	// Summary describes the problem, and Detail how to fix it.
	Summary string `json:"summary"`
	Detail  string `json:"detail,omitempty"`
	// Secret is set if the source text at Path may contain a secret and must not be shown.
	Secret bool `json:"secret,omitempty"`
}

// problems collects the results of Validate, in order.
type problems []Problem

func (p *problems) errorf(path, detail, format string, args ...any) {
	*p = append(*p, Problem{Severity: SeverityError, Path: path, Summary: fmt.Sprintf(format, args...), Detail: detail})
}

// secretf is like errorf, but sets Problem.Secret.
func (p *problems) secretf(path, detail, format string, args ...any) {
	p.errorf(path, detail, format, args...)
	(*p)[len(*p)-1].Secret = true
}

func (p *problems) warnf(path, detail, format string, args ...any) {
	*p = append(*p, Problem{Severity: SeverityWarning, Path: path, Summary: fmt.Sprintf(format, args...), Detail: detail})
}

// blockPaths returns the path of each labeled block.
func blockPaths[T any](kind string, blocks []T, name func(T) string) []string {
	seen := make(map[string]int, len(blocks))
	paths := make([]string, len(blocks))
	for i, b := range blocks {
		n := name(b)
		seen[n]++
		paths[i] = BlockPath(kind, n, seen[n])
	}
	return paths
}

// BlockPath returns the path of a labeled block. Occurrence numbers the blocks with the same kind and name, starting at
// 1.
func BlockPath(kind, name string, occurrence int) string {
	if occurrence < 2 {
		return kind + "." + name
	}
	return fmt.Sprintf("%s.%s#%d", kind, name, occurrence)
}
