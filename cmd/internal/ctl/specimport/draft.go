package specimport

import (
	"cmp"
	"fmt"
	"net"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// draftBuilder builds a Draft.
type draftBuilder struct {
	Draft
	found
	primary *server // a standby if the primary was not found
}

// draft generates the spec for the servers.
func (f found) draft(name string) (Draft, error) {
	d := draftBuilder{
		found: f, primary: f.servers[0],
		Draft: Draft{comments: hclspec.Comments{Before: map[string][]string{}, After: map[string]string{}}},
	}
	for _, m := range f.missing {
		d.Missing = append(d.Missing, m.reason)
	}
	if d.primary.major < spec.MinVersion {
		return Draft{}, fmt.Errorf("the servers run PostgreSQL %d, and ram needs %d or later: upgrade them first",
			d.primary.major, spec.MinVersion)
	}
	if d.primary.standby {
		d.Missing = append(d.Missing, "the primary was not found: the spec is based on its standby")
	}
	derived := spec.SuggestName(debianName.ReplaceAllString(d.primary.text("cluster_name"), ""))
	d.Spec = spec.NewCluster(cmp.Or(name, derived, "postgres"))
	d.addPostgres()
	d.addNodes()
	d.addReplication()
	d.addSlots()
	d.Spec.Bootstrap = &spec.Bootstrap{Existing: &spec.Existing{SystemIdentifier: d.primary.systemID, Superuser: d.primary.superuser}}
	d.addParameters()
	d.addHBA()
	if err := d.removeRejected(); err != nil {
		return Draft{}, err
	}
	if len(d.Spec.Topology().Voters()) == 2 {
		d.before("", "With two nodes, the loss of either host stops writes, even the standby's host. "+
			"To prevent that, "+d.Spec.AdviceForTwoVoters()+".")
	}
	if d.primary.confDir != "" {
		d.before("", fmt.Sprintf("Generated from the running servers. Comments refer to files in %s on %s, "+
			"or in its data directory.", d.primary.confDir, d.Spec.Nodes[0].Host))
	}
	d.before("", d.remarks...)
	d.LeftOut = append(d.LeftOut, d.leftOut...)
	for _, reason := range d.Missing {
		d.before("", "Not read: "+reason)
	}
	return d.Draft, nil
}

// before adds comment lines above the attribute or block at path.
func (d *draftBuilder) before(path string, lines ...string) {
	d.comments.Before[path] = append(d.comments.Before[path], lines...)
}

// after sets the comment at the end of the first line of the attribute or block at path.
func (d *draftBuilder) after(path, remark string) {
	if remark != "" {
		d.comments.After[path] = remark
	}
}

func (d *draftBuilder) leaveOut(path, what, source, reason string) {
	d.LeftOut = append(d.LeftOut, LeftOut{What: what, Source: source, Why: reason, path: path})
}

// debianName matches the version prefix of a Debian cluster name such as 15/main.
var debianName = regexp.MustCompile(`^\d+/`)

func (d *draftBuilder) addPostgres() {
	p := &d.Spec.Postgres
	p.Version = d.primary.major
	if !isDefaultBinDir(d.primary.binDir, p.Version) {
		p.BinDir = d.primary.binDir
	}
	p.User = cmp.Or(d.primary.osUser, spec.DefaultUser)
	for _, s := range d.servers[1:] {
		if s.binDir != d.primary.binDir || s.osUser != d.primary.osUser {
			d.before("postgres", fmt.Sprintf("The server at %s has its binaries in %s and runs as %s.", s.at(), s.binDir, s.osUser))
		}
	}
}

// isDefaultBinDir reports whether ramd finds binaries in dir without configuration.
func isDefaultBinDir(dir string, major int) bool {
	n := strconv.Itoa(major)
	return slices.Contains([]string{"/usr/lib/postgresql/" + n + "/bin", "/usr/pgsql-" + n + "/bin"}, path.Clean(dir))
}

// addNodes adds a node for each server, the primary first.
func (d *draftBuilder) addNodes() {
	names := nodeNames(d.servers)
	onHost := map[string]int{}
	for i, s := range d.servers {
		n := spec.NewNode(names[i], i+1)
		n.Host = s.host
		n.DataDir = s.dataDir
		n.Priority = s.priority
		n.Ports.Postgres, _ = strconv.Atoi(s.text("port"))
		n.Ports.Health, n.Tags = s.healthPort, s.tags
		at := "node." + n.Name
		// The known address is a Unix socket or a loopback address, which other hosts cannot use.
		if s.localOnly() {
			n.Host = externalAddress(s)
			if n.Host == "" {
				n.Host = loopback(s)
				d.after(at+".host", "set this to the address that other hosts and clients use")
			}
		}
		// Nodes on one host need different ports for ramd.
		n.SpreadPorts(onHost[n.Host])
		if n.Ports.Health == n.Ports.API { // Patroni and ramd run side by side for a while
			n.Ports.API++
		}
		onHost[n.Host]++
		switch {
		case s.copiedFrom != "":
			d.before(at, "This server was not read. Its settings, including data_dir, "+
				"were copied from the server at "+s.copiedFrom+": check it.")
		case s.standby:
			d.before(at, "A standby of "+cmp.Or(s.upstream["host"], "an unknown server")+".")
		// started is zero for a server that is known only from Patroni's files, whose role is unknown.
		case !s.started.IsZero():
			d.before(at, "The primary.")
		}
		delay := s.text("recovery_min_apply_delay")
		isDelayed := delay != "" && delay != "0"
		if s.standby && s.copiedFrom == "" && isDelayed {
			n.Priority = 0
			d.after(at+".priority", "it has a replay delay of "+delay+", so it is never promoted")
		}
		d.Spec.Nodes = append(d.Spec.Nodes, n)
	}
}

// externalAddress returns an address of the server that other hosts can use, or "".
func externalAddress(s *server) string {
	for _, address := range pg.SplitList(s.text("listen_addresses")) {
		if ip := net.ParseIP(address); ip != nil && !ip.IsLoopback() && !ip.IsUnspecified() {
			return address
		}
	}
	return ""
}

// loopback returns the address at which the server is reachable from its own host.
func loopback(s *server) string {
	for _, address := range append([]string{s.host}, pg.SplitList(s.text("listen_addresses"))...) {
		if ip := net.ParseIP(address); ip.IsLoopback() && (address == s.host || ip.To4() != nil) {
			return address
		}
	}
	return "127.0.0.1"
}

// nodeNames names the nodes after their hosts. If any host name is unusable or duplicated, it numbers all nodes
// instead.
func nodeNames(servers []*server) []string {
	names := make([]string, len(servers))
	for i, s := range servers {
		names[i] = spec.SuggestName(s.hostname)
	}
	for i, name := range names {
		// "standby" and "primary" are keywords in a backup block's from attribute.
		isKeyword := name == spec.FromStandby || name == spec.FromPrimary
		isDuplicate := slices.Index(names, name) != i || slices.Contains(names[i+1:], name)
		if name == "" || isKeyword || isDuplicate {
			for i := range names {
				names[i] = "node" + strconv.Itoa(i+1)
			}
			break
		}
	}
	return names
}

// quorumForm matches the forms of synchronous_standby_names that specify a number of standbys.
//
// See https://www.postgresql.org/docs/current/runtime-config-replication.html.
var quorumForm = regexp.MustCompile(`(?i)^\s*(?:any|first)?\s*(\d+)\s*\(`)

// addReplication sets the replication block. A single server gets the defaults, unless it has an asynchronous standby
// that has no node in the spec. Otherwise Patroni's settings, in d.replication, take precedence over the primary's
// synchronous_standby_names.
func (d *draftBuilder) addReplication() {
	const at = "replication"
	names := d.primary.settings["synchronous_standby_names"]
	r := &d.Spec.Replication
	switch {
	case len(d.Spec.Nodes) == 1 && (names.value != "" || !slices.ContainsFunc(d.primary.receivers, func(r receiver) bool { return r.replays })):
		d.Spec.SetDefaultSyncStandbys()
		if names.value != "" {
			d.leaveOut("", "synchronous_standby_names = "+names.value, names.source,
				"with ram, commits wait only for nodes of the spec, and it has no standby")
		}
		return
	case d.replication != nil:
		*r = *d.replication
		r.SyncStandbys = min(r.SyncStandbys, d.Spec.MaxSyncStandbys())
		d.before(at, d.replicationComment)
		return
	case strings.TrimSpace(names.value) == "":
		r.Mode, r.SyncStandbys = spec.ModeAsync, 0
		d.before(at, "Replication is currently asynchronous. Without this block it would be synchronous, "+
			"and a failover would lose no acknowledged write.")
		return
	}
	r.SyncStandbys = 1
	if form := quorumForm.FindStringSubmatch(names.value); form != nil {
		r.SyncStandbys, _ = strconv.Atoi(form[1])
	}
	r.SyncStandbys = min(r.SyncStandbys, d.Spec.MaxSyncStandbys())
	d.before(at, fmt.Sprintf("synchronous_standby_names is %s now (%s). With ram, a commit waits for any %s "+
		"in this spec.", strconv.Quote(names.value), names.source, state.Count(r.SyncStandbys, "standby")))
}

// addSlots adds the replication slots of external consumers. ram creates the slots of standbys itself.
func (d *draftBuilder) addSlots() {
	if d.primary.standby && d.replication == nil { // with Patroni, the slots come from its configuration
		return
	}
	standbySlots := d.memberSlots
	for _, s := range d.servers {
		standbySlots = append(standbySlots, s.ownSlot)
	}
	for _, r := range d.primary.receivers {
		// A receiver that replays WAL is a standby, as opposed to pg_receivewal or a subscription.
		if r.replays {
			standbySlots = append(standbySlots, r.slot)
		}
	}
	for _, s := range d.primary.slots {
		if slices.Contains(standbySlots, s.name) {
			continue
		}
		if s.neverUsed {
			d.leaveOut("", "slot "+s.name, "", "it has never been used, and a slot block would retain WAL on every node")
			continue
		}
		d.Spec.Slots = append(d.Spec.Slots, spec.Slot{Name: s.name, Plugin: s.plugin, Database: s.database})
		if !s.active {
			d.before("slot."+s.name, "This slot is inactive. Remove the block if it is no longer needed.")
		}
	}
}
