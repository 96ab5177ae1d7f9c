package ramdconf

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/ramhq/ram/spec"
)

// conversion describes how one key is converted.
type conversion struct {
	// apply stores the value, or returns why it is invalid. It is nil if the key has no equivalent.
	apply func(o *legacyConfig, value string) (problem string)
	// equivalent is the text for Key.Equivalent.
	equivalent string
}

// Conversions shared by keys whose names differ between files.
var (
	nodeID = conversion{
		number(1, 1000, func(o *legacyConfig, n int) { o.nodeID = n }),
		"the number of this host's node: --node-id or RAMD_NODE_ID",
	}
	clusterName = conversion{func(o *legacyConfig, v string) string {
		o.name = strings.Trim(notInNames.ReplaceAllString(strings.ToLower(v), "-"), "-")
		return ""
	}, "the name of the cluster block, with invalid characters replaced by hyphens"}
	logLevel = conversion{text(func(o *legacyConfig, v string) { o.logLevel = v }), "--log-level or RAMD_LOG_LEVEL of ramd start"}
	logFile  = conversion{text(func(o *legacyConfig, v string) { o.logFile = v }), "--log-file or RAMD_LOG_FILE of ramd start"}
	dataDir  = conversion{
		absolute(func(o *legacyConfig, v string) { o.dataDir = v }),
		"data_dir of the nodes, unless several are on one host. ram initializes a new cluster there, and does not " +
			"modify existing data",
	}
	binDir = conversion{absolute(func(o *legacyConfig, v string) {
		o.binDir = v
		if found := versionInPath.FindStringSubmatch(v); found != nil && o.version == 0 {
			o.version, _ = strconv.Atoi(found[1])
		}
	}), "postgres.bin_dir"}
	ownHost = conversion{
		text(func(o *legacyConfig, v string) { o.own.host = v }),
		"host of the node, if the file names no other servers",
	}
	ownPort     = conversion{port(func(o *legacyConfig, n int) { o.own.port = n }), "ports.postgres of the node, if the file names no other servers"}
	apiPort     = conversion{port(func(o *legacyConfig, n int) { o.apiPort = n }), "ports.api of the nodes"}
	metricsPort = conversion{port(func(o *legacyConfig, n int) { o.metricsPort = n }), "ports.metrics of the nodes"}
	certFile    = conversion{absolute(func(o *legacyConfig, v string) { o.api.TLSCertFile = v }), "api.tls_cert_file, if there is a key too"}
	keyFile     = conversion{absolute(func(o *legacyConfig, v string) { o.api.TLSKeyFile = v }), "api.tls_key_file, if there is a certificate too"}

	apiHost      = conversion{nil, "not needed: ramd listens on the host of its node"}
	alwaysTLS    = conversion{nil, "not needed: ramd always offers TLS"}
	token        = conversion{nil, "left out, because a spec has no secrets: ramd issues tokens, see ramctrl secrets token create"}
	password     = conversion{nil, "left out, because a spec has no secrets: ramd generates its passwords"}
	ownRole      = conversion{nil, "not needed: ramd uses its own roles"}
	replication  = conversion{nil, "not needed: ramd chooses it, unless postgres.parameters has it"}
	metrics      = conversion{nil, "not needed: ramd always serves metrics"}
	scrapes      = conversion{nil, "not needed: Prometheus sets the scrape interval"}
	raftTimes    = conversion{nil, "left out: failover.detect sets the failure detection time, 1 s by default"}
	counted      = conversion{nil, "not needed: the node blocks are counted"}
	service      = conversion{nil, "not needed: systemd or ramd start --daemonize does it"}
	raftPort     = conversion{nil, "left out: ports.raft is another protocol's port, 7400 by default"}
	ownBackups   = conversion{nil, "left out: write a repository and a backup block, see the handbook"}
	maintenance  = conversion{nil, "not needed: see ramctrl pause and ramctrl switchover"}
	syslog       = conversion{nil, "not needed: ramd writes to standard error, which systemd keeps"}
	logrotate    = conversion{nil, "not needed: logrotate does it, with SIGHUP for ramd"}
	authenticate = conversion{nil, "not needed: every request needs a token, except health checks"}
)

// conversions maps the keys in the files shipped with the legacy ramd, as SECTION.KEY, to their conversions. SECTION is
// empty for keys before the first section.
var conversions = map[string]conversion{
	"cluster.node_id": nodeID, "cluster.cluster_name": clusterName, "cluster.name": clusterName,
	"cluster.primary_host":   {text(func(o *legacyConfig, v string) { o.primary.host = v }), "host of node1"},
	"cluster.primary_port":   {port(func(o *legacyConfig, n int) { o.primary.port = n }), "ports.postgres of node1"},
	"cluster.replica_hosts":  {replicas, "host and ports.postgres of the other nodes"},
	"cluster.replica_ports":  {replicaPorts, "ports.postgres of the other nodes, on the host of node1"},
	"cluster.data_directory": dataDir, "cluster.log_level": logLevel, "cluster.cluster_size": counted, "cluster.max_nodes": counted,
	"cluster.heartbeat_interval": raftTimes, "cluster.election_timeout": raftTimes, "cluster.raft_port": raftPort,

	"api.host": apiHost, "api.port": apiPort, "api.ssl_enabled": alwaysTLS, "api.auth_token": token,
	"http.host": apiHost, "http.port": apiPort,
	"ramd.api_port": apiPort, "ramd.log_level": logLevel, "ramd.log_file": logFile, "ramd.pid_file": service,
	"global.log_level": logLevel, "global.log_file": logFile, "global.pid_file": service, "global.daemon": service,

	"postgresql.host": ownHost, "postgresql.port": ownPort, "postgresql.user": ownRole, "postgresql.password": password,
	"postgresql.database": ownRole, "postgresql.ssl_mode": ownRole, "postgresql.data_directory": dataDir, "postgresql.bin_dir": binDir,
	"database.host": ownHost, "database.port": ownPort, "database.user": ownRole, "database.password": password, "database.name": ownRole,

	"monitoring.prometheus_enabled": metrics, "monitoring.enable_prometheus": metrics, "monitoring.metrics_enabled": metrics,
	"monitoring.prometheus_port": metricsPort, "monitoring.metrics_port": metricsPort, "monitoring.metrics_interval": scrapes,
	"monitoring.health_check_interval": raftTimes,

	"replication.wal_level": replication, "replication.max_wal_senders": replication, "replication.max_replication_slots": replication,

	"security.rate_limit": {
		number(spec.MinRateLimit, 1<<30, func(o *legacyConfig, n int) { o.api.RateLimit = n }),
		"api.rate_limit, in requests per second",
	},
	"security.max_connections": {
		number(spec.MinMaxConnections, 1<<30, func(o *legacyConfig, n int) { o.api.MaxConnections = n }),
		"api.max_connections",
	},
	"security.blocked_ips": {blocked, "api.block"},
	"security.ssl_cert":    certFile, "security.ssl_key": keyFile, "security.enable_ssl": alwaysTLS, "security.auth_token": token,

	".node_id": nodeID, ".cluster_name": clusterName, ".cluster_size": counted, ".hostname": ownHost,
	".postgresql_port": ownPort, ".postgresql_data_dir": dataDir, ".postgresql_bin_dir": binDir,
	".database_name": ownRole, ".database_user": ownRole, ".postgresql_user": ownRole, ".replication_user": ownRole,
	".postgresql_password": password, ".database_password": password,
	".http_port": apiPort, ".http_bind_address": apiHost, ".http_auth_token": token, ".http_auth_enabled": authenticate,
	".prometheus_port": metricsPort, ".prometheus_enabled": metrics,
	".monitor_interval_ms": raftTimes, ".health_check_timeout_ms": raftTimes, ".failover_timeout_ms": raftTimes,
	".auto_failover_enabled":   {boolean(func(o *legacyConfig, yes bool) { o.manual = !yes }), "failover.automatic"},
	".synchronous_replication": {boolean(func(o *legacyConfig, yes bool) { o.async = !yes }), "replication.mode"},
	".num_sync_standbys": {
		number(0, 1<<10, func(o *legacyConfig, n int) { o.syncStandbys = n }),
		"replication.sync_standbys, if replication is synchronous",
	},
	".log_level": logLevel, ".log_file": logFile, ".log_to_console": syslog, ".log_to_syslog": syslog,
	".log_rotation_size_mb": logrotate, ".log_rotation_count": logrotate,
	".rale_port": raftPort, ".dstore_port": raftPort, ".ssl_enabled": alwaysTLS, ".ssl_cert_file": certFile, ".ssl_key_file": keyFile,
	".rate_limit_requests_per_minute": {
		number(1, 1<<30, func(o *legacyConfig, n int) { o.api.RateLimit = max(spec.MinRateLimit, (n+59)/60) }),
		"api.rate_limit, in requests per second",
	},
	".backup_tool": ownBackups, ".backup_repository": ownBackups, ".backup_retention_days": ownBackups, ".backup_compression": ownBackups,
	".maintenance_mode_enabled": maintenance, ".maintenance_drain_timeout_ms": maintenance, ".maintenance_backup_before": maintenance,
	".daemonize": service, ".pid_file": service, ".daemon_user": service, ".daemon_group": service, ".working_directory": service,
}

var (
	notInNames    = regexp.MustCompile(`[^a-z0-9]+`)
	versionInPath = regexp.MustCompile(`(?:pgsql|postgresql|postgres|pg)[-./]?(\d{2})\b`)
	numberedKey   = regexp.MustCompile(`^node_(\d{1,2})_(hostname|port|role)$`)
)

// conversionOf returns the conversion of a key, and whether the key is known. section is empty before the first one.
func conversionOf(section, name string) (conversion, bool) {
	if found := numberedKey.FindStringSubmatch(name); found != nil && section == "" {
		n, _ := strconv.Atoi(found[1])
		return numberedNode(n, found[2]), true
	}
	m, ok := conversions[section+"."+name]
	if !ok && section == "global" { // some files put the sectionless keys there
		m, ok = conversions["."+name]
	}
	return m, ok
}

// numberedNode returns the conversion of keys such as node_1_hostname.
func numberedNode(n int, attribute string) conversion {
	switch attribute {
	case "hostname":
		setHost := func(o *legacyConfig, v string) { o.numbered[n] = server{v, o.numbered[n].port} }
		return conversion{text(setHost), fmt.Sprintf("host of node%d", n)}
	case "port":
		setPort := func(o *legacyConfig, p int) { o.numbered[n] = server{o.numbered[n].host, p} }
		return conversion{port(setPort), fmt.Sprintf("ports.postgres of node%d", n)}
	}
	return conversion{nil, "not needed: the cluster chooses its primary"}
}

// replicas stores a comma-separated list of HOST or HOST:PORT. If an item is invalid, it discards all replicas and
// returns the problem; otherwise it returns "".
func replicas(o *legacyConfig, list string) string {
	for text := range strings.SplitSeq(list, ",") {
		if strings.TrimSpace(text) == "" {
			continue
		}
		s, problem := readServer(text)
		if problem != "" {
			o.replicas = nil
			return problem
		}
		o.replicas = append(o.replicas, s)
	}
	return ""
}

// replicaPorts is like replicas for a list of ports, whose servers are on the primary's host.
func replicaPorts(o *legacyConfig, list string) string {
	for text := range strings.SplitSeq(list, ",") {
		n, problem := readPort(strings.TrimSpace(text))
		if problem != "" {
			o.replicas = nil
			return problem
		}
		o.replicas = append(o.replicas, server{port: n})
	}
	return ""
}

// blocked stores a comma-separated list of networks in api.block. If an item is invalid, it discards the list and
// returns the problem; otherwise it returns "".
func blocked(o *legacyConfig, list string) string {
	for text := range strings.SplitSeq(list, ",") {
		if text = strings.TrimSpace(text); text == "" {
			continue
		}
		if _, err := spec.ParseNetwork(text); err != nil {
			o.api.Block = nil
			return fmt.Sprintf("%q is neither a network nor an address", text)
		}
		o.api.Block = append(o.api.Block, text)
	}
	return ""
}

func text(set func(*legacyConfig, string)) func(*legacyConfig, string) string {
	return func(o *legacyConfig, v string) string { set(o, v); return "" }
}

func port(set func(*legacyConfig, int)) func(*legacyConfig, string) string {
	return func(o *legacyConfig, v string) string {
		n, problem := readPort(v)
		if problem == "" {
			set(o, n)
		}
		return problem
	}
}

func number(low, high int, set func(*legacyConfig, int)) func(*legacyConfig, string) string {
	return func(o *legacyConfig, v string) string {
		n, err := strconv.Atoi(v)
		if err != nil || n < low || n > high {
			return fmt.Sprintf("it must be a number from %d to %d", low, high)
		}
		set(o, n)
		return ""
	}
}

func absolute(set func(*legacyConfig, string)) func(*legacyConfig, string) string {
	return func(o *legacyConfig, v string) string {
		if !filepath.IsAbs(v) {
			return "it must be an absolute path"
		}
		set(o, filepath.Clean(v))
		return ""
	}
}

func boolean(set func(*legacyConfig, bool)) func(*legacyConfig, string) string {
	return func(o *legacyConfig, v string) string {
		switch strings.ToLower(v) {
		case "true", "1", "yes", "on":
			set(o, true)
		case "false", "0", "no", "off":
			set(o, false)
		default:
			return "it must be true or false"
		}
		return ""
	}
}
