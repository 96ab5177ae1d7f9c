package hclspec

import (
	"strings"

	"github.com/hashicorp/hcl/v2"
)

// sourceMap records the source range of each part of the spec, and the errors already reported about it. The keys are
// paths as in spec.Problem.
type sourceMap struct {
	ranges map[string]hcl.Range
	// set are the attributes whose value is not null.
	set map[string]bool
	// failed are the parts with a reported error. Further diagnostics about them or their content are suppressed.
	failed map[string]bool
	// misnamed are the parts whose names were reported as misspelled. They are not also reported as missing.
	misnamed map[string]bool
	// sensitive are parts whose value comes from a sensitive variable.
	sensitive map[string]bool
}

func newSourceMap() sourceMap {
	return sourceMap{
		ranges:    map[string]hcl.Range{},
		set:       map[string]bool{},
		failed:    map[string]bool{},
		misnamed:  map[string]bool{},
		sensitive: map[string]bool{},
	}
}

// outer returns the path of the block, list or map that contains a path. Ok is false if there is none.
func outer(path string) (string, bool) {
	i := strings.LastIndexAny(path, ".[")
	if i < 0 {
		return "", false
	}
	return path[:i], true
}

// find returns the range of path, or of the innermost enclosing part that appears in the source. The empty path is the
// cluster block.
func (p sourceMap) find(path string) (hcl.Range, bool) {
	for ok := true; ok; path, ok = outer(path) {
		if r, found := p.ranges[path]; found {
			return r, true
		}
	}
	r, found := p.ranges[""]
	return r, found
}

func within(paths map[string]bool, path string) bool {
	for ok := true; ok; path, ok = outer(path) {
		if paths[path] {
			return true
		}
	}
	return false
}

// reported reports whether a problem at path was already reported, or follows from one that was.
func (p sourceMap) reported(path string) bool {
	if within(p.failed, path) || p.misnamed[path] {
		return true
	}
	// A misspelled node or repository block is missing from the spec, so the attributes that depend on it fail too.
	if p.misnamed["node"] && (path == "replication.sync_standbys" || strings.HasSuffix(path, ".from")) {
		return true
	}
	return p.misnamed["repository"] && strings.HasSuffix(path, ".repository")
}
