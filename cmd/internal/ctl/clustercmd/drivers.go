package clustercmd

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// destination is the servers to which a connection string leads.
type destination struct {
	hosts []string
	ports []int // one for each host
	// version is the major version of the servers.
	version int
	// readOnly prefers a standby to the primary.
	readOnly bool
	// shared is set if every host that is a standby may serve the readers of a direct connection.
	shared bool
	// pool is the mode of the poolers, which choose the server themselves. It is empty for direct connections.
	pool spec.PoolMode
	// resets is set if the host is a virtual address, whose next holder resets the connections to a lost one.
	resets bool
	// caFile is the file with which the client verifies the server; empty for no verification.
	caFile string
	// user is empty for the client's default.
	user, dbname string
	// workload applies to the drivers that use libpq. No other has such limits in its string.
	workload workload
}

// connectionString is a driver's form of a destination.
type connectionString struct {
	text string
	// notes describe the settings that the driver needs, but that the string cannot contain.
	notes []string
	// usesLibpq is set if the string has the limits of the workload.
	usesLibpq bool
}

// drivers holds the function that returns the connection string for each value of --driver. An error means that the
// driver cannot reach the destination. Most drivers send a parameter that they do not know to the server, which rejects
// it, and some ignore it and then stay on a standby.
var drivers = map[string]func(destination) (connectionString, error){
	"libpq": forLibpq, "psycopg": forPsycopg, "asyncpg": forAsyncpg, "pgx": forPgx, "lib/pq": forLibPQ,
	"jdbc": forJDBC, "postgres.js": forPostgresJS, "node-postgres": forNodePostgres,
}

func driverNames() []string { return slices.Sorted(maps.Keys(drivers)) }

// sharesSessions reports whether successive transactions of a client may use different server sessions. PgBouncer
// before 1.21 then supports no prepared statements.
func (e destination) sharesSessions() bool { return e.pool == spec.PoolTransactions }

// conninfo returns the libpq parameters that all drivers with libpq's keywords accept.
func (e destination) conninfo() pg.Conninfo {
	var ports []string
	for _, port := range e.ports {
		ports = append(ports, strconv.Itoa(port))
	}
	info := pg.Conninfo{
		"host": strings.Join(e.hosts, ","), "port": strings.Join(ports, ","), "dbname": e.dbname,
		"connect_timeout": e.connectTimeout(),
	}
	if e.pool == "" {
		info["target_session_attrs"] = sessionAttrs(e.version, e.readOnly)
	}
	if e.caFile != "" {
		info["sslmode"], info["sslrootcert"] = "verify-full", e.caFile
	}
	if e.user != "" {
		info["user"] = e.user
	}
	return info
}

// libpq returns the parameters for libpq itself.
func (e destination) libpq() pg.Conninfo {
	info := e.conninfo()
	if e.workload.userTimeout != "" {
		info["tcp_user_timeout"] = e.workload.userTimeout
	}
	info["keepalives_idle"], info["keepalives_interval"] = keepaliveInterval, keepaliveInterval
	info["keepalives_count"] = e.workload.keepalives
	return info
}

// spreads reports whether there are several hosts that serve a client equally well.
func (e destination) spreads() bool { return (e.pool != "" || e.shared) && len(e.hosts) > 1 }

// timeoutNotes returns the note for a driver whose string cannot limit the wait for a lost host. advice is what the
// application's code must do instead.
func (e destination) timeoutNotes(advice string) []string {
	if e.resets {
		return []string{"If a host is lost and a firewall drops the reset from the next one, this driver can wait for 15 " +
			"minutes or longer. " + advice}
	}
	return []string{"If a host is lost, this driver can wait for it for 15 minutes or longer. " + advice}
}

// libpqString returns the string for the drivers that use libpq.
func (e destination) libpqString() connectionString {
	s := connectionString{text: e.libpq().URI(), notes: []string{e.workload.note}, usesLibpq: true}
	if e.spreads() {
		// An older libpq rejects the whole string, and the version of the servers does not imply that of a client.
		s.notes = append(s.notes, "With libpq 16 or later, append &load_balance_hosts=random to spread the connections.")
	}
	return s
}

func forLibpq(e destination) (connectionString, error) { return e.libpqString(), nil }

func forPsycopg(e destination) (connectionString, error) {
	s := e.libpqString()
	if e.readOnly && e.pool == "" {
		s.notes = append(s.notes, "psycopg 3 before 3.2.6 may connect to the primary although a standby is available.")
	}
	if e.sharesSessions() {
		s.notes = append(s.notes, "With PgBouncer before 1.21, pass prepare_threshold=None to psycopg 3.")
	}
	return s, nil
}

func forAsyncpg(e destination) (connectionString, error) {
	info := e.conninfo()
	delete(info, "connect_timeout")
	s := connectionString{text: info.URI(), notes: e.timeoutNotes("Pass command_timeout to asyncpg.")}
	if e.sharesSessions() {
		s.notes = append(s.notes, "With PgBouncer before 1.21, pass statement_cache_size=0 to asyncpg.")
	}
	return s, nil
}

func forPgx(e destination) (connectionString, error) {
	info := e.conninfo()
	if e.sharesSessions() {
		info["default_query_exec_mode"] = "exec"
	}
	return connectionString{text: info.URI(), notes: e.timeoutNotes("Give the context of each query a deadline.")}, nil
}

// forLibPQ returns keywords, because lib/pq takes the hosts of a URI for one name.
func forLibPQ(e destination) (connectionString, error) {
	info := e.conninfo()
	if e.sharesSessions() {
		info["binary_parameters"] = "yes" // prepares and executes a statement in one round trip
	}
	if e.caFile == "" {
		info["sslmode"] = "prefer" // lib/pq's default is require
	}
	if e.spreads() {
		info["load_balance_hosts"] = "random"
	}
	notes := e.timeoutNotes("Give its Connector a Dialer that sets KeepAliveConfig and, except for bulk work, " +
		"TCP_USER_TIMEOUT.")
	if !e.readOnly {
		notes = append(notes, "In a failover, lib/pq may repeat a statement that was committed. Write in explicit transactions.")
	}
	return connectionString{text: info.String(), notes: notes}, nil
}

// forJDBC returns a URL with the parameters of https://jdbc.postgresql.org/documentation/use/.
func forJDBC(e destination) (connectionString, error) {
	var addresses []string
	for i, host := range e.hosts {
		addresses = append(addresses, net.JoinHostPort(host, strconv.Itoa(e.ports[i])))
	}
	query := url.Values{"connectTimeout": {e.connectTimeout()}, "tcpKeepAlive": {"true"}}
	switch {
	case e.sharesSessions():
		query.Set("prepareThreshold", "0")
	case e.pool != "":
		// The pooler chooses the server.
	case e.readOnly:
		query.Set("targetServerType", "preferSecondary")
	default:
		query.Set("targetServerType", "primary")
	}
	if e.spreads() {
		query.Set("loadBalanceHosts", "true")
	}
	info := e.conninfo()
	for _, name := range []string{"user", "sslmode", "sslrootcert"} {
		if info[name] != "" {
			query.Set(name, info[name])
		}
	}
	parameters := strings.ReplaceAll(query.Encode(), "%2F", "/")
	text := "jdbc:postgresql://" + strings.Join(addresses, ",") + "/" + url.QueryEscape(e.dbname) + "?" + parameters
	notes := e.timeoutNotes("Add socketTimeout, in seconds, with a value above the duration of your longest statement.")
	return connectionString{text: text, notes: notes}, nil
}

func forPostgresJS(e destination) (connectionString, error) {
	info := e.conninfo()
	switch info["target_session_attrs"] {
	case "read-write": // postgres.js would check only default_transaction_read_only, which is off on a standby
		info["target_session_attrs"] = "primary"
	case "any": // not accepted
		delete(info, "target_session_attrs")
	}
	if e.sharesSessions() {
		info["prepare"] = "false"
	}
	info["keep_alive"] = keepaliveInterval // covers only a client that waits for a result
	notes := e.timeoutNotes("Give each query a timeout in the application.")
	if e.caFile != "" {
		delete(info, "sslrootcert") // version 3 would send it to the server
		notes = append(notes, "Start Node.js with NODE_EXTRA_CA_CERTS="+e.caFile+", so that it trusts the servers.")
		if slices.ContainsFunc(e.hosts, isIPAddress) {
			notes = append(notes, "postgres.js 3 cannot verify a certificate for an IP address: use version 4, or host names.")
		}
	}
	return connectionString{text: info.URI(), notes: notes}, nil
}

func isIPAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// forNodePostgres returns a URI with one host, because node-postgres accepts no more.
func forNodePostgres(e destination) (s connectionString, err error) {
	if len(e.hosts) > 1 {
		if e.pool == "" && e.readOnly {
			return s, errors.New("node-postgres accepts only one host, so it cannot find a standby: add --pooled to " +
				"connect through a pooler, or use the host and the read port of your load balancer")
		}
		if e.pool == "" {
			return s, errors.New("node-postgres accepts only one host, so it cannot find the primary: give the spec " +
				"an endpoint block with a name or one address, or add --pooled to connect through a pooler")
		}
		s.notes = append(s.notes, "node-postgres accepts only one host. This pooler follows a change of the primary, but "+
			"if its own host fails, the application must change to another: "+strings.Join(e.hosts[1:], ", ")+".")
	}
	e.hosts, e.ports = e.hosts[:1], e.ports[:1]
	info := e.conninfo()
	delete(info, "target_session_attrs")
	delete(info, "connect_timeout")
	s.text = info.URI()
	s.notes = append(s.notes, e.timeoutNotes("Pass connectionTimeoutMillis, keepAlive and keepAliveInitialDelayMillis "+
		"to node-postgres; statement_timeout does not end the wait.")...)
	// See findings/knex-timeout-loses-later-writes.sh.
	s.notes = append(s.notes, "Only query_timeout ends a wait while sending, but it leaves the transaction open, so that "+
		"later writes can be lost. After it expires, discard the connection with release(true). Do not use query_timeout "+
		"with Knex, which reuses the connection.")
	return s, nil
}
