package compare

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/testscripts/harness/plot/svg"
)

const (
	resultsFile = "compare.json"
	tablesFile  = "compare.md"
)

// A sample is the values of one measurement, by metric.
type sample map[string]float64

// String formats the sample for the progress display.
func (s sample) String() string {
	var values []string
	for _, name := range slices.Sorted(maps.Keys(s)) {
		values = append(values, fmt.Sprintf("%s=%.5g", name, s[name]))
	}
	return strings.Join(values, " ")
}

// A result is the samples of one row and contender from one call of Run.
type result struct {
	Row       string    `json:"row"`
	Contender string    `json:"contender"`
	Begun     time.Time `json:"begun"` // when Run was called
	Setup     setup     `json:"setup"`
	Samples   []sample  `json:"samples"`
}

// results is the contents of resultsFile.
type results []result

// readResults reads the results in dir. There are none if the file does not exist.
func readResults(dir string) (results, error) {
	path := filepath.Join(dir, resultsFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var all results
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, fmt.Errorf("%s: %w; restore or delete the file", path, err)
	}
	return all, nil
}

// find returns the result of a row and a contender, or nil if there is none.
func (all results) find(row, contender string) *result {
	for i, r := range all {
		if r.Row == row && r.Contender == contender {
			return &all[i]
		}
	}
	return nil
}

// add records a sample for the row and contender of r. It discards their samples from other calls of Run.
func (all *results) add(r result, s sample) {
	r.Samples = []sample{s}
	switch old := all.find(r.Row, r.Contender); {
	case old == nil:
		*all = append(*all, r)
	case old.Begun.Equal(r.Begun):
		old.Samples = append(old.Samples, s)
	default:
		*old = r
	}
}

// values returns the sorted values of a metric for a row and a contender.
func (all results) values(r row, c *contender, m metric) []float64 {
	found := all.find(r.name, c.name)
	if found == nil {
		return nil
	}
	var values []float64
	for _, s := range found.Samples {
		if value, ok := s[m.name]; ok {
			values = append(values, value)
		}
	}
	slices.Sort(values)
	return values
}

// write writes the results, the tables and the charts to dir.
func (all results) write(dir string) error {
	text, err := json.MarshalIndent(all, "", " ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	files := all.report()
	files[resultsFile] = string(text) + "\n"
	for name, contents := range files {
		// Renaming keeps the file intact if the process is killed.
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path+".new", []byte(contents), 0o644); err != nil {
			return err
		}
		if err := os.Rename(path+".new", path); err != nil {
			return err
		}
	}
	return nil
}

// median returns the median of sorted values, of which there must be at least one.
func median(sorted []float64) float64 {
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// summarize formats the sorted values of a metric for a table.
func (m metric) summarize(sorted []float64) string {
	if len(sorted) == 0 {
		return "not measured"
	}
	if m.total {
		sum := 0.0
		for _, value := range sorted {
			sum += value
		}
		return fmt.Sprint(sum)
	}
	text := svg.FormatValue(median(sorted)) + " " + m.unit
	if len(sorted) > 1 {
		text += " (" + svg.FormatRange(sorted[0], sorted[len(sorted)-1]) + ")"
	}
	return text
}
