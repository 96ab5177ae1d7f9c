package cluster

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Patroni is a Patroni cluster with a dedicated etcd, running on the hosts of a test without ram.
type Patroni struct {
	c      *Cluster
	etcd   string // host:port
	dir    string
	leader string // the initial leader
	// processes holds the Patroni process of each node.
	processes map[string]*exec.Cmd
}

// patroniConfig is the configuration of one member. Its arguments are the name, the host, etcd's address, and the data,
// binary, working and socket directories.
const patroniConfig = `scope: test
name: %[1]s
restapi: {listen: "%[2]s:8008", connect_address: "%[2]s:8008"}
etcd3: {hosts: "%[3]s"}
bootstrap:
  dcs:
    ttl: 60
    loop_wait: 2
    retry_timeout: 20
    synchronous_mode: true
    postgresql:
      parameters: {shared_buffers: 16MB, wal_buffers: 256kB, work_mem: 7MB}
  initdb: [{encoding: UTF8}, {locale: C}, no-sync]
postgresql:
  listen: "%[2]s:5432"
  connect_address: "%[2]s:5432"
  data_dir: %[4]s
  bin_dir: %[5]s
  pgpass: %[6]s/pgpass-%[1]s
  parameters: {unix_socket_directories: %[7]s}
  pg_hba:
  - local all all trust
  - host all all 127.0.0.0/8 trust
  - host replication all 127.0.0.0/8 trust
  authentication: {replication: {username: replicator, password: replicator}, superuser: {username: postgres, password: postgres}}
`

// NeedPrograms skips a test with -short, or if one of the programs is not on PATH. "make test-integration" installs the
// programs, and fails if a test is skipped.
func NeedPrograms(t testing.TB, programs ...string) {
	t.Helper()
	skipIfShort(t)
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s: run .ci/install/prerequisites.sh --integration as root", program)
		}
	}
}

// NeedRoot skips a test with -short, or unless it runs as root.
func NeedRoot(t testing.TB) {
	t.Helper()
	skipIfShort(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

// StartPatroni creates a Patroni cluster whose leader is the first node.
func (c *Cluster) StartPatroni(nodes ...string) *Patroni {
	c.t.Helper()
	NeedPrograms(c.t, "etcd", "patroni", "patronictl", "haproxy")
	p := &Patroni{
		c: c, etcd: c.Host("etcd") + ":2379", dir: filepath.Join(c.dir, "patroni"), leader: nodes[0],
		processes: map[string]*exec.Cmd{},
	}
	p.makeDir(p.dir)
	client, peer := "http://"+p.etcd, "http://"+c.Host("etcd")+":2380"
	p.start("etcd", "etcd", "--data-dir", filepath.Join(p.dir, "etcd"), "--listen-client-urls", client,
		"--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer, "--unsafe-no-fsync")
	for i, node := range nodes {
		p.startMember(node)
		path := "/replica"
		if i == 0 {
			path = "/primary"
		}
		c.Until("Patroni member "+node+" is running", func() bool { return p.Healthy(node, path) })
	}
	c.createApp(nodes[0])
	return p
}

func (p *Patroni) startMember(node string) {
	p.c.t.Helper()
	socket := filepath.Join(p.c.Dir(node), "outside")
	p.c.must(os.MkdirAll(p.c.StateDir(node), 0o755))
	p.makeDir(socket)
	p.makeDir(p.c.DataDir(node))
	text := fmt.Sprintf(patroniConfig, node, p.c.Host(node), p.etcd, p.c.DataDir(node),
		filepath.Dir(p.c.program("postgres")), p.dir, socket)
	p.c.must(os.WriteFile(p.File(node), []byte(text), 0o644))
	p.processes[node] = p.start(node, "patroni", p.File(node))
}

// proxyConfig is the HAProxy configuration from Patroni's documentation. Its arguments are the path of its
// control socket and the bind address.
const proxyConfig = `global
  maxconn 100
  stats socket %s level admin
defaults
  mode tcp
  retries 2
  timeout client 30m
  timeout connect 4s
  timeout server 30m
  timeout check 5s
listen primary
  bind %s
  option httpchk GET /primary
  http-check expect status 200
  default-server inter 3s fall 3 rise 2 on-marked-down shutdown-sessions
`

// StartProxy starts an HAProxy that routes clients to the primary, using health checks on Patroni's port. It returns
// the proxy's host and port.
func (p *Patroni) StartProxy(nodes ...string) (host, port string) {
	p.c.t.Helper()
	host, port = p.c.Host("proxy"), "5000"
	text := fmt.Sprintf(proxyConfig, p.proxySocket(), host+":"+port)
	for _, node := range nodes {
		text += fmt.Sprintf("  server %s %s:5432 check port 8008\n", node, p.c.Host(node))
	}
	file := filepath.Join(p.dir, "haproxy.cfg")
	p.c.must(os.WriteFile(file, []byte(text), 0o644))
	p.start("haproxy", "haproxy", "-db", "-f", file)
	p.c.Until("HAProxy has detected the standbys", func() bool {
		log, _ := os.ReadFile(p.log("haproxy"))
		return strings.Count(string(log), "is DOWN") == len(nodes)-1
	})
	return host, port
}

func (p *Patroni) proxySocket() string { return filepath.Join(p.dir, "haproxy.sock") }

// ControlProxy sends HAProxy a command that has no output.
func (p *Patroni) ControlProxy(command string) {
	p.c.t.Helper()
	conn, err := net.Dial("unix", p.proxySocket())
	p.c.must(err)
	defer conn.Close()
	_, err = fmt.Fprintln(conn, command)
	p.c.must(err)
	if response, err := io.ReadAll(conn); err != nil || strings.TrimSpace(string(response)) != "" {
		p.c.t.Fatalf("%s: %s, error %v", command, response, err)
	}
}

// File returns the path of a member's configuration file.
func (p *Patroni) File(node string) string { return filepath.Join(p.dir, node+".yml") }

// makeDir creates a directory owned by the PostgreSQL system user.
func (p *Patroni) makeDir(path string) {
	p.c.t.Helper()
	p.c.must(errors.Join(os.MkdirAll(path, 0o700), os.Chmod(path, 0o700)))
	p.c.chownToPostgres(path)
}

// start starts a process as the PostgreSQL system user. It is killed when the test ends.
func (p *Patroni) start(name, program string, args ...string) *exec.Cmd {
	p.c.t.Helper()
	log, err := os.Create(p.log(name))
	p.c.must(err)
	defer log.Close()
	cmd, home := exec.Command(program, args...), filepath.Join(p.dir, "home-"+name)
	p.makeDir(home)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = p.dir, append(Environment(), "HOME="+home,
		"ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH), log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.c.postgresUser().Credential(), Setpgid: true}
	testenv.Start(p.c.t, cmd)
	p.c.t.Cleanup(func() {
		if p.c.t.Failed() || os.Getenv("RAM_TEST_KEEP") != "" {
			p.c.t.Logf("%s:\n%s", name, Tail(p.log(name), 60))
		}
	})
	return cmd
}

func (p *Patroni) log(name string) string { return filepath.Join(p.dir, name+".log") }

// Healthy reports whether a health check on Patroni's port of a node succeeds.
func (p *Patroni) Healthy(node, path string) bool {
	code, _ := p.check(node, path)
	return code == http.StatusOK
}

// check returns the HTTP status of a path on Patroni's port.
func (p *Patroni) check(node, path string) (int, error) {
	response, err := p.c.http.Get("http://" + p.c.Host(node) + ":8008" + path)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode, nil
}

// Ctl runs patronictl and returns its output.
func (p *Patroni) Ctl(node string, args ...string) string {
	p.c.t.Helper()
	return p.c.output(p.command(node, args...))
}

// command returns a command that runs patronictl with a node's configuration.
func (p *Patroni) command(node string, args ...string) *exec.Cmd {
	cmd := exec.Command("patronictl", append([]string{"-c", p.File(node)}, args...)...)
	cmd.Env = append(Environment(), "LC_ALL=C.UTF-8", "HOME="+p.dir)
	return cmd
}

// SwitchOver requests a switchover until another member is the primary. Patroni rejects the request while it changes the
// synchronous standby. Its response does not show the result, because it stops waiting for it after 20 s.
func (p *Patroni) SwitchOver(from string) {
	p.c.t.Helper()
	p.c.Until("Patroni has switched over", func() bool {
		out, err := p.command(from, "switchover", "--force", "--leader", from, Name).CombinedOutput()
		p.c.t.Logf("patronictl switchover: %v\n%s", err, out)
		for node := range p.processes {
			if node != from && p.Healthy(node, "/primary") {
				return true
			}
		}
		return false
	})
}

// Pause pauses Patroni and waits until every member is paused, because "patronictl pause --wait" gives up after 3 s.
func (p *Patroni) Pause(node string) {
	p.c.t.Helper()
	p.Ctl(node, "pause", "--wait", "test")
	for name := range p.processes {
		p.c.Until("the Patroni of node "+name+" is paused", func() bool {
			text, _ := os.ReadFile(filepath.Join(p.c.DataDir(name), "patroni.dynamic.json"))
			return strings.Contains(string(text), `"pause": true`)
		})
	}
}

// Runs reports whether a node's Patroni is running.
func (p *Patroni) Runs(node string) bool {
	return syscall.Kill(p.processes[node].Process.Pid, 0) == nil
}

// PID returns the process ID of a node's Patroni.
func (p *Patroni) PID(node string) int { return p.processes[node].Process.Pid }

// printedCommand matches a host and a command in the output of "ramctrl spec release --to patroni".
var printedCommand = regexp.MustCompile(`(?m)^   on (\S+):  (.+)$`)

// RunReleaseCommands hands the servers to Patroni by running the commands that ramctrl printed, in order. It emulates
// Debian's service without systemd, and substitutes each node's file for /etc/patroni/config.yml.
func (p *Patroni) RunReleaseCommands(printed string) {
	p.c.t.Helper()
	for _, found := range printedCommand.FindAllStringSubmatch(printed, -1) {
		node, command := found[1], strings.ReplaceAll(found[2], "/etc/patroni/config.yml", p.File(found[1]))
		if command == "systemctl disable --now ramd@"+Name+" && systemctl unmask patroni && systemctl enable --now patroni" {
			p.c.Stop(node)
			p.processes[node] = p.start(node, "patroni", p.File(node))
			continue
		}
		run := func() string {
			cmd := exec.Command("sh", "-c", command)
			cmd.Env = append(Environment(), "LC_ALL=C.UTF-8", "HOME="+p.dir)
			cmd.Stdin = strings.NewReader(Name + "\nYes I am aware\n" + p.leader + "\n") // the old leader's key persists for a minute
			return p.c.output(cmd)
		}
		switch out := run(); {
		case strings.HasPrefix(command, "mv "):
			text, err := os.ReadFile(p.File(node))
			p.c.must(err)
			text = []byte(strings.NewReplacer("hosts: ETCD", "hosts: "+p.etcd, "loop_wait: 10", "loop_wait: 2").Replace(string(text)))
			p.c.must(os.WriteFile(p.File(node), text, 0o600))
		case strings.HasSuffix(command, " list"):
			p.c.Until("Patroni lists every member and a synchronous standby, and is paused", func() bool {
				out = run()
				return strings.Contains(out, "Maintenance mode: on") && strings.Contains(out, "Sync Standby") &&
					strings.Count(out, "running")+strings.Count(out, "streaming") == len(p.processes)
			})
			p.c.t.Log(out)
		}
	}
}
