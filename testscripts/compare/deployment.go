package compare

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/faults"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A deployment is a running contender. Its methods must be called from the test's goroutine, and fail the test on
// error.
type deployment struct {
	// Cluster provides the hosts, the directories and the clients. Its ramds run only if the contender is ram.
	*faults.Cluster
	contender *contender
	options   Options
	setup     setup
	// parameters are the settings of the servers, without those that ram adds.
	parameters map[string]string
	// manager and backups are nil if the contender has none.
	manager manager
	backups backupTool
	// nodeLines holds additional lines for the node blocks of ram's spec, by node.
	nodeLines map[string]string
	// wan is nil if all hosts are near each other.
	wan *faults.WAN
	// link shapes the traffic to the store of startDistantStore.
	link storeLink
	// cascaded is the number of standbys that do not stream from the primary.
	cascaded int
	// witnesses are the nodes without PostgreSQL.
	witnesses []string
	// route is how applications connect; nil if they are not measured.
	route route
	// blocks are the additional blocks of ram's spec.
	blocks string
	// absent are the nodes that ram's spec does not have yet.
	absent []string
	// copies are the databases that createCopies has created.
	copies []string
	// changes counts the calls of changePages.
	changes int
	// backedUpAt is the walPosition after the backup of prepareRecovery, or zero.
	backedUpAt float64
	// hot is set by prepareHotSet, and cleared by the rows that change the caches.
	hot hotSet
}

// parameters are the settings that are chosen for the comparison. Patroni creates the slot of an old primary only after
// the promotion, so wal_keep_size must cover the WAL that the old primary needs to rejoin. The limits of
// pg_wal are PostgreSQL's defaults, which ram has, but which initdb lowers for small segments.
var parameters = map[string]string{
	"shared_buffers": "1GB", "wal_keep_size": "1GB", "max_wal_size": "1GB", "min_wal_size": "80MB",
}

// initdbOptions are the options of ram's initdb that affect performance.
var initdbOptions = []string{"data-checksums", "wal-segsize=4", "encoding=UTF8", "locale=C.UTF-8"}

// serverSettings returns the settings of every server: parameters, and those that ram adds.
func serverSettings(parameters map[string]string) map[string]string {
	settings := pgconf.SettingsFor(&spec.Cluster{}, spec.Node{Parameters: parameters})
	for _, name := range []string{pgconf.ListenSetting, pgconf.PortSetting, "cluster_name"} {
		delete(settings, name)
	}
	settings["wal_sender_timeout"] = settings["wal_receiver_timeout"] // ram's standbys request it for their connections
	return settings
}

// deploy starts a contender on new hosts, and loads pgbench's tables. All processes are killed when t ends.
func deploy(t *testing.T, c *contender, o Options) *deployment {
	create := faults.New
	if c.bridged {
		create = faults.NewBridged
	}
	d := &deployment{Cluster: create(t, cluster.Spec{Nodes: c.nodes}, faults.Defaults), contender: c, options: o}
	var err error
	d.setup.Machine, err = describeMachine()
	d.must(err)
	if c.deploy == nil {
		return d
	}
	d.parameters = maps.Clone(parameters)
	maps.Copy(d.parameters, c.overrides)
	if c.busy {
		d.parameters = faults.BusyParameters()
		d.MountVolumes()
	}
	if c.earlier {
		d.UsePrograms(o.Earlier)
	}
	t.Cleanup(func() { d.KillTree(c.nodes...) })
	d.UseSuperuser(cluster.Credentials{User: pg.Superuser, Password: c.deploy(d)})
	d.checkSettings()

	scale := o.Scale
	switch {
	case c.archives:
		scale = o.BackupScale
	case c.busy:
		scale = o.BusyScale
	}
	d.setup.Data = fmt.Sprintf("scale %d (about %d MB)", scale, 15*scale)
	switch {
	case c.load != nil:
		c.load(d)
	case c.accounts != "":
		d.SetTimeout(d.dataTimeout())
		d.Pgbench("--initialize", "--quiet")
		d.createCopies(2*c.gigabytes, c.accounts)
		d.setup.Data = fmt.Sprintf("%d GB", c.gigabytes)
	case c.gigabytes > 0:
		d.loadRealisticData(c.gigabytes)
		d.setup.Data = fmt.Sprintf("%d GB, with text that compresses 3.6 times", c.gigabytes)
	default:
		d.Pgbench("--initialize", "--quiet", "--scale", strconv.Itoa(scale))
	}
	if !c.archives {
		d.setup.Data += fmt.Sprintf(", `DURATION=%s`", o.Duration)
	}
	if c.port != 0 {
		d.setup.Data += fmt.Sprintf(", `LASTING=%s`", o.Lasting)
	}
	d.noteVersion("PostgreSQL", d.program("postgres"), "--version")
	return d
}

// checkSettings fails the test unless every server has the settings that the report states.
func (d *deployment) checkSettings() {
	want := serverSettings(d.parameters)
	delete(want, "wal_sender_timeout") // with ram, only the standbys' connections have it
	maps.Copy(want, map[string]string{
		"fsync": "on", "synchronous_commit": "on", "full_page_writes": "on", "ssl": "off", "data_checksums": "on",
		"wal_segment_size": "4MB",
	})
	for _, node := range d.dataNodes() {
		session := d.Session(node)
		for name, value := range want {
			got := session.Query("SELECT current_setting($1)", name)[0]
			setting, known := pg.LookupSetting(name, pgtest.Major(d.T()))
			if same := got == value || known && setting.Equal(got, value); !same {
				d.T().Fatalf("node %s has %s = %s, want %s for all contenders", node, name, got, value)
			}
		}
		session.Close()
	}
}

// program returns the path of one of PostgreSQL's programs.
func (d *deployment) program(name string) string {
	path, err := cluster.Program(name)
	d.must(err)
	return path
}

// home returns a directory on a node's host that belongs to PostgreSQL's user. It is for the files of the peers.
func (d *deployment) home(node string) string {
	if _, err := os.Stat(d.Home(node)); err != nil {
		d.CreateHomes(node)
	}
	return d.Home(node)
}

// writeFile writes a file in a node's home, and returns its path.
func (d *deployment) writeFile(node, name, text string) string {
	path := filepath.Join(d.home(node), name)
	d.must(os.WriteFile(path, []byte(text), 0o644))
	return path
}

// peerPassword is the password of all roles on the servers of the peers.
const peerPassword = "compare"

// command returns a command that runs as PostgreSQL's user in a node's home.
func (d *deployment) command(node, program string, args ...string) *exec.Cmd {
	cmd := benchmark.CommandAsPostgres(d.T(), program, args...)
	cmd.Dir = d.home(node)
	cmd.Env = cluster.Environment("HOME="+cmd.Dir, "LC_ALL=C.UTF-8")
	return cmd
}

// run runs a program that must succeed on a node's host, as PostgreSQL's user.
func (d *deployment) run(node, program string, args ...string) {
	d.T().Helper()
	cmd := d.command(node, program, args...)
	cmd.Env = append(cmd.Env, "PGPASSWORD="+peerPassword)
	if r := d.Run(node, cmd); r.Code != 0 {
		d.T().Fatalf("%s on node %s: %s", cmd, node, r)
	}
}

// startDaemon starts a command on a node's host. Its output is appended to a log in the node's directory.
func (d *deployment) startDaemon(node string, cmd *exec.Cmd) {
	path := filepath.Join(d.Dir(node), filepath.Base(cmd.Path)+".log")
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	d.must(err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr.Setpgid = log, log, true
	d.must(d.HostOf(node).Start(cmd))
	go func() { _ = cmd.Wait() }()
}

func (d *deployment) must(err error) {
	d.T().Helper()
	if err != nil {
		d.T().Fatal(err)
	}
}
