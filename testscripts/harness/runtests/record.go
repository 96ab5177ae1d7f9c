package main

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"gotest.tools/gotestsum/testjson"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// A record lists the work that a run of all tests with -short has left. Its keys are the import paths of the packages that
// passed. Its values are their top-level tests that were skipped or abridged, as a whole or in a subtest.
type record map[string][]string

// newRecord returns the record of a finished run.
func newRecord(execution *testjson.Execution) record {
	r := record{}
	for _, name := range execution.Packages() {
		p := execution.Package(name)
		if p.Result() != testjson.ActionPass && p.Result() != testjson.ActionSkip {
			continue // after a panic or a build error, its tests are unknown
		}
		abridged := slices.DeleteFunc(slices.Clone(p.Passed), func(test testjson.TestCase) bool {
			return test.Attributes[testenv.AbridgedAttribute] == ""
		})
		var left []string
		for _, test := range slices.Concat(p.Skipped, abridged) {
			root, _ := test.Test.Split()
			left = append(left, root)
		}
		slices.Sort(left)
		r[name] = slices.Compact(left)
	}
	return r
}

func (r record) write(path string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

// readRecord reads a record. If the path is empty or the file is missing, the record is empty, and so leaves all work.
func readRecord(path string) (record, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return record{}, nil
	}
	if err != nil {
		return nil, err
	}
	var r record
	return r, json.Unmarshal(text, &r)
}

// remainder returns the arguments of go test that run what the record leaves of the packages, which are import paths.
// It returns nil if nothing is left.
func (r record) remainder(packages []string) []string {
	var selected, tests []string
	allRecorded := true
	for _, name := range packages {
		left, recorded := r[name]
		if recorded && len(left) == 0 {
			continue
		}
		selected = append(selected, name)
		tests = append(tests, left...)
		allRecorded = allRecorded && recorded
	}
	// The pattern applies to all packages, so it would hide the tests of one that is not recorded.
	if len(selected) == 0 || !allRecorded {
		return selected
	}
	return append([]string{"-run=^(" + strings.Join(tests, "|") + ")$"}, selected...)
}
