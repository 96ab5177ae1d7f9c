package membership

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// patroniConfig configures a node with Patroni's default timings. Its arguments are the API and PostgreSQL ports, the
// node name, the data and binary directories, and etcd's addresses.
const patroniConfig = `
scope: bench
name: %[3]s
restapi: {listen: "127.0.0.1:%[1]d", connect_address: "127.0.0.1:%[1]d"}
etcd3: {hosts: "%[6]s"}
bootstrap:
  dcs: {postgresql: {parameters: {shared_buffers: 16MB}}}
  initdb: [{encoding: UTF8}, data-checksums]
  pg_hba: ["host replication replicator 127.0.0.1/32 md5", "host all all 127.0.0.1/32 md5"]
postgresql:
  listen: "127.0.0.1:%[2]d"
  connect_address: "127.0.0.1:%[2]d"
  data_dir: %[4]s
  pgpass: %[4]s.pass
  bin_dir: %[5]s
  parameters: {unix_socket_directories: ""}
  authentication: {replication: {username: replicator, password: bench}, superuser: {username: postgres, password: bench}}
`

// startPatroni starts a three-node cluster with Patroni and etcd on each node, and returns the PIDs of those processes.
// They are stopped when the benchmark ends. It returns nil unless both programs are installed (Debian packages patroni
// and etcd-server).
func startPatroni(b *testing.B) (pids []int) {
	b.Helper()
	etcd, noEtcd := exec.LookPath("etcd")
	patroni, noPatroni := exec.LookPath("patroni")
	if noEtcd != nil || noPatroni != nil {
		b.Log("Patroni is not measured, because it or etcd is not installed")
		return nil
	}
	h := cluster.NewManualServer(b)
	start := func(name, program string, args ...string) {
		log, err := os.Create(filepath.Join(h.Dir, name+".log"))
		if err != nil {
			b.Fatal(err)
		}
		defer log.Close()
		cmd := exec.Command(program, args...)
		cmd.SysProcAttr, cmd.Dir, cmd.Stdout, cmd.Stderr = h.Attr, h.Dir, log, log
		if err := cmd.Start(); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { // Patroni stops its PostgreSQL
			_ = cmd.Process.Signal(syscall.SIGTERM)
			_ = cmd.Wait()
		})
		pids = append(pids, cmd.Process.Pid)
	}
	ports := cluster.FreePorts(b, 12)
	var clients, peers string
	for i := range 3 {
		clients += fmt.Sprintf("127.0.0.1:%d,", ports[4*i])
		peers += fmt.Sprintf("e%d=http://127.0.0.1:%d,", i, ports[4*i+1])
	}
	clients, peers = clients[:len(clients)-1], peers[:len(peers)-1]
	for i := range 3 {
		client, peer := fmt.Sprintf("http://127.0.0.1:%d", ports[4*i]), fmt.Sprintf("http://127.0.0.1:%d", ports[4*i+1])
		name := fmt.Sprintf("e%d", i)
		start(name, etcd, "--name", name, "--data-dir", filepath.Join(h.Dir, name), "--initial-cluster", peers,
			"--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer)
	}
	for i := range 3 {
		name := fmt.Sprintf("p%d", i)
		file := filepath.Join(h.Dir, name+".yml")
		text := fmt.Sprintf(patroniConfig, ports[4*i+2], ports[4*i+3], name, filepath.Join(h.Dir, name), h.Bin, clients)
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			b.Fatal(err)
		}
		start(name, patroni, file)
	}
	for begun := time.Now(); patroniRunning(ports[2]) < 3; time.Sleep(100 * time.Millisecond) {
		if time.Since(begun) > cluster.Timeout {
			text, _ := os.ReadFile(filepath.Join(h.Dir, "p0.log"))
			b.Fatalf("Patroni did not start three members:\n%s", text)
		}
	}
	return pids
}

var patroniState = regexp.MustCompile(`"state": "(running|streaming)"`)

// patroniRunning returns the number of running members, according to one of them.
func patroniRunning(port int) int {
	r, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/cluster", port))
	if err != nil {
		return 0
	}
	defer r.Body.Close()
	text, _ := io.ReadAll(r.Body)
	return len(patroniState.FindAll(text, -1))
}
