package main

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestEveryChartIsDrawn(t *testing.T) {
	pictures, err := draw([]string{"testdata/bench.txt"})
	if err != nil {
		t.Fatal(err)
	}
	if len(pictures) != len(charts) {
		t.Errorf("%d pictures, want every chart", len(pictures))
	}
}

func TestResultsAreReadFromBenchmarks(t *testing.T) {
	r := results{}
	r.add("cpu: a processor\nBenchmarkOutage/detect_1s/switchover-2 \t 1\t240000000 ns/op\t 251.5 p95-ms\n" +
		"BenchmarkOutage/detect_1s/switchover \t 1\t250000000 ns/op\nPASS\n")
	want := results{
		"Outage/detect_1s/switchover ns/op":  {240000000, 250000000},
		"Outage/detect_1s/switchover p95-ms": {251.5},
	}
	if diff := cmp.Diff(want, r); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestChartsOmitMissingMeasurements(t *testing.T) {
	r := results{}
	if svg := charts[0].draw(r); svg != "" {
		t.Errorf("a chart without measurements was drawn: %s", svg)
	}
	r.add("BenchmarkIdle-2 1 0.24 %cpu-ram-standby")
	svg := charts[0].draw(r)
	if !strings.Contains(svg, "CPU") || !strings.Contains(svg, "0.24 %") || strings.Contains(svg, "Patroni") ||
		strings.Contains(svg, "memory") {
		t.Errorf("want one bar for the CPU time, got:\n%s", svg)
	}
}
