package compare

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

// ramCluster is ram as a manager and as a backup tool.
type ramCluster struct{ *deployment }

func deployRam(d *deployment) string {
	d.manager = ramCluster{d}
	return ramCluster{d}.form("")
}

func deployRamBackup(d *deployment) string {
	r := ramCluster{d}
	d.backups = r
	return r.form(r.createArchive())
}

// createArchive creates the directory of a repository, and returns the blocks that archive WAL to it.
func (r ramCluster) createArchive() string {
	r.must(os.MkdirAll(r.repository(), 0o700))
	return archiveBlocks("file://" + r.repository())
}

func archiveBlocks(url string) string {
	return fmt.Sprintf("repository \"main\" {\nurl = %q\n}\narchive {\nrepository = \"main\"\n}\n", url)
}

func deployRamRemote(d *deployment) string {
	r := ramCluster{d}
	d.backups = r
	return r.form(archiveBlocks(d.ramStore(storeLatency)))
}

// ramStore starts a distant store, gives ramd its credentials, and returns the URL of a repository.
func (d *deployment) ramStore(latency time.Duration) string {
	store, caFile := d.startDistantStore(latency)
	for name, value := range s3server.Env() {
		d.Setenv(name, value)
	}
	d.Setenv("AWS_CA_BUNDLE", caFile)
	return store.URL("main")
}

// spec returns the cluster's spec with additional blocks.
func (r ramCluster) spec(blocks string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster %q {\npostgres {\nversion = %d\nbin_dir = %q\ntls = \"off\"\nhba = [%q]\nparameters = {\n",
		cluster.Name, pgtest.Major(r.T()), filepath.Dir(r.program("postgres")), clientHBA)
	for _, name := range slices.Sorted(maps.Keys(r.parameters)) {
		fmt.Fprintf(&b, "%s = %q\n", name, r.parameters[name])
	}
	b.WriteString("}\n}\n")
	for _, node := range r.Others(r.absent...) {
		fmt.Fprintf(&b, "node %q {\nhost = %q\n%s\n}\n", node, r.Host(node), r.nodeLines[node])
	}
	if r.contender.busy {
		b.WriteString("database \"postgres\" {\nextension \"pg_prewarm\" {}\n}\n")
	}
	return b.String() + blocks + "}\n"
}

// form creates the cluster with additional blocks in its spec, and returns the superuser's password.
func (r ramCluster) form(blocks string) string {
	r.blocks = blocks
	r.SetSpec(r.spec(blocks))
	r.Start(r.Others(r.absent...)...)
	r.Apply("")
	r.AwaitConverged()
	version, _, _ := strings.Cut(r.CtlOK("version"), "\n")
	r.noteProduct("ram " + strings.Fields(version)[1])
	role, err := r.Credentials()
	r.must(err)
	return role.Password
}

func (r ramCluster) awaitReady() { r.AwaitConverged() }

// cycle returns the default of failover.detect.
func (ramCluster) cycle() time.Duration { return time.Second }

func (ramCluster) voter() string { return "ramd start" }

func (r ramCluster) start(node string) { r.Start(node) }

func (r ramCluster) switchOver(string) { r.CtlOK("switchover", "--auto-approve") }

func (r ramCluster) clones() (count int) {
	for _, node := range r.Nodes() {
		count += len(cluster.ActionPattern("clone").FindAllString(r.Log(node), -1))
	}
	return count
}

func (r ramCluster) repository() string { return filepath.Join(r.Dir(backupNode), "repository") }

func (r ramCluster) backUp(e extent) { r.ctl(e, "backup", "create") }

func (r ramCluster) restore(e extent) {
	r.ctl(e, "backup", "restore", "--backup", "latest", "--to-backup-end", "--auto-approve")
}

func (r ramCluster) recoverLatest() { r.ctl(full, "backup", "restore", "--auto-approve") }

func (r ramCluster) rehearse() sample {
	timed := func(args ...string) float64 {
		begun := time.Now()
		r.ctl(delta, args...)
		return time.Since(begun).Seconds()
	}
	measured := sample{verifyMetric: timed("backup", "verify")}
	measured[estimateMetric] = r.AwaitConverged().Backups.RecoveryTime.Seconds()
	measured[extractMetric] = timed("backup", "extract", "--table", "pgbench_branches", "--as", "extracted", "--auto-approve")
	r.Exec(backupNode, "DROP TABLE extracted")
	return measured
}

func (r ramCluster) destroy() {
	r.KillTree(backupNode)
	r.must(errors.Join(os.RemoveAll(r.DataDir(backupNode)), os.RemoveAll(r.StateDir(backupNode))))
}

func (r ramCluster) rebuild() {
	r.SetSpec(r.spec(r.blocks + "bootstrap {\nrestore {\nrepository = \"main\"\n}\n}\n"))
	r.Start(backupNode)
	r.AwaitToken(backupNode)
	r.Apply("", "--detach")
}

// tidy waits until ramd has no work left.
func (r ramCluster) tidy() { r.AwaitConverged() }

// ctl runs ramctrl without a time limit, because its duration depends on the amount of data.
func (r ramCluster) ctl(e extent, args ...string) {
	if e == full {
		args = append(args, "--full")
	}
	if result := r.CtlFor(0, args...); result.Code != 0 {
		r.T().Fatalf("ramctrl %q: %s\n%s", args, result, r.Dump())
	}
}
