package cluster

import (
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// Seeds returns the number of repetitions of tests with random timing: RAM_TEST_SEEDS, but at least 1.
func Seeds() int {
	n, err := strconv.Atoi(os.Getenv("RAM_TEST_SEEDS"))
	if err != nil {
		return 1
	}
	return max(1, n)
}

// SleepRandomly sleeps for a random duration below limit, and logs it. It chooses the moment of a fault.
func SleepRandomly(t testing.TB, limit time.Duration) {
	t.Helper()
	delay := rand.N(limit)
	t.Logf("injecting the fault after %s", delay)
	time.Sleep(delay)
}

// KillFault kills processes after a step has begun on a node, and restarts any ramd that it killed.
type KillFault struct {
	Name string
	Kill func(c *Cluster, node string)
}

// KillFaults lists the ways in which a step can be interrupted. It must not be modified.
var KillFaults = []KillFault{
	{"ramd of the affected node", func(c *Cluster, node string) {
		c.Kill9(node)
		c.Start(node)
	}},
	{"all processes of the affected node", func(c *Cluster, node string) {
		c.KillTree(node)
		c.Start(node)
	}},
	{"ramd of the Raft leader", func(c *Cluster, _ string) {
		leader := c.Leader()
		c.Kill9(leader)
		c.Start(leader)
	}},
	{"all processes of all nodes", func(c *Cluster, _ string) {
		all := c.Running()
		c.KillTree(all...)
		c.Start(all...)
	}},
	{"PostgreSQL's programs on the affected node", func(c *Cluster, node string) {
		for _, p := range c.Processes(node) {
			if postgresProgram.MatchString(p.Command) {
				_ = syscall.Kill(p.PID, syscall.SIGKILL)
			}
		}
	}},
}

// postgresProgram matches a PostgreSQL program that ramd runs directly, as opposed to a backend.
var postgresProgram = regexp.MustCompile(`^\S*/(initdb|pg_basebackup|postgres) `)

// ActionPattern matches the log line for an agent's action, and captures the affected node.
func ActionPattern(act string) *regexp.Regexp {
	return regexp.MustCompile(`"node":"(\w+)","component":"agent","act":"` + act + `"`)
}
