package guard

import (
	"bytes"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// childrenOf returns the children of a process. It uses the kernel's list if there is one, and otherwise reads the
// parent of every process.
func childrenOf(pid int) []int {
	tasks, err := os.ReadDir("/proc/" + strconv.Itoa(pid) + "/task")
	if err != nil {
		return nil
	}
	var children []int
	for _, task := range tasks {
		text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/task/" + task.Name() + "/children")
		if err != nil {
			return childrenByParent(pid)
		}
		children = append(children, parsePIDs(strings.Fields(string(text)))...)
	}
	return children
}

func childrenByParent(pid int) []int {
	return slices.DeleteFunc(processes(), func(p int) bool {
		s, ok := readStat(p)
		return !ok || s.parent != pid
	})
}

// processes returns the IDs of all processes of the machine or container.
func processes() []int {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	return parsePIDs(names)
}

// parsePIDs returns the names that are numbers.
func parsePIDs(names []string) (pids []int) {
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// procStat is a part of /proc/PID/stat.
type procStat struct {
	command string
	state   byte // 'Z' for a zombie
	parent  int
}

func (s procStat) isLivePostgres() bool {
	if s.state == 'Z' {
		return false // a zombie has exited
	}
	return s.command == "postgres" || s.command == "postmaster"
}

func readStat(pid int) (procStat, bool) {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return procStat{}, false
	}
	// The command is in parentheses and may contain any character, even ")".
	open, end := bytes.IndexByte(text, '('), bytes.LastIndexByte(text, ')')
	if open < 0 || end < open {
		return procStat{}, false
	}
	fields := strings.Fields(string(text[end+1:]))
	if len(fields) < 2 {
		return procStat{}, false
	}
	parent, err := strconv.Atoi(fields[1])
	return procStat{command: string(text[open+1 : end]), state: fields[0][0], parent: parent}, err == nil
}

// isLogCollector recognizes PostgreSQL's logging collector by its process title: "postgres: logger" or "postgres:
// CLUSTER_NAME: logger". The titles of sessions have more words.
func isLogCollector(pid int) bool {
	rest, found := strings.CutPrefix(titleOf(pid), "postgres: ")
	if !found {
		return false
	}
	return rest == "logger" || strings.HasSuffix(rest, ": logger")
}

// hasOwnTitle reports whether a child of the postmaster has replaced the command line that it has inherited.
func hasOwnTitle(pid int) bool { return strings.HasPrefix(titleOf(pid), "postgres: ") }

// titleOf returns the title of a process, or an empty string if it has exited.
func titleOf(pid int) string {
	title, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
	return strings.TrimRight(string(title), "\x00 ")
}

// clientInTitle matches the address of a client in a process title.
var clientInTitle = regexp.MustCompile(`\(\d+\)|\[local\]`)

// PossibleSessions returns the children of a postmaster that may serve a client. The title of such a process has the
// client's address or, until the client has sent its startup message, is still the postmaster's command line.
//
// See https://www.postgresql.org/docs/current/monitoring-ps.html.
func PossibleSessions(postmaster int) []int {
	// The kernel's list of children can omit some while others exit.
	return slices.DeleteFunc(childrenByParent(postmaster), func(pid int) bool { return !mayBeSession(titleOf(pid)) })
}

// SuspendBackground suspends the background processes of the server on a data directory, such as its checkpointer, until
// resume is called. It does nothing without a server. The postmaster keeps running, so that it can still kill them.
func SuspendBackground(dataDir string) (resume func()) {
	var background []int
	if postmaster := Postmaster(dataDir); postmaster != 0 {
		background = slices.DeleteFunc(childrenOf(postmaster), func(pid int) bool { return mayBeSession(titleOf(pid)) })
	}
	for _, pid := range background {
		Signal(dataDir, pid, syscall.SIGSTOP)
	}
	return func() {
		for _, pid := range background {
			Signal(dataDir, pid, syscall.SIGCONT)
		}
	}
}

func mayBeSession(title string) bool {
	return !strings.HasPrefix(title, "postgres: ") || clientInTitle.MatchString(title)
}

func killAll(pids []int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited already
	}
}

var (
	// standbyTitle matches the WAL senders of ram's own replication role.
	standbyTitle = regexp.MustCompile(`^postgres: (?:\S+: )?walsender ram_replication `)
	// subscriberTitle matches the workers of subscriptions, which confirm changes to their publishers.
	subscriberTitle = regexp.MustCompile(`^postgres: (?:\S+: )?logical replication [a-z ]*worker`)
)

// clientProcesses returns those children of a postmaster that may serve anyone but the cluster's standbys. It modifies
// its argument.
func clientProcesses(children []int) []int {
	return slices.DeleteFunc(children, func(pid int) bool {
		if stat, exists := readStat(pid); !exists || stat.state == 'Z' {
			return true // it has exited
		}
		title := titleOf(pid)
		servesClient := mayBeSession(title) && !standbyTitle.MatchString(title)
		return !servesClient && !subscriberTitle.MatchString(title)
	})
}
