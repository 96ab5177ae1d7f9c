package render

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
)

// TopStatements formats the statements that have taken the most time, or the remedy if they cannot be read.
func TopStatements(top api.TopStatements, style Style) string {
	heading := style.Bold("Node " + oneLine(top.Node))
	if top.State != api.StatementsOK {
		text := heading + "  " + oneLine(top.Message) + "\n" + oneLine(top.Remedy) + "\n"
		if top.Snippet != "" {
			text += "\n"
		}
		for line := range strings.Lines(top.Snippet) {
			text += "  " + printable(strings.TrimSuffix(line, "\n")) + "\n"
		}
		return text
	}
	period := "since the statistics were reset"
	if top.WatchSeconds > 0 {
		period = fmt.Sprintf("in the last %.0fs", top.WatchSeconds)
	} else if !top.Since.IsZero() {
		period = "since " + style.stamp(top.Since)
	}
	if len(top.Statements) == 0 {
		return heading + "  no statement has ended " + period + "\n"
	}
	type statement = api.TopStatement
	t := table[statement]{style: style, indent: "  ", columns: []column[statement]{
		{title: "TOTAL", right: true, cell: func(s statement) cell { return plain(milliseconds(s.TotalMS)) }},
		{title: "SHARE", right: true, cell: func(s statement) cell { return plain(percentOf(s.Share)) }},
		{title: "CALLS", right: true, cell: func(s statement) cell { return plain(fmt.Sprint(s.Calls)) }},
		{title: "MEAN", right: true, cell: func(s statement) cell { return plain(milliseconds(s.MeanMS)) }},
	}}
	if top.WatchSeconds > 0 {
		t.columns = append(t.columns, column[statement]{title: "MEAN BEFORE", cell: earlierMean})
	}
	t.columns = append(t.columns,
		column[statement]{title: "DATABASE", cell: func(s statement) cell { return plain(s.Database) }},
		column[statement]{title: "STATEMENT", cell: func(s statement) cell {
			return plain(strings.Join(strings.Fields(s.Statement), " "))
		}})
	text := heading + "  statements by total time " + period + "\n"
	for line := range strings.Lines(t.format(top.Statements)) {
		text += clip(strings.TrimSuffix(line, "\n"), style.Width) + "\n"
	}
	return text
}

func earlierMean(s api.TopStatement) cell {
	if s.EarlierMeanMS == 0 {
		return plain("-")
	}
	if s.Slowdown == 0 {
		return plain(milliseconds(s.EarlierMeanMS))
	}
	return cell{text: fmt.Sprintf("%s (now %.0fx)", milliseconds(s.EarlierMeanMS), s.Slowdown), ink: red}
}

func milliseconds(ms float64) string {
	switch {
	case ms < 10:
		return fmt.Sprintf("%.2fms", ms)
	case ms < 1000:
		return fmt.Sprintf("%.0fms", ms)
	}
	return Elapsed(time.Duration(ms * float64(time.Millisecond)))
}

func percentOf(share float64) string { return fmt.Sprintf("%.0f%%", math.Round(100*share)) }

// Disks formats the free space of the nodes, and what retains their WAL.
func Disks(disks api.Disks, style Style) string {
	type row struct {
		node api.NodeDisks
		api.FileSystemSpace
	}
	var rows []row
	for _, node := range disks.Nodes {
		for _, f := range node.FileSystems {
			rows = append(rows, row{node, f})
		}
	}
	t := table[row]{style: style, columns: []column[row]{
		{title: "NODE", cell: func(r row) cell { return plain(r.node.Node) }},
		{title: "SIZE", right: true, cell: func(r row) cell { return plain(pg.Bytes(r.SizeBytes).Human()) }},
		{title: "FREE", right: true, cell: func(r row) cell {
			if r.Low {
				return cell{text: pg.Bytes(r.FreeBytes).Human() + " (low)", ink: red}
			}
			return plain(pg.Bytes(r.FreeBytes).Human())
		}},
		{title: "USED", right: true, cell: func(r row) cell { return plain(percentOf(r.Used)) }},
		{title: "FILE SYSTEM OF", cell: func(r row) cell { return plain(r.Contents) }},
	}}
	var wal strings.Builder
	for _, node := range disks.Nodes {
		if node.WALBytes == 0 && len(node.Retained) == 0 {
			continue
		}
		fmt.Fprintf(&wal, "Node %s keeps %s of WAL.\n", oneLine(node.Node), pg.Bytes(node.WALBytes).Human())
		for _, r := range node.Retained {
			fmt.Fprintf(&wal, "  %s for %s\n", pg.Bytes(r.Bytes).Human(), oneLine(r.Holder))
			if r.Remedy != "" {
				fmt.Fprintf(&wal, "    %s\n", style.Faint(oneLine(r.Remedy)))
			}
		}
	}
	if wal.Len() == 0 {
		return t.format(rows)
	}
	return t.format(rows) + "\n" + wal.String()
}

// Sizes formats the databases of a server, each with its largest tables.
func Sizes(sizes api.Sizes, style Style) string {
	type row struct {
		name, indexes, note string
		bytes               int64
	}
	var rows []row
	for _, d := range sizes.Databases {
		rows = append(rows, row{name: d.Name, bytes: d.Bytes, note: d.Note})
		for _, t := range d.Tables {
			rows = append(rows, row{name: "  " + t.Schema + "." + t.Name, bytes: t.Bytes, indexes: pg.Bytes(t.IndexBytes).Human()})
		}
	}
	t := table[row]{style: style, indent: "  ", columns: []column[row]{
		{title: "DATABASE, TABLE", cell: func(r row) cell { return plain(r.name) }},
		{title: "SIZE", right: true, cell: func(r row) cell { return plain(pg.Bytes(r.bytes).Human()) }},
		{title: "IN INDEXES", right: true, cell: func(r row) cell { return plain(r.indexes) }},
		{cell: func(r row) cell { return plain(r.note) }},
	}}
	text := fmt.Sprintf("%s  %s in databases\n", style.Bold("Node "+oneLine(sizes.Node)), pg.Bytes(sizes.Bytes).Human())
	if sizes.Partial != "" {
		text += style.Bad("Incomplete: "+oneLine(sizes.Partial)) + "\n"
	}
	return text + t.format(rows)
}
