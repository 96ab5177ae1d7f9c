// Package faults runs the test clusters of package cluster on hosts that can fail. Each host is a network namespace.
// The hosts are connected by a switch inside the test process, which can drop and delay packets.
//
//	c := faults.New(t, cluster.Spec{Nodes: []string{"a", "b", "c"}}, faults.Relaxed)
//	c.Form()
//	w := c.StartWriter(faults.Pace{})
//	c.Net.Cut("a")
//	...
//	c.Net.Heal()
//	c.CheckLedger(c.Primary(), w.Stop())
//
// The package requires root and /dev/net/tun. If they are missing, New skips the test, or fails it when running as root
// with CI=true. With -short, only the tests without hosts run.
//
// # Test selection
//
// By default, go test runs the most common failures on parallel clusters: the usual ways to lose a primary, two
// consecutive failovers, async mode, events that must not cause a failover, and a few fixed rounds of the soak.
// RAM_TEST_NIGHTLY=1 adds the rest: every way to lose the primary; standbys that lag, do not replay or have lost their
// WAL; failover during changes; hosts that return in every order; witnesses; and partial failures, which need strace.
//
// # The soak
//
// TestSoak combines random faults with an operator's commands, an application, backups and a logical consumer, on one
// long-lived cluster. The files soak*.go contain it, and README.md describes it.
//
// # Busy hosts
//
// MountVolumes gives each host a throttled disk with a page cache of its own, whose power CutPower can cut.
// BusyParameters and StartUpdates are the matching settings and load. The soak and package compare use them.
//
// # Timing
//
// Tests must pass on a busy machine. They wait for conditions and assert order and counts; a sleep is the duration or
// offset of a fault. Each cluster has a Timing that suits its assertions. Benchmarks use ram's defaults.
//
// # The user-space switch
//
// Every host has a TUN device whose other end is held by the test. TUN is the only kernel feature required: tc's netem
// and drop action, nft and iptables are missing on many machines, and their absence would silently change the meaning
// of a test. The switch drops packets silently, in one or both directions, whereas a blackhole route returns an error
// to local senders and a link that is down is visible to its host. There is no ARP, so a host cannot detect a silent
// neighbor. The namespaces are anonymous and disappear with their last process, so none remains after a killed test.
//
// NewBridged uses TAP devices instead, between which the switch forwards Ethernet frames, including those of ARP and NDP.
//
// A round trip through the switch takes about 0.1 ms longer than through a veth pair.
//
// # Partial failures
//
// Repair clears partial failures. A function that injects one returns an error if the node's state does not allow the
// fault. Such errors are normal in the soak, whose faults overlap.
package faults
