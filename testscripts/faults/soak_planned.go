package faults

import (
	"fmt"
	"os"
	"regexp"
	"slices"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// isPlanned reports whether a step must preserve the data directories, and stop servers only cleanly.
func (step soakStep) isPlanned() bool {
	return !step.isFault() && !slices.Contains([]string{"failover", "takeover", "restore", "rebuild"}, step.name)
}

// uncleanStop matches PostgreSQL's messages about a server that stops without a shutdown checkpoint, or that starts
// after a crash, a rewind or a clone.
var uncleanStop = regexp.MustCompile(`(?m)^.*(database system (shutdown )?was (interrupted|not properly shut down)|` +
	`received immediate shutdown request|abnormal database system shutdown|all server processes terminated).*$`)

// cloneAction matches ramd's messages about the replacement of a data directory. The action rewind is not among them,
// because it may find nothing to do.
var cloneAction = regexp.MustCompile(`(?m)^.*` + cluster.ActionPattern("(clone|restore)").String() + `.*$`)

// logPosition is the sizes of the logs of a node's PostgreSQL and ramd, in bytes.
type logPosition struct{ server, ramd int }

// serverLog returns the log of a node's PostgreSQL, or "" if it has none.
func (s *soak) serverLog(node string) string {
	text, _ := os.ReadFile(s.StateDir(node) + "/postgresql.log")
	return string(text)
}

// beginPlanned begins the check for all data nodes.
func (s *soak) beginPlanned() {
	s.round.planned = map[string]logPosition{}
	for _, node := range s.dataNodes() {
		s.round.planned[node] = logPosition{len(s.serverLog(node)), len(s.Log(node))}
	}
}

// endPlanned checks the logs since beginPlanned. Further calls in the same round return nil.
func (s *soak) endPlanned() error {
	var problems []string
	search := func(node, log string, from int, pattern *regexp.Regexp) {
		if from > len(log) {
			from = 0 // the log was rotated
		}
		if line := pattern.FindString(log[from:]); line != "" {
			problems = append(problems, fmt.Sprintf("node %s: %s", node, line))
		}
	}
	for node, from := range s.round.planned {
		search(node, s.serverLog(node), from.server, uncleanStop)
		search(node, s.Log(node), from.ramd, cloneAction)
	}
	s.round.planned = nil
	return summarizeErrors("crashes and clones without a fault", problems)
}
