package pgconf

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// PatroniPort is the port of Patroni's REST API, unless the node has a health check port.
	PatroniPort = 8008
	// PatroniStore is the placeholder for the etcd addresses in Patroni's configuration.
	PatroniStore = "ETCD"

	patroniBase = "postgresql.base.conf"
)

// PatroniHost has the host-specific inputs for releasing a server to Patroni.
type PatroniHost struct {
	DataDir, BinDir string
	// Password is the password of state.StandbyRole.
	Password string
	// Slots are the replication slots of external consumers that the spec does not declare.
	Slots []string
}

// fixedByPatroni are parameters that Patroni takes from elsewhere, or sets itself.
var fixedByPatroni = []string{ListenSetting, PortSetting, "cluster_name", "hot_standby", "wal_log_hints", SyncNamesSetting}

// sharedByPatroni lists the parameters that Patroni passes to the server even if its configuration omits them.
var sharedByPatroni = append([]string{"max_replication_slots", "track_commit_timestamp", walLevelSetting}, HotStandbyMinimums...)

// addPatroni adds Patroni's configuration to the files. Patroni replaces postgresql.conf and keeps
// postgresql.base.conf. It must be able to unset synchronous_standby_names, so that setting is written only to
// postgresql.conf.
func (f *ReleasedFiles) addPatroni(a state.Assignment, c *spec.Cluster, host ReleasedHost, settings map[string]string) {
	settings["cluster_name"] = c.Name // Patroni sets these two, and other values would need a restart or reload
	if settings["wal_keep_size"] == "" {
		settings["wal_keep_size"] = "128MB"
	}
	base := maps.Clone(settings)
	delete(base, SyncNamesSetting)
	f.Base = pg.RenderConf(releasedHeader, base)
	f.Main = "include '" + patroniBase + "'\n" + pg.RenderConf("", map[string]string{SyncNamesSetting: settings[SyncNamesSetting]})
	for _, s := range host.Running {
		if slices.Contains(sharedByPatroni, s.Name) {
			// Patroni would otherwise replace the running value with its own default.
			settings[s.Name] = s.Value
		}
	}
	f.Patroni = patroniConfig(a, c, host, settings)
}

// patroniConfig returns Patroni's configuration file. The first Patroni to start writes bootstrap.dcs to etcd.
func patroniConfig(a state.Assignment, c *spec.Cluster, host ReleasedHost, settings map[string]string) string {
	node, _ := c.Node(a.Node)
	running := map[string]string{}
	for _, s := range host.Running {
		running[strings.ToLower(s.Name)] = s.Value
	}
	// Patroni stores the shared parameters in etcd for all nodes, and reads the node's own from this file.
	shared, own := map[string]any{}, map[string]any{}
	derivedForNode := c.DerivedParameters(node)
	derivedForAll := c.DerivedParameters(spec.Node{})
	for name, value := range settings {
		setByNode := slices.ContainsFunc(slices.Collect(maps.Keys(node.Parameters)), func(p string) bool { return strings.EqualFold(p, name) })
		ofNode := setByNode || derivedForNode[name] != derivedForAll[name]
		switch {
		case slices.Contains(fixedByPatroni, name):
		case ofNode && !slices.Contains(sharedByPatroni, name), name == SocketDirsSetting, strings.Contains(value, host.Patroni.DataDir):
			own[name] = value
		default:
			shared[name] = value
		}
	}
	port := PatroniPort
	if node.Ports.Health != 0 {
		port = node.Ports.Health
	}
	api := hostPort(node.Host, port)
	login := map[string]any{"username": state.StandbyRole, "password": host.Patroni.Password}
	dcs := map[string]any{
		"pause": true, "ttl": 30, "loop_wait": 10, "retry_timeout": 10,
		"postgresql": map[string]any{"use_slots": true, "use_pg_rewind": true, "parameters": shared},
	}
	addReplication(dcs, c)
	addSlots(dcs, c, host.Patroni.Slots)
	var text strings.Builder
	fmt.Fprintf(&text, "# With this file, Patroni adopts the running PostgreSQL server on node %s. It contains a password: "+
		"restrict access to it.\n", a.Node)
	writeYAML(&text, "", map[string]any{"scope": c.Name, "name": a.Node})
	fmt.Fprintf(&text, "\n# Write the addresses of your etcd here, such as 10.0.0.21:2379,10.0.0.22:2379.\netcd3:\n "+
		" hosts: %s\n\n", PatroniStore)
	writeYAML(&text, "", map[string]any{"restapi": map[string]any{"listen": api, "connect_address": api}})
	text.WriteString("\n# This goes into etcd when Patroni starts for the first time. The pause lasts until patronictl resume.\n")
	writeYAML(&text, "", map[string]any{"bootstrap": map[string]any{"dcs": dcs}})
	text.WriteString("\n")
	if !node.Promotable() {
		writeYAML(&text, "", map[string]any{"tags": map[string]any{"nofailover": true, "nosync": true}})
	}
	writeYAML(&text, "", map[string]any{"postgresql": map[string]any{
		"listen": running[ListenSetting] + ":" + running[PortSetting], "connect_address": hostPort(node.Host, node.Ports.Postgres),
		"data_dir": host.Patroni.DataDir, "bin_dir": host.Patroni.BinDir, "use_unix_socket": true,
		"use_unix_socket_repl": true, "parameters": own,
		"authentication": map[string]any{
			"superuser":   map[string]any{"username": a.Release().Superuser},
			"replication": login, "rewind": login,
		},
	}})
	return text.String()
}

// addReplication translates the replication block into Patroni's settings.
func addReplication(dcs map[string]any, c *spec.Cluster) {
	standbys := min(c.Replication.SyncStandbys, c.MaxSyncStandbys())
	switch {
	case c.Replication.Mode != spec.ModeQuorum:
		dcs["maximum_lag_on_failover"] = int64(c.Replication.MaxLag)
		return
	case standbys == 0: // Patroni would still choose a synchronous standby
		return
	}
	dcs["synchronous_mode"], dcs["synchronous_node_count"] = true, standbys
	// Without strict mode, commits would be asynchronous while the standbys join Patroni. For OnStandbyLossDegrade, the
	// operator turns strict mode off afterwards.
	dcs["synchronous_mode_strict"] = true
}

// addSlots declares the replication slots of external consumers, which Patroni would otherwise drop.
func addSlots(dcs map[string]any, c *spec.Cluster, undeclared []string) {
	declared := map[string]any{}
	for _, slot := range c.Slots {
		if slot.Logical() {
			declared[slot.Name] = map[string]any{"type": "logical", "database": slot.Database, "plugin": slot.Plugin}
		} else {
			declared[slot.Name] = map[string]any{"type": "physical"}
		}
	}
	var others []any
	for _, name := range undeclared {
		others = append(others, map[string]any{"name": name})
	}
	if len(declared) > 0 {
		dcs["slots"] = declared
	}
	if len(others) > 0 {
		dcs["ignore_slots"] = others
	}
}

// writeYAML writes maps as blocks with sorted keys, and everything else as JSON, which is YAML as well.
func writeYAML(text *strings.Builder, indent string, values map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if inner, isMap := values[name].(map[string]any); isMap && len(inner) > 0 {
			text.WriteString(indent + name + ":\n")
			writeYAML(text, indent+"  ", inner)
			continue
		}
		value, err := json.Marshal(values[name])
		if err != nil {
			panic("pgconf: cannot encode a value for Patroni: " + err.Error())
		}
		text.WriteString(indent + name + ": " + string(value) + "\n")
	}
}

func hostPort(host string, port int) string {
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + strconv.Itoa(port)
}

// hbaForPatroni extends the standbys' lines of pg_hba.conf for Patroni: pg_rewind connects to a database, and Patroni
// itself uses the Unix socket.
func hbaForPatroni(lines []string) []string {
	for i, line := range lines {
		lines[i] = strings.Replace(line, " replication ", " replication,postgres ", 1)
	}
	return append([]string{"local replication " + state.StandbyRole + " scram-sha-256"}, lines...)
}
