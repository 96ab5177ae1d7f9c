package pooling

import (
	"cmp"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// LoginFunction returns a role's password verifier to state.PoolerRole. It exists in every database, because PgBouncer
// runs auth_query in the database that the client requests.
const LoginFunction = "pg_catalog.ram_pooler_login"

// ConsoleUser and ConsoleDatabase select PgBouncer's admin console, which admits the system user that PgBouncer runs
// as.
const (
	ConsoleUser     = "pgbouncer"
	ConsoleDatabase = "pgbouncer"
)

// Server is a PostgreSQL server of the cluster.
type Server struct {
	Node string `json:"node"`
	Host string `json:"host"`
	Port int    `json:"port"`
	// Address is the last IP address of Host while that name cannot be resolved, and otherwise empty.
	Address string `json:"address,omitempty"`
}

// Reachable returns the name or address to which poolers connect.
func (s Server) Reachable() string { return cmp.Or(s.Address, s.Host) }

// Config is the configuration of one PgBouncer process.
type Config struct {
	// LongWait is how long logins and queries may wait during a major upgrade, and otherwise zero.
	LongWait time.Duration `json:"long_wait_ns,omitempty"`
	// Host is the name or address that PgBouncer listens on. Addresses are the last IP addresses of such a name,
	// separated by commas. With them, PgBouncer does not wait for the resolver when it starts.
	Host      string `json:"host"`
	Addresses string `json:"addresses,omitempty"`
	// AllAddresses makes PgBouncer listen on every address of the host, including a virtual one that it gets later.
	AllAddresses bool        `json:"all_addresses,omitempty"`
	Pooler       spec.Pooler `json:"pooler"`
	// Reads is set for the PgBouncer that serves read_port. Pooler.Port is then that port.
	Reads bool `json:"reads,omitempty"`
	// Dir is the directory for PgBouncer's files and its Unix socket. Only PgBouncer's system user can access it.
	Dir string `json:"dir"`
	// Certificate and Key are PgBouncer's server certificate and key files. They are empty without TLS.
	Certificate string `json:"certificate,omitempty"`
	Key         string `json:"key,omitempty"`
	// RequireTLS rejects clients without TLS. See RequiresTLS.
	RequireTLS bool `json:"require_tls,omitempty"`
	// ClientTLS applies if there is a Certificate.
	ClientTLS ClientTLS `json:"client_tls,omitzero" since:"8"`
	// CAFile is the file with the CAs that verify the servers. If it is empty, servers are not verified.
	CAFile string `json:"ca_file,omitempty"`
	// HBA is the content of HBAFile. If it is empty, every client with the password of a role is admitted.
	HBA string `json:"hba,omitempty"`
}

// Version is a version of PgBouncer, such as 1.18.
type Version struct{ Major, Minor int }

// AtLeast reports whether the version is the given one or a later one.
func (v Version) AtLeast(major, minor int) bool {
	if v.Major != major {
		return v.Major > major
	}
	return v.Minor >= minor
}

// KeepsPreparedStatements reports whether clients can use protocol-level prepared statements in transaction mode.
func (v Version) KeepsPreparedStatements() bool { return v.AtLeast(1, 21) }

// ReloadsTLS reports whether RELOAD applies TLS settings and reads certificates again. Earlier versions keep those with
// which they have started, without an error.
//
// See the release notes of 1.16.0 in https://www.pgbouncer.org/changelog.html.
func (v Version) ReloadsTLS() bool { return v.AtLeast(1, 16) }

// ParseVersion parses the first line of the output of pgbouncer --version. It returns an error if that has no version.
func ParseVersion(text string) (v Version, err error) {
	line, _, _ := strings.Cut(text, "\n")
	if _, err := fmt.Sscanf(line, "PgBouncer %d.%d", &v.Major, &v.Minor); err != nil {
		return v, fmt.Errorf("%q is not a version of PgBouncer", line)
	}
	return v, nil
}

// UsersFile returns the file with the password of state.PoolerRole.
func (c Config) UsersFile() string { return path.Join(c.Dir, "pgbouncer.users") }

// HBAFile returns the file with the rules that admit clients.
func (c Config) HBAFile() string { return path.Join(c.Dir, "pgbouncer.hba") }

// File returns the configuration file.
func (c Config) File() string { return path.Join(c.Dir, "pgbouncer.ini") }

// preparedStatements is how many prepared statements PgBouncer keeps for each connection to PostgreSQL.
const preparedStatements = 200

// Text returns the configuration file for a version of PgBouncer that connects its clients to the given server.
//
// See https://www.pgbouncer.org/config.html.
func (c Config) Text(to Server, v Version) string {
	cluster := fmt.Sprintf("host=%s port=%d", to.Reachable(), to.Port)
	var text strings.Builder
	fmt.Fprintf(&text, "; Written by ramd from the cluster's spec.\n[databases]\n* = %s auth_user=%s\n[pgbouncer]\n",
		cluster, state.PoolerRole)
	set := func(name string, value any) { fmt.Fprintf(&text, "%s = %v\n", name, value) }
	listens := cmp.Or(c.Addresses, c.Host)
	if c.AllAddresses {
		listens = "*"
	}
	set("listen_addr", listens)
	set("listen_port", c.Pooler.Port)
	set("unix_socket_dir", c.Dir)
	set("unix_socket_mode", "0700")
	if c.HBA == "" {
		set("auth_type", pg.SCRAM)
	} else {
		set("auth_type", "hba")
		set("auth_hba_file", c.HBAFile())
	}
	set("auth_file", c.UsersFile())
	set("auth_query", "SELECT * FROM "+LoginFunction+"($1)")
	set("pool_mode", string(c.Pooler.Mode))
	set("max_client_conn", c.Pooler.MaxClientConn)
	set("default_pool_size", c.Pooler.PoolSize)
	c.setTimeouts(set)
	// Java drivers send extra_float_digits, with a value equivalent to PostgreSQL's default. Some drivers forward
	// tcp_user_timeout, from ramctrl connect dsn, instead of using it themselves.
	set("ignore_startup_parameters", "extra_float_digits,tcp_user_timeout")
	for _, name := range []string{"log_connections", "log_disconnections", "log_stats"} {
		set(name, 0)
	}
	c.ClientTLS.write(set, v)
	if v.KeepsPreparedStatements() && c.Pooler.Mode == spec.PoolTransactions {
		set("max_prepared_statements", preparedStatements)
	}
	c.setTLS(set)
	return text.String()
}

// setTimeouts passes PgBouncer's timeouts and TCP keepalive settings to set.
func (c Config) setTimeouts(set func(name string, value any)) {
	seconds := func(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }
	// PgBouncer treats a login that a planned change interrupts as failed. By default it would retry after 15 s, and
	// reject all clients until then.
	set("server_login_retry", "0.1")
	if c.LongWait > 0 {
		// During a major upgrade, queries wait in the pooler for the upgraded primary.
		set("query_wait_timeout", seconds(c.LongWait))
	}
	// With the default timeout, unauthenticated clients could lock out others for a minute. The timeout must still
	// cover the time for which clients are held, because logins wait then too.
	set("client_login_timeout", seconds(max(20*time.Second+2*c.Pooler.HoldTimeout.Std(), c.LongWait)))
	// A lost host does not respond. Readers can switch to another server immediately. Writers may have no new primary
	// yet, and after a timeout PgBouncer rejects clients that could have waited for one.
	connect := 15
	if c.Reads {
		connect = 2
	}
	set("server_connect_timeout", connect)
	// Only keepalives detect a lost peer. tcp_user_timeout would also disconnect a live one that does not read, such as a
	// slow client, or a server whose COPY waits for a lock.
	set("tcp_keepidle", 10)
	set("tcp_keepintvl", 5)
	set("tcp_keepcnt", 3)
}

// TLSText returns the lines of Text that concern TLS, except those of ClientTLS.
func (c Config) TLSText() string {
	var text strings.Builder
	c.setTLS(func(name string, value any) { fmt.Fprintf(&text, "%s = %v\n", name, value) })
	return text.String()
}

// setTLS passes PgBouncer's TLS settings to set: those for its clients if it has a certificate, and those for its
// connections to PostgreSQL.
func (c Config) setTLS(set func(name string, value any)) {
	if c.Certificate != "" {
		mode := "allow"
		if c.RequireTLS {
			mode = "require"
		}
		set("client_tls_sslmode", mode)
		set("client_tls_cert_file", c.Certificate)
		set("client_tls_key_file", c.Key)
		// Client certificates are optional. By default PgBouncer would verify them against all system CAs. It would
		// reload those CAs at each change of server, while clients wait. Without a CAFile, the pooler's own certificate
		// serves as a small substitute.
		set("client_tls_ca_file", cmp.Or(c.CAFile, c.Certificate))
	}
	if c.CAFile == "" {
		// TLS is off, or its rollout has not reached the phase in which this node verifies the servers
		// (state.TLSVerified). A server may then have no certificate.
		set("server_tls_sslmode", "prefer")
		return
	}
	set("server_tls_sslmode", "verify-full")
	set("server_tls_ca_file", c.CAFile)
}

// RequiresTLS reports whether lines of pg_hba.conf admit remote clients only with TLS. PostgreSQL cannot enforce that
// for pooled clients, because it sees only the pooler's connection. The result is true if at least one line admits
// remote clients, and every such line is hostssl.
func RequiresTLS(lines []string) bool {
	required := false
	for _, line := range lines {
		fields := strings.Fields(hba.WithoutComment(line))
		if len(fields) == 0 {
			continue
		}
		admitsRemoteClients := fields[0] != "local" && fields[len(fields)-1] != "reject"
		if !admitsRemoteClients {
			continue
		}
		if fields[0] != "hostssl" {
			return false
		}
		required = true
	}
	return required
}

// Users returns the content of UsersFile. password is that of state.PoolerRole.
func Users(password string) string { return Quote(state.PoolerRole) + " " + Quote(password) + "\n" }

// Quote returns a name or password in the syntax of PgBouncer's users file and console.
func Quote(text string) string { return `"` + strings.ReplaceAll(text, `"`, `""`) + `"` }

// NeedsRestart reports whether a change of configuration requires a restart of PgBouncer, which disconnects its
// clients.
func NeedsRestart(from, to Config) bool {
	listensElsewhere := from.Host != to.Host || from.AllAddresses != to.AllAddresses || from.Pooler.Port != to.Pooler.Port
	return listensElsewhere || from.Dir != to.Dir
}
