package main

import (
	"regexp"
	"slices"
	"strings"
)

// replacement replaces the matches of a pattern, as in regexp.Regexp.ReplaceAllString.
type replacement struct {
	pattern *regexp.Regexp
	text    string
}

func replaceAll(text string, replacements []replacement) string {
	for _, r := range replacements {
		text = r.pattern.ReplaceAllString(text, r.text)
	}
	return text
}

// omissions is the output that a page does not show, in the order in which it is removed.
var omissions = []replacement{
	// The lines of progress depend on the speed of the machine.
	{regexp.MustCompile(`(?m)(^(  (start|done |wait |skip |\.\.\.  )|Waiting:) .*\n)+`), "...\n"},
	{regexp.MustCompile(`(?m)(^Rehearsing .*\n)(  node \w+: .*\n)+`), "$1...\n"},
	// The known defects depend on the minor release, and the free space on the machine.
	{regexp.MustCompile(`(?m)^  \w+ .* \[(known_defects|disk_space)\b.*\n`), ""},
	{regexp.MustCompile(`\nConditions:\n(\n|$)`), "$1"},
	// An extraction names a commit only if it has replayed one, which depends on the time since the backup.
	{regexp.MustCompile(`, as of the commit at \S+\.\n`), ".\n"},
	// The checkout may have uncommitted changes, such as those of an update.
	{regexp.MustCompile(`(\(commit [0-9a-f]+)-dirty`), "$1"},
	{regexp.MustCompile(`(?m) +$`), ""},
}

// abridge returns a command's output as a page shows it. It is empty, or ends with a newline.
func abridge(output string) string {
	output = strings.Trim(replaceAll(output, omissions), "\n")
	if output == "" {
		return ""
	}
	return output + "\n"
}

// values is the text that differs between runs, in the order in which it is replaced.
var values = []replacement{
	{regexp.MustCompile(`\b[0-9A-F]{1,8}/[0-9A-F]{1,8}\b`), "LSN"},
	{regexp.MustCompile(`\b([0-9a-f]{7,}|[0-9A-F]{24})\b`), "ID"},
	{regexp.MustCompile(`\b\d+(\.\d+)? [kMGT]?B\b`), "SIZE"},
	{regexp.MustCompile(`\b(\d+(\.\d+)?(d|h|ms|m|s))+\b`), "DURATION"},
	{regexp.MustCompile(`\d+`), "N"},
	// The cluster chooses the Raft leader, the next primary and the node of a job.
	{regexp.MustCompile(`\b[a-d]\b`), "NODE"},
	// Any of several observations can be the first to reveal a lost host.
	{regexp.MustCompile(`(last failover .*, from node NODE): .*`), "$1"},
	// If the lost host was also the Raft leader, the next leader has no report from it.
	{regexp.MustCompile(`(?m)( unreachable +\S+ +-) +- (.*) unknown$`), "$1 LSN $2 DURATION"},
	{regexp.MustCompile(`has not reported to the current Raft leader( \[node_unreachable)`), "does not respond$1"},
	// A fast command shows no progress.
	{regexp.MustCompile(`(?m)^\.\.\.\n`), ""},
	{regexp.MustCompile(` +`), " "},
}

// normalize returns the text in which two runs of a command agree: its lines, without their values and their order. The
// order depends on the choice of nodes.
func normalize(output string) string {
	return strings.Join(slices.Sorted(strings.Lines(replaceAll(output, values))), "")
}
