package faults

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsConnectionLimit counts the new connections from each host to each port of another, while a standby is down and
// while it rejoins.
func TestFaultsConnectionLimit(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedPrograms(t, "nft")
	const limit = 30 // a minute
	c := formed(t, threeNodes, Timing{Detect: time.Second, Lease: 9 * time.Second})
	standby := c.Others(c.awaitStablePrimary(), c.Leader())[0]
	for _, node := range c.Nodes() {
		rules := "add table ip count; add chain ip count input { type filter hook input priority 0; }"
		for _, peer := range c.Others(node) {
			for _, port := range []int{PostgresPort, RaftPort, APIPort} {
				rules += fmt.Sprintf("; add rule ip count input ip saddr %s tcp dport %d tcp flags syn counter",
					c.Host(peer), port)
			}
		}
		c.runOn(node, "nft", rules)
	}
	began := time.Now()
	c.stopRamd(standby, "--postgres")
	time.Sleep(time.Minute) // the duration of the fault
	c.Start(standby)
	c.AwaitConverged()
	counter := regexp.MustCompile(`saddr (\S+) tcp dport (\d+) .*packets (\d+)`)
	for _, node := range c.Nodes() {
		listing := c.Run(node, exec.Command("nft", "list", "table", "ip", "count")).String()
		counters := counter.FindAllStringSubmatch(listing, -1)
		if len(counters) == 0 {
			t.Fatalf("node %s has no counters: %s", node, listing)
		}
		for _, match := range counters {
			count, _ := strconv.ParseFloat(match[3], 64)
			rate := count / time.Since(began).Minutes()
			t.Logf("%s to port %s of node %s: %.0f a minute", match[1], match[2], node, rate)
			if rate >= limit {
				t.Errorf("want fewer than %d", limit)
			}
		}
	}
}
