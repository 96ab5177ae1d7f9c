package main

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// results contains benchmark values by name and unit, one value per run.
type results map[string][]float64

// processors matches the GOMAXPROCS suffix of a benchmark name.
var processors = regexp.MustCompile(`-\d+$`)

// add parses the output of go test -bench, ignoring other lines.
func (r results) add(output string) {
	for line := range strings.Lines(output) {
		fields := strings.Fields(line)
		if len(fields) < 4 || !strings.HasPrefix(fields[0], "Benchmark") {
			continue
		}
		name := processors.ReplaceAllString(strings.TrimPrefix(fields[0], "Benchmark"), "")
		for i := 2; i+1 < len(fields); i += 2 {
			if value, err := strconv.ParseFloat(fields[i], 64); err == nil {
				key := name + " " + fields[i+1]
				r[key] = append(r[key], value)
			}
		}
	}
}

// span returns the minimum and maximum of the values for keys.
func (r results) span(keys []string) (lowest, highest float64, measured bool) {
	var all []float64
	for _, key := range keys {
		all = append(all, r[key]...)
	}
	if len(all) == 0 {
		return 0, 0, false
	}
	return slices.Min(all), slices.Max(all), true
}
