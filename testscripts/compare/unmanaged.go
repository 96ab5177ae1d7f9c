package compare

import (
	"fmt"
	"maps"
	"path/filepath"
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
