package compare

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var (
	update  = flag.Bool("update", false, "rewrite the tables and charts in examples/images and BENCHMARKS.md")
	options Options
)

func TestMain(m *testing.M) {
	flag.StringVar(&options.Dir, "out", "", "measure, and write the results to this directory")
	flag.StringVar(&options.Rows, "rows", "", "regular expression for the rows to measure; by default, those of the summary")
	flag.StringVar(&options.Contenders, "contenders", ".", "regular expression for the contenders to measure")
	flag.IntVar(&options.Runs, "runs", 1, "number of runs")
	flag.IntVar(&options.Scale, "scale", 1, "pgbench's scale factor for clusters")
	flag.IntVar(&options.BackupScale, "backup-scale", 1, "pgbench's scale factor for archiving and recovery")
	flag.IntVar(&options.BusyScale, "busy-scale", 1, "pgbench's scale factor on busy hosts")
	flag.StringVar(&options.Earlier, "earlier", "", "directory of an earlier build of ramd and ramctrl")
	flag.DurationVar(&options.Duration, "duration", time.Second, "duration of the load before a fault")
	flag.DurationVar(&options.Lasting, "lasting", time.Minute, "duration of a fault that is not repaired")
	os.Exit(cluster.Main(m))
}

func TestCompare(t *testing.T) {
	if options.Dir == "" {
		t.Skip("optional: make compare runs it")
	}
	Run(t, options)
}

// The committed tables and charts match the committed results.
func TestPublishedReportIsCurrent(t *testing.T) {
	const dir = "../../examples/images"
	published, err := readResults(dir)
	if err != nil {
		t.Fatal(err)
	}
	if len(published) == 0 {
		t.Skip("optional: make compare has published no results")
	}
	if *update {
		if err := published.write(dir); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range published.report() {
		got, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, string(got)); diff != "" {
			t.Errorf("%s does not match %s; run make golden (-want +got):\n%s", name, resultsFile, diff)
		}
	}
}

// BENCHMARKS.md has the summary of one run, and the README cites its first line.
func TestFrontPagesHaveTheSummary(t *testing.T) {
	published, err := readResults("../../examples/images")
	if err != nil {
		t.Fatal(err)
	}
	var begun time.Time
	for _, m := range summary {
		for _, c := range []*contender{m.ram, m.peer} {
			r := published.find(m.row, c.name)
			if r == nil {
				t.Fatalf("%s has no result for %s; run make compare", c.name, m.row)
			}
			if !begun.IsZero() && !r.Begun.Equal(begun) {
				t.Fatalf("%s of %s is from another run; run make compare without ROWS and CONTENDERS", m.row, c.name)
			}
			begun = r.Begun
		}
	}

	const benchmarks = "../../BENCHMARKS.md"
	page, err := os.ReadFile(benchmarks)
	if err != nil {
		t.Fatal(err)
	}
	want := regexp.MustCompile(`(?m)(^\|.*\n)+`).ReplaceAllLiteral(page, []byte(published.summaryTable()+"\n"))
	if *update {
		page = want
		if err := os.WriteFile(benchmarks, page, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if !strings.Contains(string(page), published.summaryTable()) {
		t.Errorf("BENCHMARKS.md does not match %s; run make golden (-want +got):\n%s", resultsFile, cmp.Diff(want, page))
	}

	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	r, outage := summary[0].definition()
	for _, c := range []*contender{summary[0].ram, summary[0].peer} {
		cell := "| " + outage.summarize([]float64{median(published.values(r, c, outage))})
		if !strings.Contains(string(readme), cell) {
			t.Errorf("the README's comparison lacks the cell %q for %s", cell, c.label)
		}
	}
}

func TestSummaryHasTheLossesInBold(t *testing.T) {
	var all results
	all.add(result{Row: "host-load", Contender: "ram"}, sample{outageMetric: 1.5})
	all.add(result{Row: "host-load", Contender: "patroni-default"}, sample{outageMetric: 30})
	all.add(result{Row: "host-load", Contender: "patroni-fastest"}, sample{outageMetric: 1.4})
	all.add(result{Row: throughputRow, Contender: "ram"}, sample{throughputMetric: 900})
	all.add(result{Row: throughputRow, Contender: "postgres"}, sample{throughputMetric: 1000})
	all.add(result{Row: "idle-cpu", Contender: "ram"}, sample{idleMetric: 9})
	const want = `| Measurement | ram | Peer | The peer is |
|---|---|---|---|
| Pause of writes, primary's host lost | 1.50 s | 30 s | Patroni |
| Pause of writes, primary's host lost | **1.50 s** | 1.40 s | Patroni, fastest timing |
| Commit throughput | **900 tps** | 1000 tps | PostgreSQL alone |`
	if diff := cmp.Diff(want, all.summaryTable()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestDefaultScheduleHasOnlyTheSummary(t *testing.T) {
	turns, err := schedule(Options{
		Contenders: "patroni-(default|fastest)", Runs: 1, Scale: 1, BackupScale: 1, BusyScale: 1,
		Duration: time.Second, Lasting: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"1 patroni-default host-load switchover-load idle-cpu", "1 patroni-fastest host-load"}
	if diff := cmp.Diff(want, describeTurns(turns)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// describeTurns returns the run, the contender and the rows of each turn.
func describeTurns(turns []turn) []string {
	var lines []string
	for _, next := range turns {
		line := fmt.Sprint(next.run, " ", next.contender.name)
		for _, r := range next.rows {
			line += " " + r.name
		}
		lines = append(lines, line)
	}
	return lines
}

func TestScheduleAlternatesTheSelectedContenders(t *testing.T) {
	o := Options{
		Rows: "^host|backup-full", Contenders: "ram|fastest", Runs: 2, Scale: 1, BackupScale: 1, BusyScale: 1,
		Duration: time.Second, Lasting: time.Minute,
	}
	turns, err := schedule(o)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"1 ram host-idle host-load", "1 patroni-fastest host-idle host-load",
		"1 ram-backup backup-full backup-full", "2 patroni-fastest host-idle host-load", "2 ram host-idle host-load",
	}
	if diff := cmp.Diff(want, describeTurns(turns)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	o.Rows = "no-such-row"
	if _, err := schedule(o); err == nil || !strings.Contains(err.Error(), "pgbackrest: backup-full") {
		t.Errorf("an empty selection returned %v, want an error that lists the rows", err)
	}
}

func TestMeasurementReplacesOnlyItsOwnResult(t *testing.T) {
	dir := t.TempDir()
	first := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	second := first.AddDate(0, 0, 1)
	for _, m := range []struct {
		begun          time.Time
		row, contender string
		outage, lost   float64
	}{
		{first, "host-idle", "ram", 9, 0},
		{first, "host-idle", "patroni-default", 30, 1},
		{first, "host-idle", "patroni-default", 20, 2},
		{first, "switchover-idle", "ram", 0.25, 0},
		{second, "host-idle", "ram", 1, 0},
		{second, "host-idle", "ram", 1.5, 0},
		{second, "host-idle", "ram", 1.1, 0},
	} {
		all, err := readResults(dir)
		if err != nil {
			t.Fatal(err)
		}
		all.add(result{Row: m.row, Contender: m.contender, Begun: m.begun}, sample{outageMetric: m.outage, lostMetric: m.lost})
		if err := all.write(dir); err != nil {
			t.Fatal(err)
		}
	}
	for name, parts := range map[string][]string{
		tablesFile: {
			"| Host killed, idle | 1.10 s (1.00 to 1.50) | 25 s (20 to 30) |\n" +
				"| Switchover, idle | 0.25 s | not measured |\n\n",
			"| Host killed, idle | 0 | 3 |\n",
			"| ram | host-idle | 3 | 2 December 2026 |",
			"| ram | switchover-idle | 1 | 1 December 2026 |",
		},
		"outages.svg": {">1.10 s<", ">25 s<", ">0.25 s<"},
	} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		for _, part := range parts {
			if !strings.Contains(string(text), part) {
				t.Errorf("%s lacks %q:\n%s", name, part, text)
			}
		}
		if strings.Contains(string(text), "Backup and restore") || strings.Contains(string(text), "partitioned") {
			t.Errorf("%s shows a section or a row without results:\n%s", name, text)
		}
	}
}

func TestLostWritesAreCounted(t *testing.T) {
	if got := countMissing([]int64{1, 2, 3, 5, 8}, []int64{8, 4, 1, 3}); got != 2 {
		t.Errorf("%d writes are missing, want 2", got)
	}
}

func TestThroughputHasMoreRuns(t *testing.T) {
	for runs, want := range map[int]int{1: 1, 3: throughputRuns, 20: 20} {
		o := Options{
			Rows: "^throughput$", Contenders: "^ram$", Runs: runs, Scale: 1, BackupScale: 1, BusyScale: 1,
			Duration: time.Second, Lasting: time.Minute,
		}
		if turns, err := schedule(o); err != nil || len(turns) != want {
			t.Errorf("with RUNS=%d: got %d turns and %v, want %d", runs, len(turns), err, want)
		}
	}
}
