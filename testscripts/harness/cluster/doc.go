// Package cluster runs test clusters of real ramd processes and PostgreSQL servers on loopback addresses.
//
//	c := cluster.New(t, cluster.Spec{Nodes: []string{"a", "b", "c"}}.String())
//	c.Start("a", "b", "c")
//	c.Apply("")
//	c.CheckHealthy()
//
// A test package calls Main from its TestMain. Each cluster has its own addresses and directory, so tests may call
// t.Parallel before New. New blocks while RAM_TEST_CLUSTERS other tests (default 4) have clusters. In a spec, "@a"
// stands for the address of node a.
//
// NewOn runs a cluster on the hosts of another Network, such as the network namespaces of package faults.
//
// When the test ends, every node is stopped gracefully, and the test fails if a process remains or a ramd has crashed
// or reported a data race. If the test has already failed, all processes are killed and the logs are kept;
// RAM_TEST_KEEP=1 keeps the data directories too. The next test run cleans up after one that was killed.
//
// With -short, New skips all tests except those whose names begin with TestMainPath. Unless a Spec requests otherwise,
// automatic failover is disabled and the first data directory is copied from a template.
//
// The binaries are built on first use, with the race detector if the tests use it. RAM_TEST_PROGRAMS names a directory
// of prebuilt binaries. The tests use the newest installed PostgreSQL, or the one in RAM_TEST_BINDIR.
//
// The test processes of several packages share the binaries, the template and the limit on clusters if RAM_TEST_SHARED
// names a directory in TMPDIR that is empty when the run begins. The Makefile's test targets set it, through
// testscripts/harness/runtests. Without it, each process has its own.
//
// Unmanaged servers exist before ram is deployed. Customized ones resemble servers that have been in production for
// years, and require CreateHomes.
package cluster
