package compare

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/testscripts/harness/plot/svg"
)

// report returns the contents of the tables and charts, by file name. Sections, rows and contenders without
// results are omitted.
func (all results) report() map[string]string {
	files := map[string]string{}
	if chart := all.summaryPicture(); chart != "" {
		files[summaryChart] = chart
	}
	var page document
	page.paragraph("# Comparison")
	page.paragraph("`make compare` generates this page from `" + resultsFile + "`. Figures are medians. If there were " +
		"several runs, their range is in parentheses. Lost writes are the total of all runs.")
	if table := all.summaryTable(); table != "" {
		page.WriteString("## Summary\n\n" + table + "\n\n")
	}
	for _, s := range sections {
		var tables document
		all, s := all.summarized(all.withMeasuredContenders(s))
		for _, m := range s.metrics {
			if chart := all.chart(s, m); chart != "" {
				files[m.chart] = chart
				tables.paragraph(fmt.Sprintf("![%s](%s)", m.title, m.chart))
			}
			tables.table(all.table(s, m))
		}
		if tables.Len() > 0 {
			page.paragraph("## " + s.title)
			page.paragraph(s.method)
			page.WriteString(tables.String())
		}
	}
	page.paragraph("## Settings")
	page.paragraph(describeSettings())
	for _, c := range contenders {
		if slices.ContainsFunc(all, func(r result) bool { return r.Contender == c.name }) {
			page.paragraph("**" + c.label + ".** " + c.settings)
		}
	}
	page.paragraph("## Versions and machine")
	page.table(all.setups())
	files[tablesFile] = strings.TrimSuffix(page.String(), "\n")
	return files
}

// withMeasuredContenders returns s without the contenders that have no result in it.
func (all results) withMeasuredContenders(s section) section {
	s.contenders = slices.DeleteFunc(slices.Clone(s.contenders), func(c *contender) bool {
		return !slices.ContainsFunc(s.rows, func(r row) bool { return all.find(r.name, c.name) != nil })
	})
	return s
}

// summarized returns the results and the section to show. If the section has a summary, that is the only metric, and
// each original metric is a row.
func (all results) summarized(s section) (results, section) {
	if s.summary == nil {
		return all, s
	}
	var lines results
	only, metrics := s.rows[0], s.metrics
	s.rows, s.metrics = nil, []metric{*s.summary}
	for _, m := range metrics {
		s.rows = append(s.rows, row{name: m.name, label: m.title})
		for _, c := range s.contenders {
			for _, value := range all.values(only, c, m) {
				lines.add(result{Row: m.name, Contender: c.name}, sample{s.summary.name: value})
			}
		}
	}
	return lines, s
}

// table returns the cells of a metric's table, beginning with the header.
func (all results) table(s section, m metric) [][]string {
	header := []string{m.title}
	for _, c := range s.contenders {
		header = append(header, c.label)
	}
	lines := [][]string{header}
	for _, r := range s.rows {
		line, samples := []string{r.label}, 0
		for _, c := range s.contenders {
			values := all.values(r, c, m)
			line = append(line, m.summarize(values))
			samples += len(values)
		}
		if samples > 0 {
			lines = append(lines, line)
		}
	}
	return lines
}

// chart returns the chart of a metric's medians, or "" if the metric has no chart or no results.
func (all results) chart(s section, m metric) string {
	if m.chart == "" {
		return ""
	}
	chart := svg.Chart{Title: m.title, Note: m.note, Logarithmic: m.logarithmic}
	for _, r := range s.rows {
		group := svg.Group{Name: r.label, Unit: m.unit}
		for _, c := range s.contenders {
			if values := all.values(r, c, m); len(values) > 0 {
				group.Bars = append(group.Bars, medianBar(c.label, c, values))
			}
		}
		chart.Groups = append(chart.Groups, group)
	}
	return chart.Draw()
}

// setups returns a table of the conditions of each contender's measurements, beginning with the header. A contender
// has several lines if its rows were measured under different conditions.
func (all results) setups() [][]string {
	lines := [][]string{{"Contender", "Rows", "Runs", "Date", "Versions", "Data", "Machine"}}
	type conditions struct {
		runs  int
		date  string
		setup setup
	}
	for _, c := range contenders {
		var order []conditions
		names := map[conditions][]string{}
		for _, r := range rowsOf(c) {
			found := all.find(r.name, c.name)
			if found == nil {
				continue
			}
			key := conditions{len(found.Samples), found.Begun.Format("2 January 2006"), found.Setup}
			if names[key] == nil {
				order = append(order, key)
			}
			names[key] = append(names[key], r.name)
		}
		for _, key := range order {
			rows := strings.Join(names[key], ", ")
			if len(names[key]) == len(rowsOf(c)) {
				rows = "all"
			}
			lines = append(lines,
				[]string{c.label, rows, fmt.Sprint(key.runs), key.date, key.setup.Versions, key.setup.Data, key.setup.Machine})
		}
	}
	return lines
}

// describeSettings describes the settings that all contenders share.
func describeSettings() string {
	var list []string
	settings := serverSettings(parameters)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		list = append(list, fmt.Sprintf("`%s=%s`", name, settings[name]))
	}
	return "All hosts are network namespaces of one machine, and share its cores and its disk. The contenders take " +
		"turns. All servers have data checksums, `fsync`, SCRAM authentication and no TLS, " +
		"which ram would enable by default. The peers are given the settings that ram chooses by default, including " +
		"WAL segments of 4 MB, so every server has " + strings.Join(list, ", ") + ", unless stated otherwise."
}

// document builds a Markdown page.
type document struct{ strings.Builder }

// paragraph appends text, wrapped at 120 columns. An empty line in text begins a new paragraph.
func (d *document) paragraph(text string) {
	const columns = 120
	for part := range strings.SplitSeq(text, "\n\n") {
		words := strings.Fields(part)
		line := words[0]
		for _, word := range words[1:] {
			if len(line)+1+len(word) > columns {
				d.WriteString(line + "\n")
				line = word
			} else {
				line += " " + word
			}
		}
		d.WriteString(line + "\n\n")
	}
}

// table appends a table whose first line is the header, unless that is its only line.
func (d *document) table(lines [][]string) {
	if len(lines) < 2 {
		return
	}
	for i, cells := range lines {
		d.WriteString("| " + strings.Join(cells, " | ") + " |\n")
		if i == 0 {
			d.WriteString(strings.Repeat("|---", len(cells)) + "|\n")
		}
	}
	d.WriteString("\n")
}
