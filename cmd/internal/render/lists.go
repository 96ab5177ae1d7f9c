package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

// Nodes formats a table of the nodes' addresses, versions and data directories.
func Nodes(nodes []api.NodeInfo, style Style) string {
	type node = api.NodeInfo
	t := table[node]{style: style, columns: []column[node]{
		{title: "NODE", cell: func(n node) cell { return plain(n.Name) }},
		{title: "ID", right: true, cell: func(n node) cell { return plain(number(n.ID)) }},
		{title: "ROLE", cell: func(n node) cell { return plain(string(n.Role)) }},
		{title: "HOST", cell: func(n node) cell { return plain(n.Host) }},
		{title: "POSTGRES", right: true, cell: func(n node) cell { return unlessWitness(n, number(n.Port)) }},
		{title: "API", right: true, cell: func(n node) cell { return plain(number(n.APIPort)) }},
		{title: "RAFT", right: true, cell: func(n node) cell { return plain(number(n.RaftPort)) }},
		{title: "VOTES", cell: func(n node) cell { return plain(yesNo(n.Voter)) }},
		{title: "PRIORITY", right: true, cell: func(n node) cell { return unlessWitness(n, strconv.Itoa(n.Priority)) }},
		{title: "ZONE", cell: func(n node) cell { return plain(dash(n.Zone)) }},
		{title: "RAMD", cell: func(n node) cell { return plain(dash(n.Ramd)) }},
		{title: "DATA", cell: func(n node) cell { return plain(dash(n.DataDir)) }},
	}}
	return t.format(nodes)
}

// unlessWitness builds a cell for a value that witnesses do not have.
func unlessWitness(n api.NodeInfo, text string) cell {
	if n.Role == state.RoleWitness {
		return plain("-")
	}
	return plain(text)
}

func yesNo(is bool) string {
	if is {
		return "yes"
	}
	return "no"
}

func number(n int) string {
	if n == 0 {
		return "-"
	}
	return strconv.Itoa(n)
}

// History formats accepted revisions, oldest first.
func History(revisions []state.Revision, style Style) string {
	type revision = state.Revision
	t := table[revision]{style: style, columns: []column[revision]{
		{title: "REV", right: true, cell: func(r revision) cell { return plain(strconv.FormatUint(r.Number, 10)) }},
		{title: "ACCEPTED", cell: func(r revision) cell { return plain(style.stamp(r.At)) }},
		{title: "BY", cell: func(r revision) cell { return plain(dash(oneLine(r.By))) }},
		{title: "DIGEST", cell: func(r revision) cell { return plain(shortDigest(r.Digest)) }},
		{title: "MESSAGE", cell: func(r revision) cell { return plain(oneLine(r.Message)) }},
	}}
	if slices.ContainsFunc(revisions, func(r revision) bool { return r.Origin != nil }) {
		t.columns = slices.Insert(t.columns, 3, column[revision]{
			title: "COMMIT",
			cell:  func(r revision) cell { return plain(dash(commitOf(r).Short())) },
		})
	}
	if slices.ContainsFunc(revisions, func(r revision) bool { return commitOf(r).Signer != "" }) {
		t.columns = slices.Insert(t.columns, 4, column[revision]{
			title: "SIGNER",
			cell:  func(r revision) cell { return plain(dash(commitOf(r).Signer)) },
		})
	}
	return t.format(revisions)
}

// commitOf returns the commit of a revision, or the zero Commit.
func commitOf(r state.Revision) state.Commit {
	if r.Origin == nil {
		return state.Commit{}
	}
	return r.Origin.Commit
}

func shortDigest(digest string) string {
	_, hex, _ := strings.Cut(digest, ":")
	return hex[:min(len(hex), 12)]
}

// Events formats one line per event, in the given order.
func Events(events []state.Event, style Style) string {
	var out strings.Builder
	for _, e := range events {
		event(&out, e, style)
	}
	return out.String()
}

func event(out *strings.Builder, e state.Event, style Style) {
	message := oneLine(e.Message)
	switch e.Severity {
	case state.Warning:
		message = style.Notice("warning: " + message)
	case state.Failure:
		message = style.Bad("error: " + message)
	}
	reason := ""
	if e.Reason != "" {
		reason = style.Faint("  # " + oneLine(e.Reason))
	}
	fmt.Fprintf(out, "%s  %-9s  %-8s  %s%s\n", style.stamp(e.At), e.Kind, dash(e.Node), message, reason)
}
