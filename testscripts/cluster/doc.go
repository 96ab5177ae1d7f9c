// Package cluster runs whole clusters of real ramd processes and real PostgreSQL
// servers on this machine's loopback addresses, for tests only.
//
//	c := cluster.New(t, cluster.Spec{Nodes: []string{"a", "b", "c"}}.String())
//	c.Start("a", "b", "c")
//	c.Apply("")
//	c.CheckHealthy()
//
// A test package calls Main from its TestMain. Each cluster has addresses and a
// directory of its own, so tests may call t.Parallel before New; New waits while
// there are as many clusters as the machine takes at a time (RAM_TEST_CLUSTERS,
// default 4). In a spec, "@a" stands for the address of node a.
//
// NewOn runs the same cluster on the hosts of another Network, such as the network
// namespaces of package faults.
//
// At the end of the test every node is stopped as an operator stops it, and the
// test fails when a process of the cluster is left, or when a ramd has crashed or
// raced. When the test has failed already, everything is killed and the logs are kept;
// RAM_TEST_KEEP=1 keeps the data directories too. What a test run that was killed has
// left behind is cleared by the next one.
//
// With -short, New skips all tests but those whose names begin with TestMainPath.
// Unless a Spec requests otherwise, automatic failover is disabled and the first data
// directory is copied from a template.
//
// The programs are built once for each run of a test binary, with the race
// detector when the tests have it. RAM_TEST_PROGRAMS names a directory with others.
// PostgreSQL is the newest that is installed, or the one whose programs are in RAM_TEST_BINDIR.
package cluster
