package compare

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

// pgBackRestTool is pgBackRest as a backup tool, on a server without a manager.
type pgBackRestTool struct {
	*deployment
	configFile string
}

// pgBackRestConfig is the configuration file. Its arguments are the home directory, the data directory, additional
// options, and the numbers of processes for backups and restores.
const pgBackRestConfig = `[global]
repo1-path=%[1]s/repository
repo1-retention-full=99
repo1-bundle=y
%[3]s
lock-path=%[1]s
log-path=%[1]s
compress-type=zst
compress-level=1
start-fast=y

[global:backup]
process-max=%[4]d

[global:restore]
process-max=%[5]d

[main]
pg1-path=%[2]s
pg1-socket-path=%[1]s
pg1-user=postgres
`

func deployPgBackRest(d *deployment) string { return deployPgBackRestWith(d, "") }

// asynchronous returns the options for asynchronous archiving and fetching with a number of processes.
func (d *deployment) asynchronous(processes int) string {
	return fmt.Sprintf("archive-async=y\nspool-path=%s/spool\nprocess-max=%d\n", d.home(backupNode), processes)
}

func deployPgBackRestRecovery(d *deployment) string {
	return deployPgBackRestWith(d, d.asynchronous(runtime.GOMAXPROCS(0)))
}

// pgBackRestS3 has the port, the CA file, the bucket and the credentials as its arguments.
const pgBackRestS3 = `repo1-type=s3
repo1-s3-endpoint=127.0.0.1
repo1-s3-uri-style=path
repo1-s3-region=us-east-1
repo1-storage-port=%s
repo1-storage-ca-file=%s
repo1-s3-bucket=%s
repo1-s3-key=%s
repo1-s3-key-secret=%s
`

func deployPgBackRestRemote(d *deployment) string {
	return deployPgBackRestWith(d, d.pgBackRestStore(storeLatency))
}

// pgBackRestStore starts a distant store, and returns the options for it.
func (d *deployment) pgBackRestStore(latency time.Duration) string {
	store, caFile := d.startDistantStore(latency)
	port := strings.TrimPrefix(store.Endpoint, "https://127.0.0.1:")
	options := fmt.Sprintf(pgBackRestS3, port, caFile, s3server.Bucket, s3server.AccessKey, s3server.SecretKey)
	return options + d.asynchronous(8)
}

// deployPgBackRestWith adds lines to the section [global] of pgBackRestConfig.
func deployPgBackRestWith(d *deployment, options string) string {
	var major, minor int
	_, err := fmt.Sscanf(d.noteVersion("pgBackRest", "pgbackrest", "version"), "%d.%d", &major, &minor)
	d.must(err)
	if major > 2 || minor >= 46 {
		options += "repo1-block=y"
	}
	home := d.home(backupNode)
	p := pgBackRestTool{d, d.writeFile(backupNode, "pgbackrest.conf", fmt.Sprintf(pgBackRestConfig,
		home, d.DataDir(backupNode), options, backup.DefaultWorkers(), backup.Transfers(0)))}
	d.backups = p
	program, err := exec.LookPath("pgbackrest") // the server may have another PATH
	d.must(err)
	d.initdb(backupNode, map[string]string{
		"archive_mode": "on", "archive_timeout": "60s", // the timeout that ram sets
		"archive_command": program + " --config=" + p.configFile + " --stanza=main archive-push %p",
	})
	d.startServer(backupNode)
	p.pgBackRest("stanza-create")
	return peerPassword
}

func (p pgBackRestTool) pgBackRest(args ...string) {
	program, err := exec.LookPath("pgbackrest") // a restore writes this path to restore_command
	p.must(err)
	p.run(backupNode, program, append([]string{"--config=" + p.configFile, "--stanza=main"}, args...)...)
}

func (p pgBackRestTool) repository() string { return filepath.Join(p.home(backupNode), "repository") }

func (p pgBackRestTool) backUp(e extent) {
	if e == full {
		p.pgBackRest("backup", "--type=full")
	} else {
		p.pgBackRest("backup", "--type=incr")
	}
}

// restore renames the old data directory for a full restore, as ram does.
func (p pgBackRestTool) restore(e extent) {
	args := []string{"restore", "--type=immediate", "--target-action=promote"}
	if e == full {
		p.setAside()
	} else {
		p.pgCtl(backupNode, "stop", "--mode=fast")
		args = append(args, "--delta")
	}
	p.pgBackRest(args...)
	p.startServer(backupNode)
}

func (p pgBackRestTool) recoverLatest() {
	p.setAside()
	p.rebuild()
}

func (pgBackRestTool) rehearse() sample { return nil }

func (p pgBackRestTool) destroy() { p.destroyServer() }

func (p pgBackRestTool) rebuild() {
	p.pgBackRest("restore")
	p.startServer(backupNode)
}

func (p pgBackRestTool) tidy() { p.must(os.RemoveAll(p.oldDataDir())) }
