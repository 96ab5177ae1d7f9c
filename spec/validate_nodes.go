package spec

import (
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

func (c *Cluster) validateNodes(p *problems) {
	if len(c.Nodes) == 0 {
		p.errorf("node", `write node "a" { host = "10.0.0.11" } and one such block for every host`, "the cluster has no nodes")
		return
	}
	paths, names := c.nodePaths(), usedNames{}
	taken := claims{map[int]string{}, map[hostPorts]string{}, map[string]string{}, map[string]string{}}
	for i, n := range c.Nodes {
		c.validateNode(p, paths[i], n)
		c.validateWALWitness(p, paths[i], n)
		c.validateUpstream(p, paths[i]+".upstream", n)
		c.validateDelay(p, paths[i]+".delay", n)
		names.claim(p, paths[i], "node", "nodes", n.Name)
		taken.claimID(p, paths[i], n)
		taken.claimAddresses(p, paths[i], n)
		taken.claimDataDir(p, paths[i], n)
	}
	c.validateSites(p, paths)
	c.validateVoters(p, paths)
}

func (c *Cluster) nodePaths() []string {
	return blockPaths("node", c.Nodes, func(n Node) string { return n.Name })
}

func (c *Cluster) validateNode(p *problems, at string, n Node) {
	validateName(p, at, "node", n.Name)
	// The from attribute of a backup block takes these two words as well as node names.
	if n.Name == FromPrimary || n.Name == FromStandby {
		p.errorf(at, "choose another name", "node name %q is the name of a role, which can change from node to node", n.Name)
	}
	if n.ID < 1 {
		p.errorf(at+".id", "write 1 or more, or leave it out to number the nodes in order", "id %d is not positive", n.ID)
	}
	if n.Priority < 0 {
		p.errorf(at+".priority", "write 0 for a node that must never be primary", "priority %d is negative", n.Priority)
	}
	if reason := hostProblem(n.Host); reason != "" {
		p.errorf(at+".host", `write an address or a host name that the other nodes reach, such as "10.0.0.11"`,
			"host %q cannot be used: %s", n.Host, reason)
	}
	for _, port := range n.Ports.Named() {
		if port.Number < 1 || port.Number > 65535 {
			p.errorf(at+".ports."+port.Name, "write a port from 1 to 65535", "%s port %d is not a TCP port", port.Name, port.Number)
		}
	}
	if !n.HasData() {
		validateWitness(p, at, n)
		return
	}
	if n.DataDir != "" && (!path.IsAbs(n.DataDir) || path.Clean(n.DataDir) == "/") {
		p.errorf(at+".data_dir", `write the absolute path of a directory, such as "/var/lib/postgresql/15/orders"`,
			"data_dir %q is not the absolute path of a directory", n.DataDir)
	}
	validateWALDir(p, at+".wal_dir", n.WALDir)
	if walDir := c.WALDirOf(n); n.DataDir != "" && strings.HasPrefix(walDir+"/", path.Clean(n.DataDir)+"/") {
		p.errorf(at+".data_dir", "choose a wal_dir on another disk, or remove wal_dir",
			"data_dir %q contains wal_dir %q", n.DataDir, walDir)
	}
	if n.Workers < 0 || n.Workers > maxWorkers {
		p.errorf(at+".workers", "leave it out to derive it from the host", "workers must be from 1 to %d", maxWorkers)
	}
	n.Resources.validate(p, at+".resources")
	c.validateParameters(p, at+".parameters", n.Parameters, &n)
}

func validateWALDir(p *problems, at, dir string) {
	if dir != "" && (!path.IsAbs(dir) || path.Clean(dir) == "/") {
		p.errorf(at, `write the absolute path of a directory, such as "/mnt/wal/postgres"`,
			"wal_dir %q is not the absolute path of a directory", dir)
	}
}

// maxWorkers limits Node.Workers.
const maxWorkers = 128

func validateWitness(p *problems, at string, n Node) {
	const detail = "remove it, or remove witness = true"
	if n.DataDir != "" {
		p.errorf(at+".data_dir", detail, "witness %q holds no data, so it has no data_dir", n.Name)
	}
	if n.WALDir != "" {
		p.errorf(at+".wal_dir", detail, "witness %q runs no PostgreSQL, so it has no wal_dir", n.Name)
	}
	if n.MinFreeSpace != 0 {
		p.errorf(at+".min_free_space", detail, "the disks of witness %q are not monitored, so it has no min_free_space", n.Name)
	}
	if n.Workers != 0 {
		p.errorf(at+".workers", detail, "witness %q takes no backups, so it has no workers", n.Name)
	}
	if n.Resources != (Resources{}) {
		p.errorf(at+".resources", detail, "witness %q runs no PostgreSQL, so it has no resources", n.Name)
	}
	if len(n.Parameters) > 0 {
		p.errorf(at+".parameters", detail, "witness %q runs no PostgreSQL, so it has no parameters", n.Name)
	}
	// An omitted priority has already been replaced by the default.
	if n.Priority != DefaultPriority {
		p.errorf(at+".priority", detail, "witness %q is never primary, so it has no priority", n.Name)
	}
}

// validateVoters checks that some node is promotable, and warns about voters that add no fault tolerance.
func (c *Cluster) validateVoters(p *problems, paths []string) {
	voters := c.Topology().Voters()
	for i, n := range c.Nodes {
		// A witness that stores no WAL is useful only for its vote. It is judged as if its own site were the active
		// one.
		if !n.StoresWAL() && !c.Topology().InSite(n.Site).Votes(n) {
			p.warnf(paths[i]+".witness", fmt.Sprintf("move it among the first %d nodes (by id, where ids are written), or remove it", MaxVoters),
				"witness %q does not vote: only the first %d nodes do", n.Name, MaxVoters)
		}
	}
	if !slices.ContainsFunc(c.Nodes, Node.Promotable) {
		p.errorf("node", "give a node without witness = true a priority above 0",
			"no node can become the primary: every node is a witness or has priority 0")
	}
	switch n := len(voters); {
	case n == 2:
		p.warnf("node", c.AdviceForTwoVoters(),
			"with two voters, the loss of either host stops writes, because a host failure is indistinguishable from a network partition")
	case n%2 == 0:
		p.warnf("node", fmt.Sprintf("add a node, or one with witness = true, which votes and holds no data; "+
			"%d voters survive the loss of %d", n+1, n/2),
			"an even number of voters: a cluster with %d voters survives the loss of %d, just like one with %d", n, (n-1)/2, n-1)
	}
}

// AdviceForTwoVoters returns advice on how a cluster with two voters can stay writable after the loss of a host.
func (c *Cluster) AdviceForTwoVoters() string {
	const witness = "add a node on a third host with witness = true: it votes, and needs about 50 MB of memory and no PostgreSQL"
	switch r := c.Replication; {
	// There is a witness already, and a second one would not help: no standby could replace the primary.
	case slices.ContainsFunc(c.Nodes, func(n Node) bool { return !n.HasData() }):
		return "add a node that holds data, on a third host"
	case r.Mode == ModeAsync || r.OnStandbyLoss == OnStandbyLossDegrade:
		return witness + ". Then writes continue when one host is lost"
	}
	return witness + `. Then writes continue when one host is lost, if it has wal = true or ` +
		`the replication block has on_standby_loss = "degrade"`
}

// NamedPort is a port number and its attribute name in the ports block.
type NamedPort struct {
	Name   string
	Number int
}

// Named returns the ports that the node listens on.
func (ports Ports) Named() []NamedPort {
	all := []NamedPort{
		{"postgres", ports.Postgres},
		{"api", ports.API},
		{"raft", ports.Raft},
		{"metrics", ports.Metrics},
	}
	if ports.Health != 0 {
		all = append(all, NamedPort{"health", ports.Health})
	}
	return all
}

// claims records the IDs, addresses and directories of the nodes checked so far, to detect duplicates.
type claims struct {
	ids       map[int]string
	hosts     map[hostPorts]string
	addresses map[string]string
	dataDirs  map[string]string
}

// hostPorts are the host and all ports of a node.
type hostPorts struct {
	host  string
	ports Ports
}

func (c claims) claimID(p *problems, at string, n Node) {
	if owner, taken := c.ids[n.ID]; taken {
		p.errorf(at+".id", "choose another number; the id of a node without one is its position among the nodes",
			"node %[2]q already has the id %[1]d", n.ID, owner)
		return
	}
	c.ids[n.ID] = n.Name
}

func (c claims) claimAddresses(p *problems, at string, n Node) {
	host := canonicalHost(n.Host)
	if host == "" {
		return // validateNode has reported it
	}
	// A copied node block gets one error, instead of one for each port.
	if owner, taken := c.hosts[hostPorts{host, n.Ports}]; taken {
		p.errorf(at+".host", "correct the host, or give the node its own ports",
			"node %q has the same host and ports as node %q", n.Name, owner)
		return
	}
	c.hosts[hostPorts{host, n.Ports}] = n.Name
	for _, port := range n.Ports.Named() {
		address := host + ":" + strconv.Itoa(port.Number)
		if owner, taken := c.addresses[address]; taken {
			p.errorf(at+".ports."+port.Name, "choose another port or another host",
				"%s port %d of node %q is already %s on %s", port.Name, port.Number, n.Name, owner, n.Host)
			continue
		}
		c.addresses[address] = fmt.Sprintf("the %s port of node %q", port.Name, n.Name)
	}
}

func (c claims) claimDataDir(p *problems, at string, n Node) {
	if n.DataDir == "" || !n.HasData() {
		return
	}
	location := canonicalHost(n.Host) + ":" + path.Clean(n.DataDir)
	if owner, taken := c.dataDirs[location]; taken {
		p.errorf(at+".data_dir", "give every node its own directory", "node %[3]q already uses data_dir %[1]q on %[2]s",
			n.DataDir, n.Host, owner)
		return
	}
	c.dataDirs[location] = n.Name
}

var hostPattern = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_-]*[A-Za-z0-9])?(\.[A-Za-z0-9]([A-Za-z0-9_-]*[A-Za-z0-9])?)*\.?$`)

// hostProblem returns why host is not a connectable address, or "" if it is.
func hostProblem(host string) string {
	if host == "" {
		return "it is empty"
	}
	if address, err := netip.ParseAddr(host); err == nil {
		if address.IsUnspecified() || address.IsMulticast() {
			return "it is a wildcard or multicast address"
		}
		return ""
	}
	if _, err := netip.ParseAddrPort(host); err == nil {
		return "it contains a port, which belongs in the ports block"
	}
	switch {

	case len(host) > 253 || !hostPattern.MatchString(host):
		return "it is neither an address nor a host name"
	case strings.Trim(host, "0123456789.") == "":
		return "it is not a complete IP address"
	}
	return ""
}

// canonicalHost normalizes an IP address or host name for comparison.
func canonicalHost(host string) string {
	if address, err := netip.ParseAddr(host); err == nil {
		return address.Unmap().String()
	}
	return strings.TrimSuffix(strings.ToLower(host), ".")
}

func indexPath(at string, i int) string { return fmt.Sprintf("%s[%d]", at, i) }
