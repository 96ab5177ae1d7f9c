// Coverage merges Go's coverage profiles, and prints the page testscripts/coverage.md. It runs in the module's root.
//
// Usage:
//
//	go run ./testscripts/harness/coverage -areas TEXT -clusters PROFILE [PROFILE...]
//
// The profile of -clusters is that of ramd and ramctrl, and the others are those of the tests of single packages. The
// exit code is 1 if no test has reached some statement that deletes or renames data, promotes, or signals a server.
package main

import (
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/tools/cover"
)

const modulePath = "github.com/ramhq/ram/"

func main() {
	clusters := flag.String("clusters", "", "the `PROFILE` of the programs in the tests of whole clusters")
	areas := flag.String("areas", "", "the areas of make test-integration that the profiles are from, as `TEXT`")
	flag.Parse()
	if err := run(os.Stdout, *areas, *clusters, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "coverage:", err)
		os.Exit(1)
	}
}

func run(out io.Writer, areas, clusters string, packages []string) error {
	files, err := readProfiles(clusters, packages)
	if err != nil {
		return err
	}
	var total int
	var unreached []string
	for _, name := range slices.Sorted(maps.Keys(files)) {
		calls, err := destructiveCalls(name)
		if err != nil {
			return err
		}
		total += len(calls)
		for _, call := range calls {
			if !files[name].reaches(call.position) {
				unreached = append(unreached, fmt.Sprintf("%s:%d: %s", name, call.position.line, call.name))
			}
		}
	}
	printPage(out, areas, files, total, unreached)
	if len(unreached) > 0 {
		return fmt.Errorf("no test reaches these statements; add one, or delete them:\n%s", strings.Join(unreached, "\n"))
	}
	return nil
}

// position is a place in a source file. Both numbers begin at 1.
type position struct{ line, column int }

func (p position) before(other position) bool {
	return p.line < other.line || (p.line == other.line && p.column < other.column)
}

// span is the text of a basic block. It excludes end.
type span struct{ start, end position }

// block is the coverage of a basic block.
type block struct {
	statements          int
	inCluster, anywhere bool
}

// file is the coverage of a source file.
type file map[span]block

// reaches reports whether a test has executed the block at a position.
func (f file) reaches(p position) bool {
	for s, b := range f {
		if !p.before(s.start) && p.before(s.end) {
			return b.anywhere
		}
	}
	return false
}

// readProfiles returns the coverage of the programs' source files, by their paths in the module. Only the profile of
// the clusters has exactly those files.
func readProfiles(clusters string, packages []string) (map[string]file, error) {
	files := map[string]file{}
	for _, path := range append([]string{clusters}, packages...) {
		profiles, err := cover.ParseProfiles(path)
		if err != nil {
			return nil, err
		}
		for _, profile := range profiles {
			name := strings.TrimPrefix(profile.FileName, modulePath)
			if path == clusters {
				files[name] = file{}
			}
			if files[name] == nil {
				continue
			}
			if err := files[name].add(profile.Blocks, path == clusters); err != nil {
				return nil, fmt.Errorf("%s: %s: %w", path, name, err)
			}
		}
	}
	return files, nil
}

// add adds the counts of a profile. That of the clusters must be first.
func (f file) add(counts []cover.ProfileBlock, isOfClusters bool) error {
	for _, count := range counts {
		s := span{position{count.StartLine, count.StartCol}, position{count.EndLine, count.EndCol}}
		b, isKnown := f[s]
		if !isKnown && !isOfClusters {
			return fmt.Errorf("line %d has changed between the runs; measure both again", count.StartLine)
		}
		b.statements = count.NumStmt
		b.anywhere = b.anywhere || count.Count > 0
		if isOfClusters {
			b.inCluster = b.anywhere
		}
		f[s] = b
	}
	return nil
}
