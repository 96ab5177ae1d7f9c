package ramdconf

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/ramhq/ram/spec"
)

// legacyConfig holds the settings of a file, in the terms of the legacy ramd.
type legacyConfig struct {
	version int
	name    string // of the cluster
	nodeID  int
	// primary and replicas are the cluster's servers; own is the server on the file's host.
	primary, own server
	replicas     []server
	numbered     map[int]server // from keys such as node_1_hostname
	dataDir      string
	binDir       string

	apiPort, metricsPort int
	api                  spec.API
	async, manual        bool
	syncStandbys         int

	logLevel, logFile string
}

// server is the address of a PostgreSQL server. An empty host and a zero port are unknown.
type server struct {
	host string
	port int
}

const (
	defaultName = "ram"
	defaultHost = "127.0.0.1"
)

// servers returns the servers of all nodes, ordered by node ID. A file lists them as a primary with replicas or as
// numbered nodes; otherwise it describes only its own server. It returns an error if the numbers have a gap.
func (o *legacyConfig) servers() ([]server, error) {
	var all []server
	switch {
	case o.primary.host != "" || len(o.replicas) > 0:
		all = append([]server{o.primary}, o.replicas...)
	case len(o.numbered) > 0:
		for i := 1; i <= len(o.numbered); i++ {
			s, ok := o.numbered[i]
			if !ok || s.host == "" {
				return nil, fmt.Errorf("node_%d_hostname is missing: number the nodes from 1, without a gap", i)
			}
			all = append(all, s)
		}
	default:
		all = []server{o.own}
	}
	// Entries of replica_ports have no host.
	host := cmp.Or(o.primary.host, o.own.host, defaultHost)
	for i, s := range all {
		all[i] = server{cmp.Or(s.host, host), cmp.Or(s.port, 5432)}
	}
	return all, nil
}

func (o *legacyConfig) spec() (*spec.Cluster, error) {
	if o.version == 0 {
		return nil, errors.New(
			"the file does not specify a PostgreSQL version, and none was found on this host: specify it with --postgres-version")
	}
	servers, err := o.servers()
	if err != nil {
		return nil, err
	}
	c := spec.NewCluster(cmp.Or(o.name, defaultName))
	c.Postgres.Version, c.Postgres.BinDir = o.version, o.binDir
	onHost := map[string]int{} // nodes so far
	for i, s := range servers {
		n := spec.NewNode("node"+strconv.Itoa(i+1), i+1)
		n.Host, n.Ports.Postgres = s.host, s.port
		n.Ports.API, n.Ports.Metrics = cmp.Or(o.apiPort, n.Ports.API), cmp.Or(o.metricsPort, n.Ports.Metrics)
		n.SpreadPorts(onHost[s.host])
		onHost[s.host]++
		c.Nodes = append(c.Nodes, n)
	}
	if len(c.Nodes) == 1 && o.nodeID > 0 { // the file does not name the others
		c.Nodes[0].ID = o.nodeID
	}
	if len(onHost) == len(servers) { // otherwise two nodes would share a directory
		for i := range c.Nodes {
			c.Nodes[i].DataDir = o.dataDir
		}
	}
	if o.async {
		c.Replication.Mode = spec.ModeAsync
	}
	c.SetDefaultSyncStandbys()
	// A number that the standbys cannot satisfy is ignored in favor of the default.
	if !o.async && o.syncStandbys > 0 && o.syncStandbys < len(servers) {
		c.Replication.SyncStandbys = o.syncStandbys
	}
	c.Failover.Automatic = !o.manual
	c.API = o.clientRules()
	return c, nil
}

// clientRules returns the api block, or nil if it would contain only defaults.
func (o *legacyConfig) clientRules() *spec.API {
	rules, defaults := o.api, spec.NewAPI()
	hasLimits := rules.RateLimit != 0 || rules.MaxConnections != 0 || len(rules.Block) > 0
	hasTLS := rules.TLSCertFile != "" && rules.TLSKeyFile != ""
	if !hasLimits && !hasTLS {
		return nil
	}
	rules.RateLimit = cmp.Or(rules.RateLimit, defaults.RateLimit)
	rules.MaxConnections = cmp.Or(rules.MaxConnections, defaults.MaxConnections)
	if !hasTLS {
		rules.TLSCertFile, rules.TLSKeyFile = "", ""
	}
	return &rules
}

// readServer reads HOST or HOST:PORT.
func readServer(text string) (server, string) {
	text = strings.TrimSpace(text)
	host, port, err := net.SplitHostPort(text)
	if err != nil { // without a port
		return server{host: strings.Trim(text, "[]")}, ""
	}
	number, problem := readPort(port)
	return server{host, number}, problem
}

func readPort(text string) (int, string) {
	port, err := strconv.Atoi(text)
	if err != nil || port < 1 || port > 65535 {
		return 0, fmt.Sprintf("%q is not a valid port", text)
	}
	return port, ""
}
