package compare

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/testscripts/harness/plot/svg"
)

const summaryChart = "summary.svg"

// A matchup is a line of the summary: one metric of one row, for ram and for one peer.
type matchup struct {
	label       string
	row, metric string
	ram, peer   *contender
	// peerName is the peer's name without the variant, which the label gives.
	peerName string
}

// summary is the table in BENCHMARKS.md. Unless Options.Rows selects others, only its rows are measured.
var summary = []matchup{
	{"Pause of writes, primary's host lost", "host-load", outageMetric, ram, patroniDefault, "Patroni"},
	{"Pause of writes, primary's host lost", "host-load", outageMetric, ram, patroniFastest, "Patroni, fastest timing"},
	{"Pause of writes, switchover", "switchover-load", outageMetric, ram, patroniDefault, "Patroni"},
	{"Pause of writes, crash on busy hosts", "busy-writes-crash", outageMetric, ramBusy, patroniBusy, "Patroni, fastest timing"},
	{"Return of that crashed primary", "busy-writes-crash", rejoinMetric, ramBusy, patroniBusy, "Patroni, fastest timing"},
	{"Commit throughput", throughputRow, throughputMetric, ram, unmanaged, "PostgreSQL alone"},
	{"CPU time of an idle host", "idle-cpu", idleMetric, ram, patroniDefault, "Patroni"},
	{"New standby, 8 GB", "new-node", elapsedMetric, ramNewNode, manualNewNode, "pg_basebackup"},
	{"Full backup, 2 GB", "backup-pair", elapsedMetric, ramText, pgBackRestText, "pgBackRest"},
	{"Size of the full backup", "backup-pair", storedMetric, ramText, pgBackRestText, "pgBackRest"},
	{"Incremental backup", "backup-pair", incrementalMetric, ramText, pgBackRestText, "pgBackRest"},
	{"Size of the incremental backup", "backup-pair", incrementalStoredMetric, ramText, pgBackRestText, "pgBackRest"},
	{"Rate of archiving, bulk load", "wal-archive", archiveMetric, ramRecovery, pgBackRestRecovery, "pgBackRest"},
	{"Restore with replay of WAL", "wal-restore", elapsedMetric, ramRecovery, pgBackRestRecovery, "pgBackRest"},
	{"Verification of a backup", "verify-indexes", elapsedMetric, ramVerify, pgBackRestVerify, "pgBackRest"},
	{"First row from a backup, 2 GB", "open", elapsedMetric, ramOpenSmall, pgBackRestOpenSmall, "pgBackRest"},
}

// inSummary reports whether the summary needs the measurement of a row for a contender.
func inSummary(r row, c *contender) bool {
	return slices.ContainsFunc(summary, func(m matchup) bool { return m.row == r.name && (m.ram == c || m.peer == c) })
}

// definition returns the row and the metric of a matchup. It panics if no section has them for both contenders.
func (m matchup) definition() (row, metric) {
	for _, s := range sections {
		r := slices.IndexFunc(s.rows, func(r row) bool { return r.name == m.row })
		i := slices.IndexFunc(s.metrics, func(candidate metric) bool { return candidate.name == m.metric })
		if r >= 0 && i >= 0 && slices.Contains(s.contenders, m.ram) && slices.Contains(s.contenders, m.peer) {
			return s.rows[r], s.metrics[i]
		}
	}
	panic("no section measures " + m.label)
}

// summaryTable returns the summary in Markdown, or "" if no line has results for both contenders. ram's figure is bold
// if its median is worse than the peer's, however small the difference is.
func (all results) summaryTable() string {
	lines := [][]string{{"Measurement", "ram", "Peer", "The peer is"}}
	for _, m := range summary {
		r, measure := m.definition()
		ours, theirs := all.values(r, m.ram, measure), all.values(r, m.peer, measure)
		if len(ours) == 0 || len(theirs) == 0 {
			continue
		}
		figure := measure.summarize(ours)
		if measure.isWorse(median(ours), median(theirs)) {
			figure = "**" + figure + "**"
		}
		lines = append(lines, []string{m.label, figure, measure.summarize(theirs), m.peerName})
	}
	var page document
	page.table(lines)
	return strings.TrimSpace(page.String())
}

func (m metric) isWorse(value, other float64) bool {
	if m.moreIsBetter {
		return value < other
	}
	return value > other
}

// summaryPicture returns the chart of the summary's durations, or "" if there are none.
func (all results) summaryPicture() string {
	chart := svg.Chart{Title: "ram and its peers", Note: "Medians; each group has its own scale, and shorter is better"}
	for _, m := range summary {
		r, measure := m.definition()
		ours, theirs := all.values(r, m.ram, measure), all.values(r, m.peer, measure)
		if measure.unit != "s" || len(ours) == 0 || len(theirs) == 0 {
			continue
		}
		// Consecutive lines with the same label compare one figure of ram with several peers.
		if last := len(chart.Groups) - 1; last < 0 || chart.Groups[last].Name != m.label {
			bars := []svg.Bar{medianBar("ram", m.ram, ours)}
			chart.Groups = append(chart.Groups, svg.Group{Name: m.label, Unit: measure.unit, Bars: bars})
		}
		group := &chart.Groups[len(chart.Groups)-1]
		group.Bars = append(group.Bars, medianBar(m.peerName, m.peer, theirs))
	}
	return chart.Draw()
}

func medianBar(label string, c *contender, sorted []float64) svg.Bar {
	middle := median(sorted)
	return svg.Bar{Label: label, Lowest: middle, Highest: middle, Color: c.color}
}
