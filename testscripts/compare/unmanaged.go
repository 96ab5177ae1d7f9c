package compare

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// clientHBA is the line of pg_hba.conf for the clients of every contender.
const clientHBA = "host all all samenet scram-sha-256"

// peerHBA is the pg_hba.conf of the peers.
var peerHBA = []string{"local all all trust", clientHBA, "host replication all samenet scram-sha-256"}

// deployUnmanaged starts a primary and standbys that replicate as ram's do.
func deployUnmanaged(d *deployment) string {
	primary, standbys := d.Nodes()[0], d.Nodes()[1:]
	d.initdb(primary, map[string]string{"synchronous_standby_names": "ANY 1 (" + strings.Join(standbys, ", ") + ")"})
	d.startServer(primary)
	for _, node := range standbys {
		d.CreateHomes(node)
		d.run(node, d.program("pg_basebackup"), "--pgdata", d.DataDir(node), "--checkpoint=fast", "--write-recovery-conf",
			"--create-slot", "--slot", node, "--dbname", "user=postgres host="+d.Host(primary)+" application_name="+node)
		d.startServer(node)
	}
	return peerPassword
}

// initdb creates a node's data directory, with the common settings and additional ones.
func (d *deployment) initdb(node string, additional map[string]string) {
	args := []string{"--username=postgres", "--auth=scram-sha-256", "--pwfile=" + d.writeFile(node, "password", peerPassword)}
	for _, option := range initdbOptions {
		args = append(args, "--"+option)
	}
	d.run(node, d.program("initdb"), append(args, d.DataDir(node))...)
	d.Prepend(node, "pg_hba.conf", strings.Join(peerHBA, "\n")+"\n")
	settings := serverSettings(d.parameters)
	maps.Copy(settings, additional)
	for name, value := range settings {
		d.Append(node, "postgresql.conf", fmt.Sprintf("%s = '%s'\n", name, value))
	}
}

// startServer starts PostgreSQL on a node's host, and waits until it accepts connections.
func (d *deployment) startServer(node string) {
	d.pgCtl(node, "start", "--log", filepath.Join(d.home(node), "postgresql.log"),
		"--options", "-h "+d.Host(node)+" -k "+d.home(node))
}

func (d *deployment) pgCtl(node string, args ...string) {
	d.run(node, d.program("pg_ctl"), append(args, "--wait", "--timeout=3600", "--pgdata", d.DataDir(node))...)
}

// baseBackupTool is PostgreSQL's own programs as a backup tool. It requires PostgreSQL 15 or later, for zstd.
type baseBackupTool struct{ *deployment }

func deployBaseBackup(d *deployment) string {
	b := baseBackupTool{d}
	d.backups = b
	d.run(backupNode, "mkdir", b.repository())
	d.initdb(backupNode, map[string]string{
		"archive_mode": "on", "archive_timeout": "60s", // the timeout that ram sets
		"archive_command": "cp %p " + b.repository() + "/%f", "restore_command": "cp " + b.repository() + "/%f %p",
	})
	d.startServer(backupNode)
	return peerPassword
}

func (b baseBackupTool) repository() string { return filepath.Join(b.home(backupNode), "repository") }

// backups returns the directories of the backups, oldest first.
func (b baseBackupTool) backups() []string {
	dirs, err := filepath.Glob(filepath.Join(b.repository(), "backup-*"))
	b.must(err)
	return dirs
}

// backUp always takes a full backup.
func (b baseBackupTool) backUp(extent) {
	dir := filepath.Join(b.repository(), fmt.Sprintf("backup-%03d", len(b.backups())))
	b.run(backupNode, b.program("pg_basebackup"), "--pgdata", dir, "--host", b.home(backupNode), "--username=postgres",
		"--checkpoint=fast", "--wal-method=none", "--format=tar",
		fmt.Sprint("--compress=client-zstd:level=1,workers=", runtime.GOMAXPROCS(0)))
}

// restore always restores all files.
func (b baseBackupTool) restore(extent) {
	b.setAside()
	b.extract()
	b.Append(backupNode, "postgresql.conf", "recovery_target = 'immediate'\nrecovery_target_action = 'promote'\n")
	b.startServer(backupNode)
}

func (b baseBackupTool) recoverLatest() {
	b.setAside()
	b.rebuild()
}

func (b baseBackupTool) rebuild() {
	b.extract()
	b.Append(backupNode, "postgresql.conf", "recovery_target = ''\n") // the backup may have that of an earlier restore
	b.startServer(backupNode)
}

// extract writes the newest backup to the data directory. The server flushes it when it starts.
func (b baseBackupTool) extract() {
	backups, dir := b.backups(), b.DataDir(backupNode)
	b.run(backupNode, "mkdir", "--mode=700", dir)
	b.run(backupNode, "tar", "--extract", "--directory", dir, "--file", filepath.Join(backups[len(backups)-1], "base.tar.zst"))
	b.run(backupNode, "touch", filepath.Join(dir, "recovery.signal"))
}

func (baseBackupTool) rehearse() sample { return nil }

func (b baseBackupTool) destroy() { b.destroyServer() }

func (b baseBackupTool) tidy() { b.must(os.RemoveAll(b.oldDataDir())) }

// setAside stops the server of a peer, and renames its data directory, as ram does.
func (d *deployment) setAside() {
	d.pgCtl(backupNode, "stop", "--mode=fast")
	d.must(os.Rename(d.DataDir(backupNode), d.oldDataDir()))
}

func (d *deployment) oldDataDir() string { return d.DataDir(backupNode) + ".old" }

// destroyServer kills the server of a peer, and deletes its data.
func (d *deployment) destroyServer() {
	d.pgCtl(backupNode, "stop", "--mode=immediate")
	d.must(os.RemoveAll(d.DataDir(backupNode)))
}
