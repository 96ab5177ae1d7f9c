package faults

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// layout describes the cluster of a soak. Its text, such as "witness,18,pooler", lists the fields in order.
type layout struct {
	shape   string // a key of shapes
	version int    // the major version of PostgreSQL
	options []string
}

// shapes are the lines of the node blocks of each shape, by node. Node w is a witness in each, as is v. Node x is not
// in the first spec, and can replace node b.
var shapes = map[string]map[string]string{
	"three":   {"a": "", "b": "", "c": "", "x": ""},
	"five":    {"a": "", "b": "", "c": "", "d": "", "e": "", "x": ""},
	"seven":   {"a": "", "b": "", "c": "", "d": "", "e": "", "f": "", "g": "", "x": ""},
	"witness": {"a": "", "b": "", "x": "", "w": "wal = true\n"},
	"zones": {
		"a": "zone = \"north\"\n", "b": "zone = \"north\"\n", "x": "zone = \"north\"\n", "c": "zone = \"south\"\n",
		"w": "zone = \"west\"\nwal = true\n",
	},
	"sites": {
		"a": inEast, "b": inEast, "x": inEast, "w": inEast, "c": inWest, "d": inWest, "v": inWest,
	},
}

const inEast, inWest = "site = \"east\"\n", "site = \"west\"\n"

// westAddress is the virtual address of the site west.
const westAddress = "10.77.1.201"

// layoutOptions lists the optional parts of a layout:
//   - cascade adds node r, which replicates from node a;
//   - delay adds the delayed standby s;
//   - pooler makes the writer connect through PgBouncer;
//   - git makes the nodes fetch the spec from a Git repository;
//   - limits restricts the WAL that slots and witnesses retain;
//   - slot declares the consumer's slot in the spec, which the consumer otherwise creates itself;
//   - tablespace puts the ledger and some other tables into a tablespace;
//   - feed subscribes to a publisher outside the cluster;
//   - endpoint makes the writer connect to a virtual address, of which each site has one;
//   - forward adds an archive_command as a further destination of the WAL;
//   - adopted starts the first servers without ram, which then adopts them;
//   - from-backup clones standbys from the latest backup;
//   - no-consumer omits the logical consumer and its slot. ram then leaves hot_standby_feedback off, so a primary that is
//     cut off can mark the index entries of its own deletions as dead;
//   - 1MB and 16MB are WAL segment sizes other than ram's 4 MB, as in an adopted cluster. 16MB takes precedence.
//
// newLayout chooses among those at random. It adds the productionOptions by a rule of its own.
var layoutOptions = []string{
	"cascade", "delay", "pooler", "git", "limits", "slot", "tablespace", "feed", "1MB", "16MB", "endpoint", "forward",
	"adopted", "from-backup", "no-consumer",
}

// productionOptions lists the options that need more than the packages of one Debian release:
//   - busy gives the hosts throttled volumes, a large database, a load from real drivers, and the default failover
//     timing;
//   - volumes gives them only the volumes;
//   - new-pooler makes the option pooler use the newest PgBouncer.
var productionOptions = []string{"busy", "volumes", "new-pooler"}

// recommendedOptions are the parts that the guides recommend. Every layout also has an archive.
var recommendedOptions = []string{"endpoint", "pooler", "git", "slot"}

// newLayout generates the layout for a seed. Of three consecutive seeds, one has only the recommended layout, on busy
// hosts; one adds the recommended options to a random layout; and one is entirely random.
func newLayout(seed uint64) layout {
	random := rand.New(rand.NewPCG(seed, 0x6c6179))
	l := layout{shape: oneOf(random.Uint64(), "three", "five", "witness", "witness", "zones", "sites")}
	l.version = oneOf(random.Uint64(), 15, 17, 18)
	for _, option := range layoutOptions {
		if random.IntN(3) == 0 || option == "slot" && random.IntN(2) == 0 {
			l.options = append(l.options, option)
		}
	}
	if l.has("1MB") {
		l.options = cluster.Except(l.options, "16MB")
	}
	switch seed % 3 {
	case 1:
		l.shape = "three"
		l.options = slices.Concat(recommendedOptions, []string{"busy"})
	case 2:
		l.options = slices.Concat(recommendedOptions, cluster.Except(l.options, recommendedOptions...))
	default:
		return l
	}
	if seed%2 == 1 {
		l.options = append(l.options, "new-pooler")
	}
	return l
}

func oneOf[T any](pick uint64, from ...T) T { return from[pick%uint64(len(from))] }

// parseLayout is the inverse of String.
func parseLayout(text string) (layout, error) {
	words := strings.Split(text, ",")
	known := slices.Concat(layoutOptions, productionOptions)
	if len(words) >= 2 && shapes[words[0]] != nil && len(cluster.Except(words[2:], known...)) == 0 {
		if version, err := strconv.Atoi(words[1]); err == nil {
			return layout{words[0], version, words[2:]}, nil
		}
	}
	return layout{}, fmt.Errorf("invalid layout %q: write three, five, seven, witness, zones or sites, a version, "+
		"and any of %s, as in three,18,pooler", text, strings.Join(known, ", "))
}

// String returns the text of the layout.
func (l layout) String() string {
	return strings.Join(append([]string{l.shape, strconv.Itoa(l.version)}, l.options...), ",")
}

func (l layout) has(option string) bool {
	implied := option == "volumes" && l.has("busy")
	return implied || slices.Contains(l.options, option)
}

// permits reports whether a step can run on the layout.
func (l layout) permits(step soakStep) bool {
	return step.needs == "" || step.needs == l.shape || l.has(step.needs)
}

func (l layout) timing() Timing {
	if l.has("busy") {
		return Defaults
	}
	return Relaxed
}

// segmentSize returns the size of a WAL segment in MB.
func (l layout) segmentSize() int {
	switch {
	case l.has("16MB"):
		return 16
	case l.has("1MB"):
		return 1
	}
	return 4
}

// diskSize returns the size of each disk of a host that has no volume. An extraction may use half of the free space, and
// every switch of a segment adds a whole one to the WAL that it replays.
func (l layout) diskSize() pg.Bytes {
	if l.has("16MB") {
		return 3 * pg.GB
	}
	return pg.GB
}

// nodes returns a spec with only the node blocks, including that of node x.
func (l layout) nodes() cluster.Spec {
	s := cluster.Spec{Node: map[string]string{}}
	for name, lines := range shapes[l.shape] {
		if name == "w" || name == "v" {
			s.Witnesses = append(s.Witnesses, name)
		}
		if l.has("limits") && strings.Contains(lines, "wal = true") {
			lines += "wal_limit = \"64MB\"\n"
		}
		s.Node[name] = lines
	}
	if l.has("cascade") {
		s.Node["r"] = s.Node["a"] + "upstream = \"a\"\npriority = 0\n"
	}
	if l.has("delay") {
		s.Node["s"] = s.Node["a"] + "delay = \"2s\"\n"
	}
	for name := range s.Node {
		s.Nodes = append(s.Nodes, name)
	}
	slices.Sort(s.Nodes)
	return s
}

// site returns the hosts of a site.
func (s *soak) site(line string) []string {
	return slices.DeleteFunc(slices.Clone(s.hosts), func(n string) bool { return !strings.Contains(s.base.Node[n], line) })
}

// soakKeepLast is the keep.last of the soak's backups.
const soakKeepLast = 3

// soakBackups are the blocks for backups, given the repository's block, the schedule and keep.last.
const soakBackups = `%s
archive {
  repository = "main"
}
backup "nightly" {
  repository = "main"
  schedule   = %q
  keep {
    last = %d
  }
}
`

// configure prepares the hosts, and sets the members of the first spec.
func (s *soak) configure() {
	s.names = cluster.Except(s.hosts, "x")
	s.base.Postgres = "rollback_window = \"5s\"\n"
	s.SetPollInterval(400 * time.Millisecond)
	s.setSegmentSize()
	for _, node := range s.hosts {
		s.makeWALDirs(node)
	}
	if s.layout.has("new-pooler") {
		s.UseNewestPgBouncer()
	}
	if s.layout.has("tablespace") {
		s.mountTablespaces()
	}
	if s.layout.has("forward") {
		s.makeServerDir(s.forwarded())
	}
	if s.layout.shape == "sites" {
		s.Net.AddWAN(s.site(inEast), s.site(inWest), 10*time.Millisecond)
	}
	if s.layout.has("git") {
		s.git = gittest.New(s.T())
		for _, node := range s.hosts {
			s.SetFlags(node, "--key-file", s.Dir(node)+"/"+keyFile, "--git-url", s.git.URL(), "--git-path", cluster.GitSpecDir)
		}
	}
}

// installed returns the soak's own copy of the programs of the layout's version.
func (s *soak) installed() *pgtest.Installation {
	if s.installations[s.layout.version] == nil {
		s.installations[s.layout.version] = pgtest.CopyInstallationOf(s.T(), s.layout.version)
	}
	return s.installations[s.layout.version]
}

// setSegmentSize makes the first version's initdb override ram's choice of the WAL segment size.
func (s *soak) setSegmentSize() {
	initdb := filepath.Join(s.installed().BinDir, "initdb")
	s.must(os.Rename(initdb, initdb+".original"))
	script := fmt.Sprintf("#!/bin/sh\nexec \"$0.original\" \"$@\" --wal-segsize=%d\n", s.layout.segmentSize())
	s.must(testenv.WriteProgram(initdb, []byte(script)))
}

// tablespaces returns the directory in which every host has its tablespaces.
func (s *soak) tablespaces() string { return s.clientFile("tablespaces") }

// mountTablespaces gives each host its own directory at the path s.tablespaces, on its data disk. It hides the data
// disks of the other hosts, because ram does not delete a path at which another visible server has a tablespace.
func (s *soak) mountTablespaces() {
	s.makeServerDir(s.tablespaces())
	for _, node := range s.hosts {
		s.HostOf(node).Bind(filepath.Join(s.Dir(node), string(DataDisk), "tablespaces"), s.tablespaces())
		for _, other := range cluster.Except(s.hosts, node) {
			s.HostOf(node).Bind(s.clientFile("empty"), filepath.Join(s.Dir(other), string(DataDisk)))
		}
	}
}

// makeServerDir creates a directory that belongs to PostgreSQL's user.
func (c *Cluster) makeServerDir(path string) {
	c.must(exec.Command("install", "-d", "-m", "700", "-o", "postgres", path).Run())
}

// desiredSpec returns the spec for the current members and version. Steps add their parameters to s.base.
func (s *soak) desiredSpec() cluster.Spec {
	spec := s.base
	spec.Version, spec.BinDir = s.layout.version, s.installed().BinDir
	spec.Nodes = cluster.Except(s.names, s.removed...)
	spec.Postgres += s.resources
	spec.Parameters += "max_prepared_transactions = 10\nmax_replication_slots = 40\nwal_level = \"logical\"\n"
	if s.layout.has("busy") {
		spec.FullSize = true
		parameters := BusyParameters()
		for _, name := range slices.Sorted(maps.Keys(parameters)) {
			spec.Parameters += fmt.Sprintf("%s = %q\n", name, parameters[name])
		}
	} else {
		spec.Parameters += "max_wal_size = \"64MB\"\n"
	}
	spec.Parameters += "autovacuum_naptime = \"5s\"\n" // see checkCounters
	if s.layout.version >= 18 {
		spec.Parameters += "max_active_replication_origins = 40\n"
	}
	if s.layout.has("limits") {
		spec.Parameters += "max_slot_wal_keep_size = \"48MB\"\n"
	}
	if s.layout.has("forward") {
		spec.Parameters += fmt.Sprintf("archive_command = %q\n",
			"test -s %p && system=$(od -An -tu8 -N8 global/pg_control) && touch "+s.forwarded()+"/$(echo $system)-%f")
	}
	spec.Cluster = fmt.Sprintf(soakBackups,
		cluster.EncryptedRepository("file://"+s.repository, s.backupKey()), cluster.Never, soakKeepLast) + s.bootstrapBlock()
	if s.layout.has("from-backup") {
		spec.Cluster += "replication {\nclone_from = \"backup\"\n}\n"
	}
	if s.layout.has("pooler") {
		spec.Cluster += "pooler {\n}\n"
	}
	if s.layout.has("endpoint") {
		spec.Cluster += fmt.Sprintf("endpoint {\naddress = %q\n", VirtualAddress)
		if slices.ContainsFunc(spec.Nodes, func(n string) bool { return strings.Contains(spec.Node[n], inWest) }) {
			spec.Cluster += fmt.Sprintf("site_addresses = { west = %q }\n", westAddress)
		}
		spec.Cluster += "}\n"
	}
	loading := s.layout.has("busy") && s.consumer == nil // the consumer would need minutes to decode pgbench's tables
	if s.layout.has("slot") && slices.Contains(s.selected, "consumer") && !loading {
		spec.Cluster += fmt.Sprintf("slot %q {\nplugin = \"test_decoding\"\ndatabase = \"postgres\"\n}\n", consumerSlot)
	}
	if s.git != nil {
		spec.Cluster += fmt.Sprintf("source \"git\" {\nurl = %q\npath = %q\n}\n", s.git.URL(), cluster.GitSpecDir)
	}
	spec.Cluster += s.tuned
	s.addWALDirs(&spec)
	s.addAccessRules(&spec)
	return spec
}

// writeSpec writes the desired spec to the operator's file.
func (s *soak) writeSpec() {
	superuser := s.superuser
	s.UseSpec(s.desiredSpec())
	s.superuser = superuser
}

// publishSpec writes the desired spec to the file that applyCommand applies, or commits it.
func (s *soak) publishSpec() {
	s.writeSpec()
	if s.git != nil {
		text, err := os.ReadFile(s.ApplyFile(""))
		s.must(err)
		s.git.Write(cluster.GitSpecDir+"/cluster.hcl", string(text))
		s.git.Commit("change the cluster")
	}
}

// applyCommand returns the arguments of the ramctrl command that rolls out the published spec.
func (s *soak) applyCommand() []string {
	if s.git == nil {
		return []string{"apply", s.ApplyFile(""), "--auto-approve", "--allow-destroy"}
	}
	s.ctlFor(10*time.Second, "source", "sync")
	return []string{"source", "wait", "--commit", s.git.Git("rev-parse", "HEAD")}
}

// approvedCommand is like applyCommand, and first approves a commit that needs it, as one that removes a node does.
func (s *soak) approvedCommand() []string {
	command := s.applyCommand()
	if s.git != nil {
		s.ApproveIfHeld(s.git.Git("rev-parse", "HEAD"), 20*time.Second)
	}
	return command
}

// changeSpec rolls out the desired spec. If that fails or is interrupted, it is repeated after the repair.
func (s *soak) changeSpec() {
	s.publishSpec()
	if !s.operate(s.approvedCommand()...) {
		s.round.pending = append(s.round.pending, func() {
			s.await("the spec is applied", func() error {
				if slices.Contains(s.removed, s.Primary()) { // ram rejects its removal
					s.ctlFor(cluster.Timeout, "switchover", "--auto-approve")
				}
				return s.run(s.approvedCommand()...)
			})
		})
	}
}
