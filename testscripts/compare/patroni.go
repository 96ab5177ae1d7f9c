package compare

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// patroniTiming is the settings of Patroni that determine its outages, in seconds.
//
// See https://patroni.readthedocs.io/en/latest/dynamic_configuration.html.
type patroniTiming struct{ ttl, loopWait, retryTimeout, primaryStartTimeout int }

// patroni is Patroni as a manager. Each host has a member of etcd, as each host of ram has a member of its Raft group.
// cluster.Patroni is no substitute: its only etcd does not call fsync, and its timing is chosen for tests.
type patroni struct {
	*deployment
	timing patroniTiming
	http   *http.Client
}

func (timing patroniTiming) deploy(d *deployment) string {
	transport := &http.Transport{DialContext: d.Client.Dial, DisableKeepAlives: true}
	p := patroni{d, timing, &http.Client{Transport: transport, Timeout: 2 * time.Second}}
	d.manager = p
	d.noteVersion("Patroni", "patroni", "--version")
	d.noteVersion("etcd", "etcd", "--version")
	for _, node := range d.Nodes() {
		p.startEtcd(node)
	}
	// A member that finds no leader waits for a whole cycle, so the standbys start after the primary.
	first := d.Nodes()[0]
	p.startPatroni(first)
	d.Until("Patroni has a primary", func() bool { return p.healthy(first, "/primary") })
	for _, node := range d.Others(first) {
		p.startPatroni(node)
	}
	p.awaitReady()
	return peerPassword
}

func (p patroni) start(node string) {
	p.startEtcd(node)
	p.startPatroni(node)
}

func (p patroni) startEtcd(node string) {
	var members []string
	for _, member := range p.Nodes() {
		members = append(members, member+"=http://"+p.Host(member)+":2380")
	}
	client, peer := "http://"+p.Host(node)+":2379", "http://"+p.Host(node)+":2380"
	cmd := p.command(node, "etcd", "--name", node, "--data-dir", filepath.Join(p.home(node), "etcd"),
		"--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(members, ","))
	cmd.Env = append(cmd.Env, "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH)
	p.startDaemon(node, cmd)
}

const patroniFile = "patroni.yml"

func (p patroni) startPatroni(node string) {
	p.startDaemon(node, p.command(node, "patroni", p.writeFile(node, patroniFile, p.config(node))))
}

// config returns a member's configuration as JSON, which is valid YAML.
func (p patroni) config(node string) string {
	type object = map[string]any
	var etcd []string
	for _, member := range p.Nodes() {
		etcd = append(etcd, p.Host(member)+":2379")
	}
	var initdb []any
	for _, option := range initdbOptions {
		if name, value, ok := strings.Cut(option, "="); ok {
			initdb = append(initdb, object{name: value})
		} else {
			initdb = append(initdb, option)
		}
	}
	api, server := p.Host(node)+":8008", p.Host(node)+":5432"
	text, err := json.Marshal(object{
		"scope": cluster.Name, "name": node,
		"restapi":  object{"listen": api, "connect_address": api},
		"etcd3":    object{"hosts": etcd},
		"watchdog": object{"mode": "off"}, // it would reset the whole machine
		"bootstrap": object{"initdb": initdb, "dcs": object{
			"ttl": p.timing.ttl, "loop_wait": p.timing.loopWait, "retry_timeout": p.timing.retryTimeout,
			"primary_start_timeout": p.timing.primaryStartTimeout,
			"synchronous_mode":      true, "synchronous_mode_strict": true,
			"postgresql": object{
				"use_pg_rewind": true, "remove_data_directory_on_rewind_failure": true, "parameters": serverSettings(p.parameters),
			},
		}},
		"postgresql": object{
			"listen": "0.0.0.0:5432", "connect_address": server,
			"data_dir": p.DataDir(node), "bin_dir": filepath.Dir(p.program("postgres")),
			"pgpass": filepath.Join(p.home(node), "pgpass"), "pg_hba": peerHBA,
			"parameters": object{"unix_socket_directories": p.home(node)},
			"basebackup": object{"checkpoint": "fast"},
			"authentication": object{
				"superuser":   object{"username": "postgres", "password": peerPassword},
				"replication": object{"username": "replicator", "password": peerPassword},
			},
		},
	})
	p.must(err)
	return string(text)
}

// patroniMember is a member in the response to GET /cluster, which shows the contents of etcd.
type patroniMember struct{ Name, Role, State string }

// members returns the running members, as seen by a node. It returns nil if the request fails.
func (p patroni) members(node string) []patroniMember {
	response, err := p.http.Get("http://" + p.Host(node) + ":8008/cluster")
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	var body struct{ Members []patroniMember }
	if json.NewDecoder(response.Body).Decode(&body) != nil {
		return nil
	}
	return slices.DeleteFunc(body.Members, func(m patroniMember) bool { return m.State != "running" && m.State != "streaming" })
}

// healthy reports whether a health check of a node succeeds.
func (p patroni) healthy(node, path string) bool {
	response, err := p.http.Get("http://" + p.Host(node) + ":8008" + path)
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// awaitReady waits until all members run and one is the synchronous standby, without which there is no failover.
func (p patroni) awaitReady() {
	p.Until("all members of Patroni are running, and one is the synchronous standby", func() bool {
		time.Sleep(200 * time.Millisecond) // each request makes Patroni read from etcd
		members := p.members(p.Nodes()[0])
		var roles []string
		for _, m := range members {
			roles = append(roles, m.Role)
		}
		slices.Sort(roles)
		return slices.Equal(roles, []string{"leader", "replica", "sync_standby"})
	})
}

func (p patroni) cycle() time.Duration { return time.Duration(p.timing.loopWait) * time.Second }

func (patroni) voter() string { return "etcd --name" }

func (p patroni) clones() (count int) {
	for _, node := range p.Nodes() {
		log, err := os.ReadFile(filepath.Join(p.Dir(node), "patroni.log"))
		p.must(err)
		count += strings.Count(string(log), "replica has been created using")
	}
	return count
}

// switchOver lets Patroni choose the candidate, which is the synchronous standby.
func (p patroni) switchOver(primary string) {
	p.run(primary, "patronictl", "--config-file", filepath.Join(p.home(primary), patroniFile),
		"switchover", "--leader", primary, "--force", cluster.Name)
}
