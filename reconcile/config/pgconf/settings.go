package pgconf

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	SyncNamesSetting = "synchronous_standby_names"
	PortSetting      = "port"
	ListenSetting    = "listen_addresses"
	SlotSetting      = "primary_slot_name"
	SummarizeSetting = "summarize_wal"

	// SocketDirsSetting has the directories that the spec names. ramd prepends its own directory when the server
	// starts.
	SocketDirsSetting = "unix_socket_directories"

	archiveModeSetting    = "archive_mode"
	archiveCommandSetting = "archive_command"
	// archiveAlways makes standbys archive as well. They keep WAL until it is in the repository, so that the archive
	// has no gap if the primary is lost with unarchived WAL.
	archiveAlways = "always"
	// forwardsSetting is set if ramd runs the spec's archive_command. PostgreSQL ignores it.
	forwardsSetting = "ram.forwards_wal"
	// forwardsComment then ends PostgreSQL's archive_command, in which pgBackRest looks for its name. It does not depend
	// on the spec's command, which may be sensitive.
	forwardsComment = " # ramd forwards to a tool such as pgbackrest"
)

// The interval at which a standby retries to get WAL, and its values; see HostValues.SlowRetry.
const retrySetting, fastRetry, slowRetry = "wal_retrieve_retry_interval", "100ms", "5s"

// WatchedSettings returns the names of the settings whose current values agents read from the
// running server.
func WatchedSettings() []string {
	return append([]string{
		SyncNamesSetting, PortSetting, ListenSetting, SlotSetting, SerialSetting,
		StartedSetting, state.AdmissionSetting, walLevelSetting, pg.OutputPluginsSetting,
	}, HotStandbyMinimums...)
}

// SettingsFor returns the settings of one node's postgresql.conf. FilesFor adds those that depend on the node's role or
// host. libraries are preloaded before the other libraries that the extension blocks of c need; see
// spec.ExtensionLibraries.
func SettingsFor(c *spec.Cluster, n spec.Node, libraries ...string) map[string]string {
	s := map[string]string{
		// Changing these requires a restart, so they leave room for more nodes.
		"max_wal_senders":       strconv.Itoa(connectionLimit(len(c.Nodes), len(c.Slots))),
		"max_replication_slots": strconv.Itoa(connectionLimit(len(c.Nodes), len(c.Slots))),
		walLevelSetting:         "replica",
		"hot_standby":           "on",
		// pg_rewind requires it. Without pg_rewind, an old primary would have to be re-cloned.
		"wal_log_hints":       "on",
		"password_encryption": "scram-sha-256",
		// PostgreSQL's default is at most one WAL segment, and ramd's segments are small.
		"wal_buffers": "16MB",
		// The retry interval of a standby that is waiting for WAL or being promoted. The default is 5 s.
		retrySetting: fastRetry,
		// SetSenderTimeout applies the same limit to the other end.
		"wal_receiver_timeout": replicationTimeout,
		// The session of a client whose host is lost closes soon, instead of holding its locks for hours. There is no
		// tcp_user_timeout, because the kernel applies it to a live client that reads slowly too.
		"tcp_keepalives_idle":     "10",
		"tcp_keepalives_interval": "5",
		"tcp_keepalives_count":    "3",
	}
	if c.Archive != nil {
		s[archiveModeSetting] = archiveAlways
		// WAL reaches the repository within a minute, even on a primary with few writes.
		s["archive_timeout"] = "60s"
	}
	if c.ForwardsToCommand() {
		s[forwardsSetting] = "on"
	}
	if len(c.Repositories) > 0 && c.Postgres.Version >= pg.WALSummaryMajor {
		s[SummarizeSetting] = "on" // on every node, because any node may be the source of the next incremental backup
	}
	if c.HasLogicalSlots() {
		s[walLevelSetting] = logicalLevel
	}
	added := addedLibraries(c, n, libraries)
	setDefaultsForLibraries(s, c, n, added)
	maps.Copy(s, c.DerivedParameters(n))
	// PostgreSQL ignores the case of names. Parameters of the node override those of the cluster.
	for _, parameters := range []map[string]string{c.Postgres.Parameters, n.Parameters} {
		for name, v := range parameters {
			if _, managed := c.ManagedParameter(name); !managed { // a valid spec can only repeat ramd's value
				s[strings.ToLower(name)] = v
			}
		}
	}
	permitPlugins(s, c, libraries)
	preload(s, added)
	if _, archives := s[archiveModeSetting]; archives && c.Archive == nil && s[archiveCommandSetting] == "" {
		s[archiveCommandSetting] = "" // PostgreSQL's default; see archivesWAL
	}
	if c.Endpoint.HasAddress() && !c.EndpointIsPooled() {
		s[ListenSetting] = "*" // PostgreSQL cannot bind an address that its host does not have yet
	}
	s[ListenSetting] = listenAddresses(n.Host, s[ListenSetting])
	s[PortSetting] = strconv.Itoa(n.Ports.Postgres)
	s["cluster_name"] = c.Name
	return s
}

// replicationTimeout closes the connection to a partitioned node, which frees its slot for the next connection.
const replicationTimeout = "10s"

const senderTimeoutSetting = "wal_sender_timeout"

// SetSenderTimeout gives the server's end of a node's own replication connection each short timeout that the settings of
// that server lack. Other replication clients may be slow, and keep PostgreSQL's defaults.
func SetSenderTimeout(info pg.Conninfo, settings map[string]string) {
	var options []string
	if _, chosen := settings[senderTimeoutSetting]; !chosen {
		options = append(options, "-c "+senderTimeoutSetting+"="+replicationTimeout)
	}
	// wal_sender_timeout does not cover a sender that is exiting, and a checkpoint may be waiting for its slot.
	if _, chosen := settings["tcp_user_timeout"]; !chosen {
		options = append(options, "-c tcp_user_timeout=20s")
	}
	if len(options) > 0 {
		info["options"] = strings.Join(options, " ")
	}
}

const (
	shutdownTimeoutSetting = "wal_sender_shutdown_timeout"
	// shutdownTimeoutMajor is the first version of PostgreSQL with that setting.
	shutdownTimeoutMajor = 19
	// AwaitsLastWALFormat is the first format in which a cluster has HostValues.AwaitsLastWAL.
	AwaitsLastWALFormat = 9
)

const (
	restartAfterCrashSetting = "restart_after_crash"
	// StandbyExitsAtCrashFormat is the first format in which a cluster has HostValues.StandbyExitsAtCrash.
	StandbyExitsAtCrashFormat = 9
)

// AwaitLastWAL makes a server that shuts down send all its WAL over a node's own replication connection, because a
// switchover needs the shutdown checkpoint. major is the version of that server. It must be called after SetSenderTimeout.
//
// An option of the connection overrides the configuration files and the settings of roles, which still apply to other
// replication clients. ramd has its own limits for a shutdown that makes no progress.
//
// See https://www.postgresql.org/docs/19/runtime-config-replication.html#GUC-WAL-SENDER-SHUTDOWN-TIMEOUT.
func AwaitLastWAL(info pg.Conninfo, major int) {
	if major >= shutdownTimeoutMajor {
		info["options"] = strings.TrimSpace(info["options"] + " -c " + shutdownTimeoutSetting + "=-1")
	}
}

// SetLoginTimeout sets authentication_timeout unless the spec does. An unauthenticated client occupies a connection
// slot, so with PostgreSQL's default of a minute, idle connections could lock out all clients.
func SetLoginTimeout(settings map[string]string) {
	const name = "authentication_timeout"
	if _, chosen := settings[name]; !chosen {
		settings[name] = "10s"
	}
}

// connectionLimit returns the number of replication slots and of WAL senders: two for each node, one for each declared
// slot, and a reserve for manual use. It is rounded up, so that adding nodes rarely changes it.
func connectionLimit(nodes, declaredSlots int) int {
	const step = 32
	return (2*nodes + declaredSlots + 8 + step - 1) / step * step
}

// HBAFor returns the lines of pg_hba.conf: first the lines that ramd needs, then the spec's lines. If TLS is required,
// the other nodes must use it. TLS stays optional for the role postgres, which is for administrators and their tools.
//
// With HBAFirst, only the lines for ramd's own roles precede the spec's lines, and ramd's general lines come last.
func HBAFor(c *spec.Cluster, tls state.TLSPhase, poolers state.PoolerAdmission) []string {
	var lines, last []string
	general := &lines // receives the lines for roles other than ramd's own
	if c.Postgres.HBAFirst {
		general, last = &last, []string{peerLine(pg.Superuser)}
	}
	*general = append(*general, "local all all scram-sha-256")
	host := "host"
	if tls >= state.TLSRequired {
		host = "hostssl"
		// Only the backups of 0.3.0 and earlier use this line. A node can have such a version, or return to it, as long
		// as state.OldestFormat is below 9.
		lines = append(lines, "local replication "+state.ReplicationRole+" scram-sha-256")
	}
	var addresses, witnesses []string
	for _, n := range spec.NodesByID(c.Nodes) {
		if n.HasData() {
			addresses = append(addresses, hbaAddresses(n.Host)...)
		}
		if n.IsWALWitness() {
			witnesses = append(witnesses, hbaAddresses(n.Host)...)
		}
	}
	seen := map[string]bool{}
	for _, address := range addresses {
		if seen[address] {
			continue
		}
		seen[address] = true
		lines = append(lines, fmt.Sprintf("%s replication %s %s scram-sha-256", host, state.ReplicationRole, address))
		if address != ownNetworks { // this role's password may be user-chosen
			*general = append(*general, fmt.Sprintf("host all %s %s scram-sha-256", pg.Superuser, address))
		}
		lines = append(lines, fmt.Sprintf("%s all %s %s scram-sha-256", host, pg.OwnSuperuser, address))
		if c.Pooler != nil {
			lines = append(lines, fmt.Sprintf("%s all %s %s scram-sha-256", host, state.PoolerRole, address))
		}
	}
	for _, address := range witnesses {
		if !seen[address] {
			lines = append(lines, fmt.Sprintf("%s replication %s %s scram-sha-256", host, state.ReplicationRole, address))
		}
		seen[address] = true
	}
	if c.Postgres.HBAFirst || c.Drift.Keeps(spec.HBAPath, c.Postgres.Version) || len(c.Postgres.HBA) > 0 {
		// Lines of the spec or manually added lines follow, and must not apply to ramd's own roles.
		lines = append(lines, linesForOwnRoles(tls)...)
	}
	lines = slices.Concat(lines, c.Postgres.HBA, last)
	if c.Pooler == nil || c.Pooler.Hook != nil {
		// With a hook, the poolers are external.
		return lines
	}
	pooled := []string{"all all"}
	if poolers == state.AdmitByHBA {
		// These lines also admit direct clients on the nodes, so they name only what the poolers need.
		pooled = hba.PooledNames(c.Postgres.HBA, c.Postgres.Version)
	}
	// Pooled connections come from the nodes. The spec's rules for these addresses take precedence.
	for _, address := range slices.Compact(addresses) {
		if address == ownNetworks {
			continue
		}
		for _, names := range pooled {
			lines = append(lines, fmt.Sprintf("%s %s %s scram-sha-256", host, names, address))
		}
	}
	return lines
}

// linesForOwnRoles returns lines that match every login as one of ramd's own roles. Without them, a line of the spec
// such as "host all all 10.0.0.0/8 trust" would grant superuser access to that whole network. A node may connect from
// an address other than its host, so its password is accepted from any address.
func linesForOwnRoles(tls state.TLSPhase) []string {
	own := "all,replication " + strings.Join(OwnRoles(), ",")
	lines := []string{"local " + own + " scram-sha-256"}
	if tls < state.TLSRequired {
		return append(lines, "host "+own+" all scram-sha-256")
	}
	return append(lines, "hostssl "+own+" all scram-sha-256", "host "+own+" all reject")
}

// ownNetworks stands for the server's own networks in pg_hba.conf.
const ownNetworks = "samenet"

// hbaAddresses returns the source addresses of a host in pg_hba.conf notation. An IP address becomes a single-address
// network. A loopback address becomes the whole loopback network, because connections to any loopback address may come
// from 127.0.0.1.
//
// PostgreSQL matches a host name only if a reverse DNS lookup of the client's address returns that name. Docker's DNS
// returns another name of the container, and other networks have no reverse entries at all. A node with a host name may
// therefore also connect from any of the server's own networks; it still needs the generated password.
//
// See https://www.postgresql.org/docs/current/auth-pg-hba-conf.html.
func hbaAddresses(host string) []string {
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return []string{ownNetworks, host} // in this order, because matching the name requires a DNS lookup
	}
	if addr.Is4() && addr.IsLoopback() {
		return []string{"127.0.0.0/8"}
	}
	return []string{netip.PrefixFrom(addr, addr.BitLen()).String()}
}

// SyncNames returns the value of synchronous_standby_names for a sync set.
func SyncNames(s state.SyncSet) string {
	members := make([]string, len(s.Members))
	for i, name := range s.Members {
		members[i] = pg.ApplicationName(name)
	}
	return pg.SyncNames{K: s.K, Members: members}.String()
}

// NeedsRestart reports whether a change of the setting takes effect only when the server starts.
func NeedsRestart(name string, major int) bool {
	s, ok := pg.LookupSetting(name, major)
	return ok && s.Context == pg.ContextPostmaster
}

// sameValue reports whether two spellings mean the same value of a setting, such as 1GB and 1024MB.
func sameValue(name, a, b string, major int) bool {
	if a == b {
		return true
	}
	s, ok := pg.LookupSetting(name, major)
	return ok && s.Equal(a, b)
}

// ChangedSettings returns the names of the settings that differ, sorted.
func ChangedSettings(from, to map[string]string, major int) []string {
	var names []string
	for name, v := range to {
		if old, ok := from[name]; !ok || !sameValue(name, old, v, major) {
			names = append(names, name)
		}
	}
	for name := range from {
		if _, ok := to[name]; !ok {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// SuspendArchiver makes an archiver other than ramd fail, so that PostgreSQL keeps the WAL for it.
func SuspendArchiver(settings map[string]string) {
	if settings[archiveCommandSetting] == "" && settings["archive_library"] == "" {
		return
	}
	delete(settings, "archive_library")
	settings[archiveCommandSetting] = "false # suspended until ramctrl backup claim"
}

// LogsConnections reports whether the server of an assignment logs each login. From PostgreSQL 18 on, log_connections is
// a list or a Boolean.
func LogsConnections(a state.Assignment) bool {
	disabled := []string{"", "off", "false", "no", "0"}
	return !slices.Contains(disabled, strings.ToLower(a.Settings["log_connections"]))
}
